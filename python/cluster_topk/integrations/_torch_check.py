"""`CLUSTER_TOPK_CHECK` for the patched `torch.topk`: a kernel in Python that calls ours and torch's."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from .._torch import private
from . import _log
from ._comparison import Keys, compare, timed


def _keys(x: Tensor, dim: int, values: Tensor, indices: Tensor) -> Keys:
    """The values of each row, and the keys that its indices name."""
    both = torch.atleast_1d(values, x.gather(dim, indices))
    return Keys(torch.cat([each.movedim(dim, -1).reshape(-1, each.shape[dim]).sort().values for each in both], -1))


def check(dispatch_key: str, original: Any) -> Callable[[], None]:
    """Makes each `torch.topk` call compare the installed kernel with `original`, and return the result of `original`.

    Returns a function that turns the comparison off.
    """
    ours = torch.library.get_kernel("aten::topk", dispatch_key)

    def kernel(dispatch_keys: Any, x: Tensor, k: int, dim: int = -1, largest: bool = True, sorted: bool = True) -> Any:
        call = dispatch_keys, x, k, dim, largest, sorted
        if x.is_cuda:
            with torch.cuda.device(x.device):
                if torch.cuda.is_current_stream_capturing():
                    _log.warn_once("torch.topk is left to torch: CLUSTER_TOPK_CHECK cannot compare in a CUDA graph")
                    return original.call_boxed(*call)
        expected, their_seconds = timed([x], original.call_boxed, *call)
        found, our_seconds = timed([x], ours.call_boxed, *call)
        if expected[0].numel() and k:
            compare("torch.topk", _keys(x, dim, *found), _keys(x, dim, *expected), (our_seconds, their_seconds))
        return expected

    library = torch.library.Library("aten", "IMPL")
    # `library.impl` would refuse an operator that has a kernel in Python already.
    getattr(library, private.NATIVE_LIBRARY.name).impl("topk", dispatch_key, private.WITHOUT_DYNAMO.get()(kernel), True)
    end: Callable[[], None] = getattr(library, private.DESTROY_LIBRARY.name)
    return end
