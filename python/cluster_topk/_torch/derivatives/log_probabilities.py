"""The derivatives of `log_softmax_topk`.

Reverse mode uses a single autograd node, so the forward pass costs little more than a call without a gradient. Eager
calls and the operator share that node, because checkpointing requires it (see `items.py`). Forward mode and
`torch.func` need plain torch operations. There a *variation* is added to each result: a term whose value is 0, and
whose derivatives are those of a log-softmax. An *exponent* is a logit divided by the temperature.

An infinite result counts as a constant. `_RowKinds` has the rules for whole rows.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import torch
from torch import Tensor

from ..calls.sampling import temperatures
from ..probes import guard_or_false
from .items import bare_apply, can_write, gather_items
from .saved import savable

# The log-probabilities, their indices and the log-sum-exps.
Results = tuple[Tensor, Tensor, Tensor]


class _RowKinds(NamedTuple):
    """How each row is differentiated. A row that is neither smooth nor diverged has the derivative 0.

    The fields broadcast to the logits.
    """

    # The row has the derivatives of an ordinary log-softmax.
    is_smooth: Tensor
    # The row's derivatives are NaN.
    is_diverged: Tensor
    # The temperature of a smooth row, and 1 for any other. None means a temperature of 1, and skips the division.
    divisors: Tensor | None


def is_default_temperature(temperature: Any) -> bool:
    return isinstance(temperature, float) and temperature == 1


def is_regular(best_logits: Tensor, temperature: Tensor) -> Tensor:
    """Returns whether a row's softmax follows from the usual formula. For other rows, the engines return its limit."""
    return best_logits.isfinite() & (temperature > 0) & (temperature < torch.inf)


def has_diverged(known_diverged: Tensor, best_logits: Tensor) -> Tensor:
    """Returns whether a row's derivatives are NaN.

    `known_diverged` marks the rows for which the forward pass has shown this, by a log-sum-exp of NaN. A log-sum-exp of
    +inf does not show it, because a tiny temperature gives the same result for finite logits.
    """
    return known_diverged | best_logits.isposinf()


def _classify_rows(known_diverged: Tensor, best_logits: Tensor, temperature: Any) -> _RowKinds:
    """Classifies each row, given its largest unmasked logit. Both tensors have a last dimension of size 1."""
    is_diverged = has_diverged(known_diverged, best_logits)
    if is_default_temperature(temperature):
        return _RowKinds(best_logits.isfinite() & ~is_diverged, is_diverged, None)
    divisors = temperatures(temperature, best_logits).unsqueeze(-1)
    is_smooth = is_regular(best_logits, divisors) & ~is_diverged
    return _RowKinds(is_smooth, is_diverged, divisors.where(is_smooth, 1))


def _masked_tokens(mask: Tensor | None, length: int) -> Tensor | None:
    """Returns which tokens a boolean or packed mask excludes."""
    if mask is None:
        return None
    if mask.dtype == torch.bool:
        return ~mask
    shifts = torch.arange(32, dtype=torch.int32, device=mask.device)
    return ((mask.int()[..., None] & (1 << shifts)) == 0).flatten(-2)[..., :length]


def _best_logits(logits: Tensor) -> Tensor:
    if guard_or_false(logits.shape[-1] == 0):
        return logits.new_full((*logits.shape[:-1], 1), -torch.inf)
    return logits.detach().amax(-1, keepdim=True)


def _softmax(logits: Tensor, best_logits: Tensor, kinds: _RowKinds, out: Tensor | None = None) -> Tensor:
    """Returns the softmax of the smooth rows. Rows with the derivative 0 get arbitrary finite values."""
    if kinds.divisors is not None:
        # Dividing first would round away the differences between large logits, and overflow at a tiny temperature.
        # But a difference can overflow, so it is halved. That is exact except for subnormal logits, which matter only
        # at a temperature below 1, where a difference that overflows has the probability 0 anyway.
        scales = torch.where(kinds.divisors > 1, 0.5, 1.0).float()
        differences = torch.addcmul(best_logits.where(kinds.is_smooth, 0) * -scales, logits, scales, out=out)
        logits = torch.div(differences, kinds.divisors * scales, out=out)
    # The softmax of a row of -inf would be NaN. On the CPU, `clamp` is faster than `where`.
    logits = torch.clamp(logits, min=torch.where(kinds.is_smooth, -torch.inf, 0.0).float(), out=out)
    # Only the CPU's softmax is known to work in place, and only there does an allocation cost page faults.
    return torch.softmax(logits, -1, out=out) if out is not None and out.is_cpu else logits.softmax(-1)


