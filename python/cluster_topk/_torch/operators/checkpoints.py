"""Makes selective activation checkpointing save a selection, whether the policy names `select` or `topk`.

A selection that needs a derivative calls only the operator `select`, and a policy sees only the operators that are
called. A policy that saves `topk` would therefore save nothing. If the recomputed keys then differed from the original
keys, the gradient would flow to the wrong elements.
"""

from typing import Any

import torch
from torch import Tensor

from .. import private
from ..calls.selection import wanted_results
from .gradients import below_autograd

_mode_stack = private.MODE_STACK.get()
_CHECKPOINT_MODES = private.FIRST_PASS.or_else(()), private.SECOND_PASS.or_else(())
_PLAIN_POLICY = private.PLAIN_POLICY.module, private.PLAIN_POLICY.name
_PLAIN_MARKER = "cluster_topk: the policy saves nothing"


def _is_selective_checkpoint(mode: Any) -> bool:
    """Returns whether a dispatch mode belongs to a selective checkpoint.

    The compiler runs plain checkpoints in the same modes, with a policy that saves nothing. Those do not count.
    """
    if not isinstance(mode, _CHECKPOINT_MODES):
        return False
    # The forward pass and the recomputation must call the same operators, but only the forward pass knows the policy.
    # It leaves a marker in the storage that the two share.
    policy = getattr(mode, "policy_fn", None)
    if (getattr(policy, "__module__", None), getattr(policy, "__name__", None)) == _PLAIN_POLICY:
        mode.storage[_PLAIN_MARKER] = {}
    return _PLAIN_MARKER not in getattr(mode, "storage", ())


def _copy_through_topk(result: Tensor) -> Any:
    # `only_copies` ignores `k`, so 0 is a dummy.
    return below_autograd(torch.ops.cluster_topk.topk.default, result, 0, only_copies=True)[0]


def select_for_checkpoint(no_grad_select: Any, *arguments: Any, **keywords: Any) -> Any:
    """Calls `select` without derivatives. In a selective checkpoint, also copies its results through `topk`."""
    results = no_grad_select(*arguments, **keywords)
    # The list prevents short-circuiting, so that every plain checkpoint gets its marker.
    if not any([_is_selective_checkpoint(mode) for mode in _mode_stack()]):
        return results
    flagged = zip(results, wanted_results(keywords), strict=True)
    return tuple(_copy_through_topk(result) if is_wanted else result for result, is_wanted in flagged)
