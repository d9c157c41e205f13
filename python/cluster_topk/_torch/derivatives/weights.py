"""The derivatives of the weights of `route`.

A formula of plain torch operations gives derivatives of any order for every routing rule, but runs dozens of operators.
So the common rules get a single autograd node, whose first-order backward pass runs only a few. The gradient and
operator paths share that node, because checkpointing requires it (see `items.py`).

A NaN logit gets the score 0. Its gradient is NaN, except in a padding token, so that a diverged run is noticed.

`rule` holds the call's keywords that define the weights. `expert_ids` are int64, and negative for padding.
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
# Below this logit, `softplus` equals `exp` to the last bit of a float32.
_SOFTPLUS_CUTOFF = -20
_FLOAT32_MIN = torch.finfo(torch.float32).min
# The experts, the weights, the rule, and whether there may be padding.
_Routing = tuple[Tensor, Tensor, dict[str, Any], bool]


def keeps_softmax(logits: Tensor, rule: dict[str, Any]) -> bool:
    """Returns whether the forward pass saves its softmax. The CPU engine computes one, but no GPU kernel writes it."""
    return bool(logits.is_cpu and _is_full_softmax(rule))


def weights_with_gradient(
    logits: Tensor, routed: tuple[Tensor, Tensor, Tensor | None], rule: dict[str, Any], *, may_be_padded: bool
) -> Tensor:
    """Attaches a gradient to the native module's weights. `routed` is `(experts, weights, softmax or None)`."""
    experts, weights, softmax = routed
    if not _has_fast_backward(rule):
        return _with_formula_derivatives(logits, experts, weights, rule)
    return _attach_gradient(logits, (experts, weights, rule, may_be_padded), softmax)


def recompute_weights(
    logits: Tensor, experts: Tensor, weights: Tensor, rule: dict[str, Any], *, may_be_padded: bool
) -> Tensor:
    """Attaches derivatives to `weights` with torch operations, so that a traced program also has them."""
    if are_transforms_active():
        # A transform may have wrapped an inference tensor, which autograd cannot save. Its copy is a normal tensor.
        return _with_formula_derivatives(logits.clone(), experts, weights, rule)
    if has_tangent(logits) or not _has_fast_backward(rule):
        return _with_formula_derivatives(logits, experts, weights, rule)
    softmax = _softmax(logits.detach()) if keeps_softmax(logits, rule) else None
    return _RecomputedWeights.apply(logits, (experts, weights, rule, may_be_padded), softmax)


def _has_fast_backward(rule: dict[str, Any]) -> bool:
    """Returns whether `_RoutedWeights` applies: the weights are `_unscaled_weights` times a safe float32 divisor."""
    return bool(rule["activation"] != "identity" and 1e-30 < abs(_scale(rule)) < 1e30)


def _is_full_softmax(rule: dict[str, Any]) -> bool:
    """Returns whether the weights come from a softmax over all experts, rather than over the chosen ones."""
    return rule["activation"] == "softmax" and rule.get("weight_sum") is None and not rule.get("select_by_logits")


def _is_normalized(rule: dict[str, Any]) -> bool:
    return rule["activation"] == "softmax" or rule.get("weight_sum") is not None


def _scale(rule: dict[str, Any]) -> Any:
    for name in ("weight_sum", "weight_factor"):
        if rule.get(name) is not None:
            return rule[name]
    return 1.0


def _is_padding(expert_ids: Tensor) -> Tensor:
    return (expert_ids < 0).all(-1, keepdim=True)


def _to_finite(logits: Tensor) -> Tensor:
    """Converts to float32 and clamps infinities. A NaN becomes the lowest finite value."""
    return logits.float().nan_to_num(_FLOAT32_MIN)


def _softmax(logits: Tensor) -> Tensor:
    """Returns the float32 softmax. A token whose softmax is undefined gets zeros, and therefore no gradient."""
    return logits.float().softmax(-1).nan_to_num(0)


