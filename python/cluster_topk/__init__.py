"""Top-k of torch, NumPy and CuPy arrays, on NVIDIA GPUs and CPUs, with reproducible ties."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, Any, NamedTuple, TextIO

from . import _native
from ._frameworks import FRAMEWORKS
from ._jobs import Accumulator, Merged, Routed, Sampled, merge, route, sample
from ._masks import pack_mask, token_mask
from ._options import Options

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = [
    "Accumulator",
    "Merged",
    "Options",
    "Routed",
    "Sampled",
    "TopK",
    "merge",
    "pack_mask",
    "plan",
    "route",
    "sample",
    "token_mask",
    "topk",
]
__version__ = _native.VERSION

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_native.forget_threads)


class TopK(NamedTuple):
    """The selected items, in arrays of the kind of `x`."""

    values: Any
    indices: Any


# Makes a `TopK` in half the time of its constructor.
_new_tuple = tuple.__new__


def topk(
    x: Any,
    k: int,
    dim: int = -1,
    largest: bool = True,
    sorted: bool = True,
    *,
    out: tuple[Any, Any] | None = None,
    **options: Unpack[Options],
) -> TopK:
    """The `k` largest or smallest elements of each row along `dim`, and their indices, as by `torch.topk`.

    Of equal elements those with the smaller indices are selected, and come first. On a GPU the work is enqueued on the
    framework's current stream.

    >>> import numpy as np
    >>> topk(np.array([3, 9, 4, 9, 4]), 3)
    TopK(values=array([9, 9, 4]), indices=array([1, 3, 2]))

    Args:
        x: An array of torch, NumPy or CuPy, of integers or floats. All other arrays are of its kind and on its device.
        k: The length of the results along `dim`; at most that of `x`.
        dim: The dimension to select along. Below, `rows` is the shape of `x` without it.
        largest: Whether the largest elements are selected, or the smallest.
        sorted: Whether the best comes first, or the order is unspecified.
        out: The arrays to write values and indices to, in the shape of the results.
        lengths: Integers of shape `rows`: only so many elements at the front of each row count.
        ks: Integers of shape `rows`: how many items each row gives, at most `k`.
        mask: int32 or uint32 of shape `(words,)` or `(*rows, words)`. Element `i` may be selected if bit `i % 32` of
            word `i // 32` is set.
        page_table: Integers of shape `(*rows, pages)`. Index `i` becomes `row[i // page_size] * page_size +
            i % page_size`.
        page_size: The elements of a page.
        fill_value: The value behind the items of a row that has fewer than `k`. By default the worst of the dtype,
            such as -inf.
        fill_index: The index there. By default -1, or 2**32 - 1 in uint32.
        index_dtype: The framework's int64 (default), int32 or uint32. With `out`, that of `out[1]`.
        nans: "largest" (default), "smallest", "last" (worst in either direction) or "by_sign_and_payload", which saves
            a GPU some work.
        determinism: "gpu_to_gpu" (default), "run_to_run" or "not_guaranteed".
        tie_break: "prefer_smaller_index" (default with "gpu_to_gpu"), "prefer_larger_index" or "unspecified".
        order: "stable_sorted" (default), "sorted", "unsorted" or "sorted_by_index".

    Raises:
        TypeError: An argument has the wrong class or dtype.
        ValueError: A number, shape, device or word is wrong.
        IndexError: `x` has no dimension `dim`.
        BufferError: DLPack cannot describe an array.
        RuntimeError: The GPU or its driver cannot do the work.
    """
    # The operator takes much more host time, so it is only for calls that need it. `torch.compile` must not see the
    # table of frameworks, or it would compile again when that changes.
    torch = sys.modules.get("torch")
    is_compiled = torch is not None and torch.compiler.is_dynamo_compiling() and isinstance(x, torch.Tensor)
    if is_compiled or (framework := FRAMEWORKS[type(x)]).needs_operator(x, out):
        from .ops import _dispatch

        return TopK(*_dispatch(x, k, dim, largest, sorted, out, options))
    results = _native.topk(framework, x, k, dim, largest, sorted, out, options, False)
    if out is not None:
        framework.mark_written(out)
    return _new_tuple(TopK, results)


def plan(
    x: Any,
    k: int,
    dim: int = -1,
    largest: bool = True,
    sorted: bool = True,
    *,
    out: tuple[Any, Any] | None = None,
    file: TextIO | None = None,
    **options: Unpack[Options],
) -> None:
    """Prints what `topk` would run for the same arguments, and why, to `file` or the standard output."""
    print(_native.topk(FRAMEWORKS[type(x)], x, k, dim, largest, sorted, out, options, True), file=file)
