"""Implements `CLUSTER_TOPK_CHECK` for the patched `torch.topk`, with a Python kernel that calls ours and torch's."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from .._torch import private
from . import _log
from ._comparison import ComparableKeys, compare, timed_call


def _topk_keys(x: Tensor, dim: int, values: Tensor, indices: Tensor) -> ComparableKeys:
    """Returns each row's sorted `values`, followed by the sorted elements of `x` at its `indices`."""
    parts = torch.atleast_1d(values, x.gather(dim, indices))
    return ComparableKeys(
        torch.cat([part.movedim(dim, -1).reshape(-1, part.shape[dim]).sort().values for part in parts], -1)
    )


def install_comparison(dispatch_key: str, original: Any) -> Callable[[], None]:
    """Makes each `torch.topk` call compare the installed kernel with `original`, and return the result of `original`.

    Returns a function that turns the comparison off.
    """
    ours = torch.library.get_kernel("aten::topk", dispatch_key)

    def kernel(dispatch_keys: Any, x: Tensor, k: int, dim: int = -1, largest: bool = True, sorted: bool = True) -> Any:
        args = dispatch_keys, x, k, dim, largest, sorted
        if x.is_cuda:
            with torch.cuda.device(x.device):
                if torch.cuda.is_current_stream_capturing():
                    _log.warn_once("torch.topk is left to torch: CLUSTER_TOPK_CHECK cannot compare in a CUDA graph")
                    return original.call_boxed(*args)
        expected, torch_seconds = timed_call([x], original.call_boxed, *args)
        found, our_seconds = timed_call([x], ours.call_boxed, *args)
        if expected[0].numel() and k:
            compare(
                "torch.topk", _topk_keys(x, dim, *found), _topk_keys(x, dim, *expected), (our_seconds, torch_seconds)
            )
        return expected

    library = torch.library.Library("aten", "IMPL")
    # `library.impl` would reject an operator that already has a Python kernel, so use the library's C++ object. The
    # last argument makes torch pass the dispatch keys to the kernel.
    getattr(library, private.NATIVE_LIBRARY.name).impl("topk", dispatch_key, private.WITHOUT_DYNAMO.get()(kernel), True)
    uninstall: Callable[[], None] = getattr(library, private.DESTROY_LIBRARY.name)
    return uninstall
