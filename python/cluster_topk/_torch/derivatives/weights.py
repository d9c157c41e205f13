"""The derivatives of the weights of `route`.

A formula of torch's functions gives them for every rule and of any order, but runs dozens of operators. So the usual
rules get one node in autograd's graph, whose plain backward pass runs a few. The gradient and operator paths share
it, for the reason that `items.py` gives.

A NaN among the logits gets the score 0. So that a diverged run is noticed, its gradient is a NaN, except in padding.

Below, `rule` holds the keywords of the call, and `places` are the experts as int64, which are negative for padding.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import torch
from torch import Tensor
from torch.nn.functional import logsigmoid, softplus

from .. import private
from ..calls.derivative_errors import has_tangent
from ..dispatch_paths import are_transforms_active, is_observed
from .items import bare_apply, can_write

_softmax_backward = private.SOFTMAX_BACKWARD.get()
_aten = torch.ops.aten
# Below this the softplus is the exponential, to the last bit.
_LEAST = -20
_LEAST_FLOAT32 = torch.finfo(torch.float32).min
# The experts, the weights, the rule, and whether there may be padding.
_Results = tuple[Tensor, Tensor, dict[str, Any], bool]


def keeps_softmax(logits: Tensor, rule: dict[str, Any]) -> bool:
    """Whether the backward pass gets the softmax of the forward pass. The CPU engine has it; no kernel writes it."""
    return bool(logits.is_cpu and _is_softmax_of_all(rule))


def weights_with_gradient(
    logits: Tensor, found: tuple[Tensor, Tensor, Tensor | None], rule: dict[str, Any], *, may_be_padded: bool
) -> Tensor:
    """The weights that the native module has `found`, behind the experts and before any softmax, with a gradient."""
    experts, weights, softmax = found
    if not _has_node(rule):
        return _by_formula(logits, experts, weights, rule)
    return _apply_found(logits, (experts, weights, rule, may_be_padded), softmax)


def recompute_weights(
    logits: Tensor, experts: Tensor, weights: Tensor, rule: dict[str, Any], *, may_be_padded: bool
) -> Tensor:
    """The same by torch's functions, so that a program traced from this has their derivatives, too."""
    if are_transforms_active():
        # The transform may have wrapped a tensor of inference mode, which the formula could not save. A copy is normal.
        return _by_formula(logits.clone(), experts, weights, rule)
    if has_tangent(logits) or not _has_node(rule):
        return _by_formula(logits, experts, weights, rule)
    softmax = _softmax(logits.detach()) if keeps_softmax(logits, rule) else None
    return _ComputedAnew.apply(logits, (experts, weights, rule, may_be_padded), softmax)


def _has_node(rule: dict[str, Any]) -> bool:
    """Whether the weights are `_unscaled` times a constant that float32 can divide by."""
    return bool(rule["activation"] != "identity" and 1e-30 < abs(_scale(rule)) < 1e30)


def _is_softmax_of_all(rule: dict[str, Any]) -> bool:
    return rule["activation"] == "softmax" and rule.get("weight_sum") is None and not rule.get("select_by_logits")


def _is_normalized(rule: dict[str, Any]) -> bool:
    return rule["activation"] == "softmax" or rule.get("weight_sum") is not None


def _scale(rule: dict[str, Any]) -> Any:
    for name in ("weight_sum", "weight_factor"):
        if rule.get(name) is not None:
            return rule[name]
    return 1.0


def _is_padding(places: Tensor) -> Tensor:
    return (places < 0).all(-1, keepdim=True)


def _finite(logits: Tensor) -> Tensor:
    """As float32, with the least number for a NaN."""
    return logits.float().nan_to_num(_LEAST_FLOAT32)


def _softmax(logits: Tensor) -> Tensor:
    """With zeros for a token whose softmax is not defined, which so gets no gradient."""
    return logits.float().softmax(-1).nan_to_num(0)


def _unscaled(logits: Tensor, rule: dict[str, Any]) -> Tensor:
    """The weights of these `_finite` logits before their scale, by way of logarithms, which do not underflow."""
    if rule["activation"] == "sigmoid":
        logits = logsigmoid(logits)
    elif rule["activation"] == "sqrt_softplus":
        # `clamp` has no derivative at its bound in every mode.
        is_small = logits < _LEAST
        logits = logits.where(is_small, softplus(logits.masked_fill(is_small, 0)).log()) / 2
    if not _is_normalized(rule):
        return logits.exp()
    # The tangent of torch's own softmax has no gradient.
    terms = (logits - logits.detach().logsumexp(-1, keepdim=True)).exp()
    return terms / terms.sum(-1, keepdim=True)


def _formula(logits: Tensor, places: Tensor, is_weighted: Tensor, rule: dict[str, Any]) -> Tensor:
    """The weights, but for rounding. Those that are 0 by `is_weighted` have no derivative."""
    # A factor of 1, or a NaN for a NaN.
    logits = logits * logits.detach().clamp(1, 1).masked_fill(_is_padding(places), 1)
    places = places.clamp_min(0)
    if _is_softmax_of_all(rule):
        return _unscaled(_finite(logits), rule).gather(-1, places).where(is_weighted, 0) * _scale(rule)
    chosen = logits.gather(-1, places)
    if rule["activation"] != "identity":
        return _unscaled(_finite(chosen), rule).where(is_weighted, 0) * _scale(rule)
    scores = chosen.float().where(is_weighted, 0)
    if rule.get("weight_sum") is None:
        return scores * _scale(rule)
    # Scores of the sum 0 are not scaled.
    total = scores.sum(-1, keepdim=True)
    return (scores / total.where(total != 0, 1) * _scale(rule)).where(total != 0, scores)