def _unscaled_weights(logits: Tensor, rule: dict[str, Any]) -> Tensor:
    """Returns the weights before scaling, for `_to_finite` logits. It works in log space to avoid underflow."""
    if rule["activation"] == "sigmoid":
        logits = logsigmoid(logits)
    elif rule["activation"] == "sqrt_softplus":
        # This avoids `clamp`, whose derivative at the bound is lost in some modes.
        is_small = logits < _SOFTPLUS_CUTOFF
        logits = logits.where(is_small, softplus(logits.masked_fill(is_small, 0)).log()) / 2
    if not _is_normalized(rule):
        return logits.exp()
    # The softmax is written out, because the forward-mode tangent of `torch.softmax` cannot be backpropagated.
    terms = (logits - logits.detach().logsumexp(-1, keepdim=True)).exp()
    return terms / terms.sum(-1, keepdim=True)


def _formula(logits: Tensor, expert_ids: Tensor, is_weighted: Tensor, rule: dict[str, Any]) -> Tensor:
    """Recomputes the weights, up to rounding. Where `is_weighted` is false, a weight is a constant 0."""
    # The factor is 1, except that it is NaN for a NaN logit outside padding, which makes that logit's gradient NaN.
    logits = logits * logits.detach().clamp(1, 1).masked_fill(_is_padding(expert_ids), 1)
    expert_ids = expert_ids.clamp_min(0)
    if _is_full_softmax(rule):
        return _unscaled_weights(_to_finite(logits), rule).gather(-1, expert_ids).where(is_weighted, 0) * _scale(rule)
    chosen = logits.gather(-1, expert_ids)
    if rule["activation"] != "identity":
        return _unscaled_weights(_to_finite(chosen), rule).where(is_weighted, 0) * _scale(rule)
    scores = chosen.float().where(is_weighted, 0)
    if rule.get("weight_sum") is None:
        return scores * _scale(rule)
    # Scores that sum to 0 are not scaled.
    total = scores.sum(-1, keepdim=True)
    return (scores / total.where(total != 0, 1) * _scale(rule)).where(total != 0, scores)


def _with_formula_derivatives(logits: Tensor, experts: Tensor, weights: Tensor, rule: dict[str, Any]) -> Tensor:
    """Returns `weights` with the derivatives of `_formula`. Their bits are kept, unless torch flushes subnormals."""
    # Padding has the weight 0, and so have activations that are too small to be scaled.
    is_weighted = experts >= 0 if rule["activation"] == "identity" else weights != 0
    formula = _formula(logits, experts.long(), is_weighted, rule)
    zeros = (formula.detach() - formula).nan_to_num(0)
    # `nan_to_num` drops the derivatives of an infinite weight. There the formula is exact, so it is returned itself.
    return formula.where(formula.isinf() & (formula == weights), weights - zeros)


def _scatter(logits: Tensor, expert_ids: Tensor, values: Tensor) -> Tensor:
    """Scatters `values` to `expert_ids` in a tensor like `logits`, which starts as 0, or as NaN for a NaN logit."""
    background = logits.clamp(0, 0)
    if values.dtype != background.dtype:
        values = values.to(background.dtype)
    return (background.scatter_add_ if can_write(values) else background.scatter_add)(-1, expert_ids, values)


def _grad_chosen(
    grad_unscaled: Tensor, logits: Tensor, expert_ids: Tensor, unscaled: Tensor, rule: dict[str, Any]
) -> Tensor:
    """Returns the gradient of the chosen logits, for rules whose weights depend on no other logits.

    Each `_aten` backward operator replaces several kernel launches.
    """
    # As in the formula, a weight of 0 has no derivative.
    grad_unscaled = _aten.threshold_backward.default(grad_unscaled, unscaled, 0)
    if rule["activation"] == "sigmoid" and not _is_normalized(rule):
        return _aten.sigmoid_backward.default(grad_unscaled, unscaled)
    chosen = logits.gather(-1, expert_ids).float()
    if rule["activation"] == "sqrt_softplus":
        # An infinite score may have made a weight a NaN, which would spread to the token's other logits.
        unscaled = _unscaled_weights(_to_finite(chosen), rule)
    grad_logs = grad_unscaled * unscaled
    if _is_normalized(rule):
        # On a CPU, `_softmax_backward` takes four times as long for such short rows.
        grad_logs = grad_logs.addcmul(unscaled, grad_logs.sum(-1, keepdim=True), value=-1)
    if rule["activation"] == "sigmoid":
        # `logsigmoid` is a softplus with a beta of -1. The last two arguments are beta and the threshold.
        return _aten.softplus_backward.default(grad_logs, chosen, -1, -_SOFTPLUS_CUTOFF)
    if rule["activation"] == "sqrt_softplus":
        bounded = chosen.clamp(min=_SOFTPLUS_CUTOFF)
        grad_logs = grad_logs * bounded.sigmoid() / softplus(bounded) / 2
    # This zeroes the gradient of an infinite logit, which `_to_finite` replaces with a constant.
    return _aten.hardtanh_backward.default(grad_logs, chosen, -torch.inf, torch.inf)


