"""Lets a selective checkpoint keep the choice of a selection, whether its policy saves `select` or `topk`.

A selection with a derivative calls only `select`, and a policy sees only the operators that are called. One that saves
`topk` would save nothing, and if the keys of the second pass differed, the gradient would go to other elements.
"""

from typing import Any

import torch
from torch import Tensor

from .. import private
from ..calls.selection import wanted_results
from .gradients import below_autograd

_mode_stack = private.MODE_STACK.get()
_MODES = private.FIRST_PASS.or_else(()), private.SECOND_PASS.or_else(())
_PLAIN_POLICY = private.PLAIN_POLICY.module, private.PLAIN_POLICY.name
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
    if not any([_is_selective(mode) for mode in _mode_stack()]):
        return results
    flagged = zip(results, wanted_results(keywords), strict=True)
    return tuple(_copied_by_topk(result) if is_wanted else result for result, is_wanted in flagged)
