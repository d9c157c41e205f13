"""`log_softmax_topk` of a `DTensor`, and the log-softmax of rows that are split over ranks."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from ..._arguments.float_mode import in_default_float_mode
from ..._arguments.scalars import is_integer, plain_integer
from ..calls.operands import from_front
from ..calls.refusals import is_followed
from ..calls.sampling import temperatures
from ..derivatives.log_probabilities import Results, divided, smooth_rows, variation, varied
from ..probes import holds, is_compiling
from .arguments import own_parameter, rows_of
from .numbers import Check, check_all_rows
from .order import in_default_order
from .split import SplitRows, are_candidates_less, logits_at
from .strided import is_strided, outside_the_graph

# Runs a job, by its name, for plain logits.
Run = Callable[[str, Tensor, dict[str, Any]], Any]


def log_softmax_topk(run: Run, select: Callable[..., Any], check: Check, logits: Any, arguments: dict[str, Any]) -> Any:
    """`select` finds the best of all ranks' candidates."""
    if is_compiling() and is_strided(logits.placements):
        return list(outside_the_graph(log_softmax_topk, run, select, check, logits, arguments))
    logits, dim, k = in_default_order(logits), from_front(logits, -1), plain_integer(arguments["k"])
    # The sum of a shard is sent relative to its best token.
    count = 1 if is_integer(k) and holds(k == 0) else k
    rows = SplitRows(logits, dim) if are_candidates_less(logits, dim, count) else rows_of(logits, dim)
    check_all_rows(check, rows, arguments, ["temperature"])
    own = {name: own_parameter(rows, name, arguments) for name in arguments}
    if isinstance(rows, SplitRows):
        # The two gradients of a selected logit nearly cancel, so they must be added before they are rounded.
        shard = rows.keys.float() if rows.keys.requires_grad else rows.keys
        # Ask the shard, because older versions of the compiler do not see that the joined values need a gradient.
        varies = is_followed(shard)
        values, columns, sums = best_of_shard(run, shard, {**own, "k": count})
        ids = (columns + rows.shards.start).where(columns >= 0, -1).int()
        values, ids, *sums = rows.shards.joined(values, ids, *sums)
        values, places = select(values, k, nans="last")[:2]
        results = log_softmax_of(values, ids.gather(-1, places).long(), sums, own["temperature"], varies=varies)
    else:
        results = run("log_softmax_topk", rows.keys, own)
    return [rows.joined(results[0]), rows.joined(results[1]), rows.joined(results[2], has_items=False)]


def best_of_shard(run: Run, shard: Tensor, arguments: dict[str, Any]) -> tuple[Tensor, Tensor, list[Tensor]]:
    """The best logits, their columns, and the shard's sum of exponentials.

    That sum has two parts: the best logit, and its log-probability within the shard. One float32 log-sum-exp would be
    too coarse for large logits.
    """
    log_probabilities, columns, _ = run("log_softmax_topk", shard, arguments)
    values = logits_at(shard, columns).masked_fill(columns < 0, -torch.inf)
    return values, columns, [values[..., :1], log_probabilities[..., :1]]


def log_softmax_of(values: Tensor, ids: Tensor, sums: list[Tensor], temperature: Any, *, varies: bool) -> Results:
    """The results for the tokens with these logits and ids, with derivatives if it `varies`.

    `sums` are those of `best_of_shard`, joined.
    """
    results: Results = in_default_float_mode(_log_softmax_of, values, ids, sums, temperature, varies)
    return results


def _log_softmax_of(values: Tensor, ids: Tensor, sums: list[Tensor], temperature: Any, varies: bool) -> Results:
    bests, of_bests = sums
    temperature = temperatures(temperature, values)
    # A GPU does not check a tensor, and takes a negative or NaN temperature for 0.
    divisor = temperature.double().where(temperature > 0, 0)[..., None]
    best = bests.detach().double().amax(-1, keepdim=True)

    def exponents(logits: Tensor) -> Tensor:
        """With the engines' limits for infinite logits, and for a temperature of 0 or inf."""
        logits = logits.detach().double()
        found = ((logits - best) / divisor).where(logits != best, 0)
        return found.masked_fill(found.isnan() | logits.isneginf(), -torch.inf)

    terms = exponents(bests) - of_bests.detach().nan_to_num(neginf=0)
    # The sum is at least 1, unless the row has no token at all.
    log_sum = terms.logsumexp(-1, keepdim=True).clamp(min=0)
    log_sum_exps = (best / divisor).where(best.isfinite() & (best != 0), best) + log_sum
    results = (exponents(values) - log_sum).float(), ids, log_sum_exps.squeeze(-1).float()
    if not varies:
        return results
    is_smooth, divisors = smooth_rows(temperature, results[2])
    of_terms = divided(variation(bests), divisors) - variation(of_bests)
    return varied(results, is_smooth, divided(variation(values), divisors), of_terms, (terms - log_sum).exp().float())