def _differentiable_gradient(formula: Callable[[Tensor], Tensor], logits: Tensor, grad_weights: Tensor) -> Any:
    """Returns the gradient of the logits through `formula`, in a form that can be differentiated again."""
    # Autograd records nothing for `logits` within a transform, and a transform cannot run within a checkpoint.
    if are_transforms_active():
        return torch.func.vjp(formula, logits)[1](grad_weights)[0]
    # Differentiating with respect to a view keeps the hooks of the logits from running twice.
    logits = logits.view_as(logits)
    return torch.autograd.grad(formula(logits), logits, grad_weights, create_graph=True)[0]


class _RoutedWeights(torch.autograd.Function):  # type: ignore[misc]
    """Attaches a gradient to precomputed weights. They come in a tuple, so that the result is not a read-only view."""

    @staticmethod
    def forward(ctx: Any, logits: Tensor, routed: _Routing, softmax: Tensor | None) -> Tensor:
        experts, weights, ctx.rule, ctx.may_be_padded = routed
        # The saved experts and weights are copies, so the caller may overwrite the results.
        scale = _scale(ctx.rule)
        unscaled = None if _is_full_softmax(ctx.rule) else weights.clone() if scale == 1 else weights / scale
        ctx.save_for_backward(logits, experts.long(), unscaled, softmax)
        return weights

    @staticmethod
    def backward(ctx: Any, grad_weights: Tensor) -> tuple[Tensor, None, None]:
        (logits, expert_ids, unscaled, softmax), rule = ctx.saved_tensors, ctx.rule
        if torch.is_grad_enabled():
            is_weighted = expert_ids >= 0 if unscaled is None else unscaled != 0
            formula = partial(_formula, expert_ids=expert_ids, is_weighted=is_weighted, rule=rule)
            return _differentiable_gradient(formula, logits, grad_weights), None, None
        scale = _scale(rule)
        grad_unscaled = grad_weights if scale == 1 else grad_weights * scale
        clamped_ids = expert_ids.clamp_min(0) if ctx.may_be_padded else expert_ids
        if unscaled is None:
            logits = logits.float()
            scores = _softmax(logits) if softmax is None else softmax
            gradient = _softmax_backward(_scatter(logits, clamped_ids, grad_unscaled), scores, -1, scores.dtype)
        else:
            gradient = _scatter(logits, clamped_ids, _grad_chosen(grad_unscaled, logits, clamped_ids, unscaled, rule))
        if ctx.may_be_padded:
            gradient = (gradient.masked_fill if is_observed() else gradient.masked_fill_)(_is_padding(expert_ids), 0)
        return gradient, None, None


_attach_gradient = bare_apply(_RoutedWeights)


class _RecomputedWeights(_RoutedWeights):
    """A `_RoutedWeights` whose forward pass runs the formula, so that a traced program keeps the derivatives."""

    @staticmethod
    def forward(ctx: Any, logits: Tensor, routed: _Routing, softmax: Tensor | None) -> Tensor:
        experts, weights, rule, may_be_padded = routed
        weights = _with_formula_derivatives(logits, experts, weights, rule)
        return _RoutedWeights.forward(ctx, logits, (experts, weights, rule, may_be_padded), softmax)