def logits_gradient(
    logits: Tensor,
    mask: Tensor | None,
    temperature: Any,
    known_diverged: Tensor,
    indices: Tensor,
    grad_exponents: Tensor,
    grad_log_sum: Tensor,
) -> Tensor:
    """Returns the float32 gradient of the logits, given gradients of the *exponents* `logits / temperature`.

    Args:
        logits: The argument of the forward pass, like `mask` and `temperature`.
        known_diverged: The rows that the forward pass has shown to be diverged, in a last dimension of size 1.
        indices: The columns that `grad_exponents` refers to. Negative entries are skipped.
        grad_exponents: The gradient of the exponents in those columns.
        grad_log_sum: The gradient of the exponents' log-sum-exp, in a last dimension of size 1.
    """
    if guard_or_false(logits.shape[-1] == 0):
        return torch.zeros_like(logits, dtype=torch.float32)
    # For long rows, allocating a tensor costs more than the arithmetic.
    in_place = not torch.is_grad_enabled() and can_write(grad_log_sum)
    is_masked = _masked_tokens(mask, logits.shape[-1])
    allowed = logits.to(torch.float32, memory_format=torch.contiguous_format)
    out = None
    if in_place:
        out = logits.new_empty(logits.shape) if logits.dtype == torch.float32 else allowed
    if is_masked is not None:
        allowed = torch.where(is_masked, allowed.new_full((), -torch.inf), allowed, out=out)
    best_logits = _best_logits(allowed)
    is_smooth, is_diverged, divisors = kinds = _classify_rows(known_diverged, best_logits, temperature)
    probabilities = _softmax(allowed, best_logits, kinds, out)

    gradient = torch.mul(probabilities, grad_log_sum.where(is_smooth, 0).masked_fill(is_diverged, torch.nan), out=out)
    scatter_add = gradient.scatter_add_ if in_place else gradient.scatter_add
    gradient = scatter_add(-1, indices.clamp_min(0), grad_exponents.where(is_smooth & (indices >= 0), 0))
    if divisors is not None:
        # The two terms of a selected token can cancel, but at a tiny temperature each would overflow on its own.
        gradient = torch.div(gradient, divisors, out=out)
    if is_masked is None:
        return gradient
    # A masked token has the gradient 0 even in a diverged row, as it has after torch's `masked_fill`.
    return (gradient.masked_fill_ if in_place else gradient.masked_fill)(is_masked, 0)


class _LogSoftmaxTopK(torch.autograd.Function):  # type: ignore[misc]
    """The reverse-mode node. In `call`, `run` computes the results, and the temperature is a float or a tensor."""

    @staticmethod
    def forward(ctx: Any, logits: Tensor, call: tuple[Callable[[Tensor], Any], Any, Tensor | None]) -> Results:
        run, temperature, mask = call
        log_probabilities, indices, log_sum_exps = run(logits)
        is_tensor = isinstance(temperature, Tensor)
        ctx.temperature = None if is_tensor else temperature
        # Both are copies, so the caller may overwrite the results.
        results = indices.where(log_probabilities > -torch.inf, -1), log_sum_exps.clone()
        ctx.save_for_backward(logits, savable(mask), savable(temperature) if is_tensor else None, *results)
        return log_probabilities, indices, log_sum_exps

    @staticmethod
    def backward(ctx: Any, grad_log_probabilities: Tensor, _: Tensor, grad_log_sum_exps: Tensor) -> tuple[Tensor, None]:
        logits, mask, temperature, indices, log_sum_exps = ctx.saved_tensors
        temperature = ctx.temperature if temperature is None else temperature
        grad_exponents = grad_log_probabilities.where(indices >= 0, 0)
        grad_log_sum = (grad_log_sum_exps.where(log_sum_exps.isfinite(), 0) - grad_exponents.sum(-1)).unsqueeze(-1)
        has_nan = log_sum_exps.isnan().unsqueeze(-1)
        return logits_gradient(logits, mask, temperature, has_nan, indices, grad_exponents, grad_log_sum), None


log_probabilities_with_gradient = bare_apply(_LogSoftmaxTopK)


def with_variations(results: Results, item_variations: Tensor, term_variations: Tensor, fractions: Tensor) -> Results:
    """Adds variations to `results`, which gives them derivatives and leaves their values unchanged.

    Args:
        results: The results without derivatives.
        item_variations: The variations of the selected tokens' exponents.
        term_variations: The variations of the logarithms of the terms that make up a row's sum of exponentials.
        fractions: Each term's fraction of that sum, as a constant.
    """
    log_probabilities, indices, log_sum_exps = results
    sum_variation = (fractions * term_variations.expm1()).sum(-1, keepdim=True).log1p()
    return (
        log_probabilities + (item_variations - sum_variation).where(log_probabilities.isfinite(), 0).float(),
        indices,
        log_sum_exps + sum_variation.squeeze(-1).where(log_sum_exps.isfinite(), 0).float(),
    )


def by_formula(logits: Tensor, results: Results, temperature: Any, mask: Tensor | None) -> Results:
    """Returns `results` with derivatives from plain torch operations, which work in forward mode and `torch.func`."""
    # A transform may have wrapped an inference tensor, which autograd cannot save. Its copy is a normal tensor.
    allowed = logits.to(torch.float32, copy=True)
    is_masked = _masked_tokens(mask, logits.shape[-1])
    if is_masked is not None:
        allowed = allowed.masked_fill(is_masked, -torch.inf)
    best_logits = _best_logits(allowed)
    is_smooth, is_diverged, divisors = kinds = _classify_rows(
        results[2].isnan().unsqueeze(-1), best_logits, temperature
    )
    probabilities = _softmax(allowed.detach(), best_logits, kinds).masked_fill(is_diverged, 0)

    # Forward mode divides the tangents before they can cancel. In float64, no temperature makes them overflow.
    divisors = torch.ones_like(best_logits) if divisors is None else divisors.double()
    # In reverse mode, the NaN divisor of a diverged row reaches every allowed token. `where` keeps the values 0.
    variations = (allowed - allowed.detach()).to(divisors.dtype) / divisors.masked_fill(is_diverged, torch.nan)
    variations = variations.where(is_smooth & allowed.isfinite(), 0)
    indices = results[1].clone()
    item_variations = gather_items(variations, logits.dim() - 1, indices, variations.new_zeros(indices.shape))
    log_probabilities, _, log_sum_exps = with_variations(results, item_variations, variations, probabilities)

    # In forward mode, a diverged row gets its NaN from the square root of a constant 0, whose tangent is 0 / 0.
    zeros = variations[..., :1].sum(-1, keepdim=True).float().where(is_diverged, 1).sqrt().where(is_diverged, 0)
    return log_probabilities + zeros, results[1], log_sum_exps + zeros.squeeze(-1)
