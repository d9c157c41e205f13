"""`topk_packed`: selects from ragged rows, and concatenates the results."""

from typing import Any

from .._arguments.masks import expect_unambiguous_words
from .._arguments.scalars import MAX_K, flag, wrong_type
from .._frameworks import get_framework
from .._options import Nans, Order, TieBreak
from .._sparse import Packed
from .dispatch import TOPK_PACKED, run

# The largest index of each supported dtype. uint32 reserves 2**32 - 1 for padding.
_MAX_INDEX = {"int64": 2**63 - 1, "int32": 2**31 - 1, "uint32": 2**32 - 2}


def topk_packed(
    x: Any,
    k: int | None = None,
    *,
    offsets: Any,
    ks: Any = None,
    largest: bool = True,
    by_magnitude: bool = False,
    global_indices: bool = False,
    size: int | None = None,
    max_length: int | None = None,
    nans: Nans = "largest",
    tie_break: TieBreak = "prefer_smaller_index",
    order: Order | None = None,
    sorted: bool = True,
    mask: Any = None,
    index_dtype: Any = None,
) -> Packed:
    """Selects from the ragged rows `x[offsets[i]:offsets[i + 1]]`, and concatenates the results without padding.

    The returned offsets say where the results of each row begin. Arguments that are not listed here have the same
    meaning as in `topk`. In PyTorch, the values are differentiable.

    >>> import numpy as np
    >>> topk_packed(np.array([3, 1, 4, 1, 5, 9]), offsets=[0, 4, 4, 6], ks=[2, 7, 1], global_indices=True)
    Packed(values=array([4, 3, 9]), indices=array([2, 0, 5]), offsets=array([0, 2, 2, 3]))

    Args:
        k: The maximum number of results per row. You can omit it if you pass `ks`.
        global_indices: Whether indices are relative to the start of `x`, instead of the start of their row.
        index_dtype: The dtype of the indices. Any dtype other than int64 costs a conversion.
        size: A fixed length for the values and indices, which are then padded with 0 and -1. Without it, a GPU call
            synchronizes to learn the length, and PyTorch 2.5 cannot compile the call. A `size` that is too small raises
            ValueError. If the required size is known only on the GPU, the results and offsets are truncated instead.
        mask: Booleans that broadcast to `x`, or a packed bitmask with one row for each ragged row.
    """
    if k is None and ks is None:
        raise TypeError("neither k nor ks is given: pass the number of items, or one for each row")
    arguments: dict[str, Any] = {
        "k": MAX_K if k is None else k,
        "offsets": offsets,
        "ks": ks,
        "mask": mask,
        "size": size,
        "max_length": max_length,
        "largest": largest,
        "by_magnitude": by_magnitude,
        "nans": nans,
        "tie_break": tie_break,
        "order": _resolve_order(order, flag("sorted", sorted)),
        "global_indices": global_indices,
    }
    if mask is not None:
        expect_unambiguous_words(get_framework("x", x), x, -1, arguments)
    dtype = "int64" if index_dtype is None else _checked_index_dtype(index_dtype, x, global_indices)
    packed = Packed(*run(TOPK_PACKED, x, arguments))
    if dtype == "int64":
        return packed
    return Packed(packed.values, get_framework("x", x).converted(packed.indices, dtype), packed.offsets)


def _resolve_order(order: str | None, is_sorted: bool) -> str:
    if order is None:
        return "stable_sorted" if is_sorted else "unsorted"
    if not is_sorted and order != "unsorted":
        raise ValueError(f"order is '{order}', but sorted is False")
    return order


def _checked_index_dtype(index_dtype: Any, x: Any, global_indices: bool) -> str:
    """Returns the name of `index_dtype`, after checking that it is supported and can hold the indices."""
    framework = get_framework("x", x)
    try:
        name = framework.dtype_name(index_dtype)
    except TypeError:
        raise wrong_type("index_dtype", index_dtype, "a dtype of the framework of the arrays") from None
    if name not in _MAX_INDEX:
        raise ValueError(f"index_dtype is '{name}': it must be one of {', '.join(_MAX_INDEX)}")
    if global_indices and x.shape and x.shape[0] - 1 > _MAX_INDEX[name]:
        raise ValueError(f"index_dtype is {name}: it cannot hold the global indices of {x.shape[0]} keys")
    return name