def _by_formula(logits: Tensor, experts: Tensor, weights: Tensor, rule: dict[str, Any]) -> Tensor:
    """The `weights` with the derivatives of the formula. They keep their bits, unless torch flushes subnormals."""
    # Padding has the weight 0, and so have activations that are too small to be scaled.
    is_weighted = experts >= 0 if rule["activation"] == "identity" else weights != 0
    formula = _formula(logits, experts.long(), is_weighted, rule)
    zeros = (formula.detach() - formula).nan_to_num(0)
    # `nan_to_num` has cut the derivatives of an infinity, which needs no rounding.
    return formula.where(formula.isinf() & (formula == weights), weights - zeros)


def _scattered(logits: Tensor, places: Tensor, numbers: Tensor) -> Tensor:
    """The `numbers` at their `places` in an array like `logits`. The rest is 0, or a NaN for a NaN."""
    others = logits.clamp(0, 0)
    if numbers.dtype != others.dtype:
        numbers = numbers.to(others.dtype)
    return (others.scatter_add_ if can_write(numbers) else others.scatter_add)(-1, places, numbers)


def _of_chosen(of_unscaled: Tensor, logits: Tensor, places: Tensor, unscaled: Tensor, rule: dict[str, Any]) -> Tensor:
    """The gradient of the chosen logits, where no others count. Each operator of `_aten` saves several launches."""
    # As in the formula, a weight of 0 has no derivative.
    of_unscaled = _aten.threshold_backward.default(of_unscaled, unscaled, 0)
    if rule["activation"] == "sigmoid" and not _is_normalized(rule):
        return _aten.sigmoid_backward.default(of_unscaled, unscaled)
    chosen = logits.gather(-1, places).float()
    if rule["activation"] == "sqrt_softplus":
        # An infinite score may have made a weight a NaN, which would spread to the token's other logits.
        unscaled = _unscaled(_finite(chosen), rule)
    of_logs = of_unscaled * unscaled
    if _is_normalized(rule):
        # On a CPU, `_softmax_backward` takes four times as long for such short rows.
        of_logs = of_logs.addcmul(unscaled, of_logs.sum(-1, keepdim=True), value=-1)
    if rule["activation"] == "sigmoid":
        # `logsigmoid` is the softplus with a beta of -1.
        return _aten.softplus_backward.default(of_logs, chosen, -1, -_LEAST)
    if rule["activation"] == "sqrt_softplus":
        bounded = chosen.clamp(min=_LEAST)
        of_logs = of_logs * bounded.sigmoid() / softplus(bounded) / 2
    # 0 for an infinity, whose finite form is a constant.
    return _aten.hardtanh_backward.default(of_logs, chosen, -torch.inf, torch.inf)


def _differentiable_gradient(formula: Callable[[Tensor], Tensor], logits: Tensor, of_weights: Tensor) -> Any:
    # Autograd records nothing for `logits` within a transform, and a transform cannot run within a checkpoint.
    if are_transforms_active():
        return torch.func.vjp(formula, logits)[1](of_weights)[0]
    # With the view, the hooks of the logits do not run twice.
    logits = logits.view_as(logits)
    return torch.autograd.grad(formula(logits), logits, of_weights, create_graph=True)[0]


class _Found(torch.autograd.Function):  # type: ignore[misc]
    """The `weights` come in a tuple, as the values in `items.py` do."""

    @staticmethod
    def forward(ctx: Any, logits: Tensor, found: _Results, softmax: Tensor | None) -> Tensor:
        experts, weights, ctx.rule, ctx.may_be_padded = found
        # Both are copies, so the caller may write the results.
        scale = _scale(ctx.rule)
        unscaled = None if _is_softmax_of_all(ctx.rule) else weights.clone() if scale == 1 else weights / scale
        ctx.save_for_backward(logits, experts.long(), unscaled, softmax)
        return weights

    @staticmethod
    def backward(ctx: Any, of_weights: Tensor) -> tuple[Tensor, None, None]:
        (logits, places, unscaled, softmax), rule = ctx.saved_tensors, ctx.rule
        if torch.is_grad_enabled():
            is_weighted = places >= 0 if unscaled is None else unscaled != 0
            formula = partial(_formula, places=places, is_weighted=is_weighted, rule=rule)
            return _differentiable_gradient(formula, logits, of_weights), None, None
        scale = _scale(rule)
        of_unscaled = of_weights if scale == 1 else of_weights * scale
        within = places.clamp_min(0) if ctx.may_be_padded else places
        if unscaled is None:
            logits = logits.float()
            scores = _softmax(logits) if softmax is None else softmax
            found = _softmax_backward(_scattered(logits, within, of_unscaled), scores, -1, scores.dtype)
        else:
            found = _scattered(logits, within, _of_chosen(of_unscaled, logits, within, unscaled, rule))
        if ctx.may_be_padded:
            found = (found.masked_fill if is_observed() else found.masked_fill_)(_is_padding(places), 0)
        return found, None, None


_apply_found = bare_apply(_Found)


class _ComputedAnew(_Found):
    @staticmethod
    def forward(ctx: Any, logits: Tensor, found: _Results, softmax: Tensor | None) -> Tensor:
        experts, weights, rule, may_be_padded = found
        weights = _by_formula(logits, experts, weights, rule)
        return _Found.forward(ctx, logits, (experts, weights, rule, may_be_padded), softmax)
