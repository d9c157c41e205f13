"""Lets a selective checkpoint keep the choice of a selection, whether its policy saves `select` or `topk`.

A selection with a derivative calls only `select`, and a policy sees only the operators that are called. One that saves
`topk` would save nothing, and if the keys of the second pass differed, the gradient would go to other elements.
"""

from typing import Any

import torch
from torch import Tensor
from torch.utils import checkpoint
from torch.utils._python_dispatch import _get_current_dispatch_mode_stack

from .._eager.operands import length_along
from .._eager.selection import wanted_of
from .gradients import below_autograd

# The modes of the first and the second pass. If torch renames them, a policy must name `select`.
_MODE_NAMES = "_CachingTorchDispatchMode", "_CachedTorchDispatchMode"
_MODES = tuple(getattr(checkpoint, name) for name in _MODE_NAMES if hasattr(checkpoint, name))


def _copied_by_topk(result: Tensor) -> Any:
    """All elements, in the order of their indices."""
    topk = torch.ops.cluster_topk.topk.default
    return below_autograd(topk, result, length_along(result, -1), order="sorted_by_index", index_dtype=torch.int32)[0]


def saved_by_either_operator(plain_select: Any, *arguments: Any, **keywords: Any) -> Any:
    """The results of `select`. Within a selective checkpoint they then pass through `topk`, unchanged."""
    results = plain_select(*arguments, **keywords)
    if not any(isinstance(mode, _MODES) for mode in _get_current_dispatch_mode_stack()):
        return results
    flagged = zip(results, wanted_of(keywords), strict=True)
    return tuple(_copied_by_topk(result) if is_wanted else result for result, is_wanted in flagged)
