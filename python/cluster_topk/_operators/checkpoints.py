"""Lets a selective checkpoint keep the choice of a selection, whether its policy saves `select` or `topk`.

A selection with a derivative calls only `select`, and a policy sees only the operators that are called. One that saves
`topk` would save nothing, and if the keys of the second pass differed, the gradient would go to other elements.
"""

from typing import Any

import torch
from torch import Tensor
from torch.utils import checkpoint
from torch.utils._python_dispatch import _get_current_dispatch_mode_stack

from .._eager.selection import wanted_of
from .gradients import below_autograd

# The modes of the first and the second pass. If torch renames them, a policy must name `select`.
_MODE_NAMES = "_CachingTorchDispatchMode", "_CachedTorchDispatchMode"
_MODES = tuple(getattr(checkpoint, name) for name in _MODE_NAMES if hasattr(checkpoint, name))
# torch's compiler runs a plain checkpoint as a selective one with this policy. If torch renames it, that costs copies.
_PLAIN_POLICY = "torch._higher_order_ops.wrap", "_always_prefer_recompute"
_IS_PLAIN = "cluster_topk: the policy saves nothing"


def _is_selective(mode: Any) -> bool:
    if not isinstance(mode, _MODES):
        return False
    # Both passes must call the same operators, but only the first knows the policy. They share their storage.
    policy = getattr(mode, "policy_fn", None)
    if (getattr(policy, "__module__", None), getattr(policy, "__name__", None)) == _PLAIN_POLICY:
        mode.storage[_IS_PLAIN] = {}
    return _IS_PLAIN not in getattr(mode, "storage", ())


def _copied_by_topk(result: Tensor) -> Any:
    return below_autograd(torch.ops.cluster_topk.topk.default, result, 0, only_copies=True)[0]


def saved_by_either_operator(plain_select: Any, *arguments: Any, **keywords: Any) -> Any:
    """The results of `select`. Within a selective checkpoint they then pass through `topk`, unchanged."""
    results = plain_select(*arguments, **keywords)
    # A list, so that every mode is asked.
    if not any([_is_selective(mode) for mode in _get_current_dispatch_mode_stack()]):
        return results
    flagged = zip(results, wanted_of(keywords), strict=True)
    return tuple(_copied_by_topk(result) if is_wanted else result for result, is_wanted in flagged)
