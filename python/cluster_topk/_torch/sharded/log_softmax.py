"""`log_softmax_topk` of a `DTensor`, and the log-softmax of rows that are sharded along the vocabulary.

An *exponent* is a logit divided by the temperature.
"""

from typing import Any, NamedTuple

import torch
from torch import Tensor

from ..calls.derivative_errors import records_gradient
from ..calls.operands import is_array, wrap_dim
from ..calls.sampling import temperatures
from ..derivatives.log_probabilities import (
    Results,
    has_diverged,
    is_default_temperature,
    is_regular,
    logits_gradient,
    with_variations,
)
from ..derivatives.saved import savable
from ..framework import TORCH
from ..probes import guard_or_false, is_compiling
from .arguments import LocalCalls, local_parameters, make_rows
from .order import in_default_order
from .replicated import check_replicated
from .shards import Shards
from .split import SplitRows, logits_at, sends_candidates
from .strided import call_eagerly, is_strided


class ShardSums(NamedTuple):
    """The sum of exponentials of one shard, or of each shard, relative to the shard's best logit.

    A single float32 log-sum-exp would be too coarse for large logits.
    """

    best_logits: Tensor
    # The log-probability of the best logit within its shard. It is -inf for an empty shard, and NaN for one with a NaN.
    best_log_probabilities: Tensor


class Combined(NamedTuple):
    """The log-softmax over full rows, combined from the sums of their shards."""

    log_probabilities: Tensor
    log_sum_exps: Tensor
    # Each shard's fraction of the row's probability mass.
    shard_fractions: Tensor


def log_softmax_topk(calls: LocalCalls, logits: Any, arguments: dict[str, Any]) -> Any:
    if is_compiling() and is_strided(logits.placements):
        return list(call_eagerly(log_softmax_topk, calls, logits, arguments))
    logits, dim, k = in_default_order(logits), wrap_dim(logits, -1), arguments["k"]
    # The sum of a shard is sent relative to its best token, so every shard needs a candidate.
    shard_k = 1 if guard_or_false(k == 0) else k
    rows = SplitRows(logits, dim, shard_k) if sends_candidates(logits, dim, shard_k) else make_rows(logits, dim)
    check_replicated(calls.check_filters, rows, arguments, ["temperature"])
    local_args = local_parameters(rows, arguments)
    if isinstance(rows, SplitRows):
        results = _from_candidates(calls, rows, k, {**local_args, "k": shard_k})
    else:
        results = calls.log_softmax_topk(rows.keys, local_args)
    return [rows.to_dtensor(results[0]), rows.to_dtensor(results[1]), rows.to_dtensor(results[2], has_items=False)]


def _from_candidates(calls: LocalCalls, rows: SplitRows, k: int, local_args: dict[str, Any]) -> Results:
    """Computes the results for full rows from each shard's best tokens and its sum of exponentials."""
    shard, shards, temperature = rows.keys, rows.shards, local_args["temperature"]
    local_logits, columns, local_sums = summarize_shard(calls, shard, local_args)
    if records_gradient(shard) and is_array(temperature):
        # The backward pass needs the shards' fractions, and a compiler may save the temperature to recompute them.
        temperature = savable(temperatures(temperature, shard))
    candidates = shards.exchange_candidates(local_logits, columns, *local_sums)
    logits, slots = calls.select(candidates.keys, k, nans="last")[:2]
    sums = ShardSums(*candidates.extras)
    log_probabilities, log_sum_exps, shard_fractions = combine(calls, logits, sums, temperature)
    results = log_probabilities, candidates.indices.gather(-1, slots), log_sum_exps
    if not records_gradient(shard):
        return results
    is_diverged = has_diverged(log_sum_exps.isnan().unsqueeze(-1), sums.best_logits.amax(-1, keepdim=True))
    divisors = None if is_default_temperature(temperature) else temperatures(temperature, shard)
    mask = savable(local_args["mask"])
    item_variations, sum_variations = _Variations.apply(shard, shards, mask, divisors, is_diverged, columns)
    return with_variations(results, item_variations.gather(-1, slots), sum_variations, shard_fractions)


