"""The derivatives of `log_softmax_topk`.

Reverse mode gets one node in autograd's graph, so the forward pass does no more than a call without a gradient. The
ways "gradient" and "operator" share that node, for the reason that `items.py` gives. Forward mode and `torch.func` need
torch's own functions: there the results get a term whose value is 0, and whose derivatives are those of a log-softmax.
"""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from ..calls.sampling import temperatures
from ..probes import holds
from .items import bare_apply, can_write, read_anew

# The log-probabilities, their indices and the log-sum-exps.
Results = tuple[Tensor, Tensor, Tensor]


def variation(x: Tensor) -> Tensor:
    """Zeros that have the derivatives of the finite elements of `x`."""
    finite = x.where(x.isfinite(), 0)
    return finite - finite.detach()


def smooth_rows(temperature: Any, log_sum_exps: Tensor) -> tuple[Tensor, Tensor | None]:
    """Which rows have derivatives, and their temperatures, with 1 for the others. Both broadcast to the logits.

    The default temperature gives None, which saves a pass over the logits.
    """
    is_smooth = log_sum_exps.abs().unsqueeze(-1) < torch.inf
    if isinstance(temperature, float) and temperature == 1:
        return is_smooth, None
    divisors = temperatures(temperature, log_sum_exps).unsqueeze(-1)
    is_smooth = is_smooth & (divisors > 0) & (divisors < torch.inf)
    return is_smooth, divisors.where(is_smooth, 1)


def divided(x: Tensor, divisors: Tensor | None, out: Tensor | None = None) -> Tensor:
    return x if divisors is None else torch.div(x, divisors, out=out)


def varied(results: Results, is_smooth: Tensor, of_items: Tensor, of_terms: Tensor, shares: Tensor) -> Results:
    """The same results, with derivatives.

    `of_items` and `of_terms` are the variations of the exponents of the selected tokens, and of all terms of the row's
    sum. `shares` are the constant fractions of that sum that the terms have.
    """
    log_probabilities, indices, log_sum_exps = results
    of_sum = (shares * of_terms.expm1()).sum(-1, keepdim=True).log1p().where(is_smooth, 0)
    of_log_probabilities = (of_items - of_sum).where(is_smooth & (indices >= 0), 0)
    return log_probabilities + of_log_probabilities, indices, log_sum_exps + of_sum.squeeze(-1)


def by_formula(logits: Tensor, results: Results, temperature: Any, mask: Tensor | None) -> Results:
    is_smooth, divisors = smooth_rows(temperature, results[2])
    # The transform may have wrapped a tensor of inference mode, which the formula could not save. A copy is normal.
    of_terms = divided(variation(logits.to(torch.float32, copy=True)), divisors)
    of_items = read_anew(of_terms, logits.dim() - 1, results[1].clone(), torch.zeros_like(results[0]))
    return varied(results, is_smooth, of_items, of_terms, _softmax(logits.detach(), mask, is_smooth, divisors))


def _softmax(
    logits: Tensor, mask: Tensor | None, is_smooth: Tensor, divisors: Tensor | None, *, in_place: bool = False
) -> Tensor:
    """As float32. Rows that are not smooth are made finite first, so that no derivative holds a NaN."""
    exponents = logits.nan_to_num(nan=-torch.inf, posinf=0, neginf=-torch.inf).float()
    out = exponents if in_place else None
    if mask is not None:
        allowed = mask if mask.dtype == torch.bool else _unpacked(mask, logits.shape[-1])
        exponents = torch.where(allowed, exponents, exponents.new_full((), -torch.inf), out=out)
    least = torch.where(is_smooth, -torch.inf, 0.0).float()
    exponents = torch.clamp(divided(exponents, divisors, out), min=least, out=out)
    # Only the CPU's softmax is known to work in place, and only there does a new array cost page faults.
    return torch.softmax(exponents, -1, out=out if exponents.is_cpu else None)


def _unpacked(words: Tensor, length: int) -> Tensor:
    shifts = torch.arange(32, dtype=torch.int32, device=words.device)
    return (words.int()[..., None] & (1 << shifts)).bool().flatten(-2)[..., :length]


class _Found(torch.autograd.Function):  # type: ignore[misc]
    """`run` gives the results for the logits. The temperature is a float or a tensor."""

    @staticmethod
    def forward(ctx: Any, logits: Tensor, call: tuple[Callable[[Tensor], Any], Any, Tensor | None]) -> Results:
        run, temperature, mask = call
        log_probabilities, indices, log_sum_exps = run(logits)
        is_array = isinstance(temperature, Tensor)
        ctx.temperature = None if is_array else temperature
        # These two are copies, so the caller may write the results.
        ctx.save_for_backward(logits, indices.clone(), log_sum_exps.clone(), mask, temperature if is_array else None)
        return log_probabilities, indices, log_sum_exps

    @staticmethod
    def backward(ctx: Any, of_log_probabilities: Tensor, _: Tensor, of_log_sum_exps: Tensor) -> tuple[Tensor, None]:
        logits, indices, log_sum_exps, mask, array = ctx.saved_tensors
        if holds(logits.shape[-1] == 0):
            return torch.zeros_like(logits), None
        is_smooth, divisors = smooth_rows(ctx.temperature if array is None else array, log_sum_exps)
        of_items = divided(of_log_probabilities.where(is_smooth & (indices >= 0), 0), divisors)
        of_sum = divided(of_log_sum_exps.unsqueeze(-1).where(is_smooth, 0), divisors) - of_items.sum(-1, keepdim=True)
        # For long rows a new array costs more than the arithmetic.
        in_place = not torch.is_grad_enabled() and can_write(of_sum)
        shares = _softmax(logits, mask, is_smooth, divisors, in_place=in_place)
        found = torch.mul(shares, of_sum, out=shares if in_place else None)
        return (found.scatter_add_ if in_place else found.scatter_add)(-1, indices.clamp_min(0), of_items), None


log_probabilities_with_gradient = bare_apply(_Found)