def summarize_shard(calls: LocalCalls, shard: Tensor, arguments: dict[str, Any]) -> tuple[Tensor, Tensor, ShardSums]:
    """Returns a shard's best logits, their columns, and its sum of exponentials, all without a gradient."""
    shard = shard.detach()
    log_probabilities, columns, _ = calls.log_softmax_topk(shard, arguments)
    logits = logits_at(shard, columns)
    return logits, columns, ShardSums(logits[..., :1], log_probabilities[..., :1])


def combine(calls: LocalCalls, logits: Tensor, sums: ShardSums, temperature: Any) -> Combined:
    """Returns the log-softmax for the tokens with these `logits`, given the sums of all shards."""
    num_shards = sums.best_logits.shape[-1]
    exponents, offsets = _shifted_exponents(calls, TORCH.concatenated([sums.best_logits, logits], -1), temperature)
    # A shard's NaN propagates from here to all results of its row.
    terms = exponents[..., :num_shards] - sums.best_log_probabilities.nan_to_num(nan=torch.nan, neginf=0)
    # The sum is at least 1, unless the row has no token at all.
    log_sum = terms.logsumexp(-1, keepdim=True).clamp(min=0)
    log_sum_exps = (offsets + log_sum).squeeze(-1)
    return Combined(
        (exponents[..., num_shards:] - log_sum).float(), log_sum_exps.float(), (terms - log_sum).exp().float()
    )


def _shifted_exponents(calls: LocalCalls, logits: Tensor, temperature: Any) -> tuple[Tensor, Tensor]:
    """Returns `(logits - best) / temperature` and `best / temperature` in float64, for each row's `best` logit.

    Where the quotients exist only as a limit, such as at a temperature of 0, they come from a local `log_softmax_topk`
    of the same logits. Other rows are divided here, since rounding to float32 twice would exceed the documented error.
    """
    count = logits.shape[-1]
    arguments = {"k": count, "temperature": temperature, "mask": None}
    log_probabilities, columns, log_sum_exps = calls.log_softmax_topk(logits, arguments)
    best_log_probability = log_probabilities[..., :1].double().nan_to_num(neginf=0)
    # This undoes the sort. Padding has the column -1, and lands in an extra first slot.
    limits = logits.new_full((*logits.shape[:-1], count + 1), -torch.inf, dtype=torch.float64)
    limits = limits.scatter(-1, columns + 1, log_probabilities - best_log_probability)[..., 1:]

    best, divisors = logits.amax(-1, keepdim=True).double(), temperatures(temperature, logits).unsqueeze(-1)
    uses_formula = is_regular(best, divisors)
    exponents = ((logits.double() - best) / divisors).where(uses_formula, limits)
    return exponents, (best / divisors).where(uses_formula, log_sum_exps.unsqueeze(-1) + best_log_probability)


class _Variations(torch.autograd.Function):  # type: ignore[misc]
    """Returns zeros that carry the derivatives of all candidates' exponents and of all shards' log-sum-exps.

    Both gradients reach this rank's logits in one step, as in a plain call. They can nearly cancel, so they must be
    added before they are divided by the temperature, and before they are rounded to the dtype of the logits.
    """

    @staticmethod
    def forward(
        ctx: Any,
        shard: Tensor,
        shards: Shards,
        mask: Tensor | None,
        divisors: Tensor | None,
        is_diverged: Tensor,
        columns: Tensor,
    ) -> tuple[Tensor, Tensor]:
        ctx.shards = shards
        ctx.save_for_backward(shard, mask, divisors, is_diverged, columns)
        *rows, k = columns.shape
        item_variations = shard.new_zeros((*rows, shards.count * k), dtype=torch.float32)
        return item_variations, item_variations.new_zeros((*rows, shards.count))

    @staticmethod
    def backward(ctx: Any, grad_exponents: Tensor, grad_log_sums: Tensor) -> tuple[Tensor | None, ...]:
        shard, mask, divisors, is_diverged, columns = ctx.saved_tensors
        temperature = 1.0 if divisors is None else divisors
        local_gradients = ctx.shards.local_gradient(grad_exponents), ctx.shards.local_gradient(grad_log_sums)
        gradient = logits_gradient(shard, mask, temperature, is_diverged, columns, *local_gradients)
        return gradient.to(shard.dtype), None, None, None, None, None
