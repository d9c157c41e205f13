"""`sample` of a `DTensor`."""

from typing import Any

import torch
from torch import Tensor

from ..._arguments.scalars import FLOAT_PARAMETERS
from ..calls.operands import is_array, length_along, wrap_dim
from ..calls.sampling import options_in_use
from ..framework import TORCH
from ..probes import guard_or_false, is_compiling
from .arguments import LocalCalls, local_parameters, make_rows
from .log_softmax import ShardSums, combine, summarize_shard
from .order import in_default_order
from .replicated import check_replicated
from .rows import ADVICE_FOR_UNEQUAL_BATCHES
from .split import MAX_K_FOR_ANY_SHARDS, SplitRows, logits_at, sends_candidates
from .strided import call_eagerly, is_strided

# With only these options, each shard can sample one token, its winner, and the result is sampled among the winners.
_WINNER_OPTIONS = ("seed", "position", "temperature", "id_offset", "mask", "log_probabilities=vocabulary")
# With only these options, each shard's best `k` or `max_k` tokens suffice. Any other option needs the full rows.
_TOP_K_OPTIONS = (
    *_WINNER_OPTIONS,
    *("k", "ks", "max_k", "min_p", "top_p", "top_p_among=survivors"),
    *("survivors", "log_probabilities=survivors"),
)
# The arguments whose values the CPU engine checks against a range.
_RANGE_CHECKED = (*FLOAT_PARAMETERS, "ks", "ids")


def sample(calls: LocalCalls, logits: Any, arguments: dict[str, Any]) -> list[Any]:
    if is_compiling() and is_strided(logits.placements):
        return list(call_eagerly(sample, calls, logits, arguments))
    logits, dim = in_default_order(logits), wrap_dim(logits, -1)
    # The ranks may disagree about the vocabulary size, but must choose alike. Overstate a small size, so that a `k` of
    # up to `MAX_K_FOR_ANY_SHARDS` is in use on every rank.
    in_use = options_in_use(arguments, TORCH.maximum(length_along(logits, dim), MAX_K_FOR_ANY_SHARDS + 1))
    sends_winners = all(option in _WINNER_OPTIONS for option in in_use)
    shard_k = 1 if sends_winners else _candidates_per_shard(arguments, in_use)
    is_split = sends_candidates(logits, dim, shard_k, arguments["id_offset"])
    rows = SplitRows(logits, dim, shard_k, arguments["k"]) if is_split else make_rows(logits, dim)

    seed = arguments["seed"]
    spans_ranks = any(
        not each.is_replicate() and logits.device_mesh.size(axis) > 1 for axis, each in enumerate(rows.row_placements)
    )
    if spans_ranks and (not is_array(seed) or (isinstance(seed, Tensor) and seed.dim() == 0)):
        raise ValueError(
            "seed is one number, which also counts the rows, but those of logits are divided among the ranks: "
            f"pass an array of seeds with the shape {rows.shape}{ADVICE_FOR_UNEQUAL_BATCHES}"
        )
    check_replicated(calls.check_filters, rows, arguments, _RANGE_CHECKED)
    local_args = local_parameters(rows, arguments)
    if isinstance(rows, SplitRows):
        results = _from_candidates(calls, rows, None if sends_winners else shard_k, local_args)
    else:
        results = calls.sample(rows.keys, local_args)
    return [rows.to_dtensor(part, has_items=part.dim() == logits.dim()) for part in results]


def _from_candidates(calls: LocalCalls, rows: SplitRows, top_k: Any, local_args: dict[str, Any]) -> Any:
    """Samples among the best `top_k` tokens of each shard, or among the shards' winners if that is None."""
    shard = rows.keys
    if top_k is None:
        local_candidates = _sample_shard(calls, rows, local_args)
    else:
        local_candidates = calls.select(shard, top_k, mask=local_args["mask"], nans="last", index_dtype=torch.int32)[:2]
    local_sums: Any = ()
    if local_args["log_probabilities"] == "vocabulary":
        # These log-probabilities ignore the temperature and the mask. Of the summary, only the sums are needed.
        local_sums = summarize_shard(calls, shard, {"k": 1, "temperature": 1.0, "mask": None})[2]
    logits, ids, sums, _ = rows.shards.exchange_candidates(*local_candidates, *local_sums)

    # `ks` can turn top-k off only if `max_k` is None or at least the row length. With their padding, the candidates can
    # outnumber the vocabulary, so drop a `max_k` that is at least the vocabulary size.
    covers_vocabulary = local_args["max_k"] is not None and guard_or_false(local_args["max_k"] >= rows.x.shape[-1])
    arguments = {**local_args, "mask": None, "ids": ids, "max_k": None if covers_vocabulary else local_args["max_k"]}
    results = list(calls.sample(logits, arguments))
    if covers_vocabulary and local_args["survivors"]:
        # Without `max_k`, the survivors and their probabilities have a column for every candidate.
        results[-2:] = [each[..., :top_k].contiguous() for each in results[-2:]]
    if sums:
        # `results` starts with the tokens and their log-probabilities, which so far account only for the candidates.
        is_sampled = (ids + local_args["id_offset"] == results[0][..., None]) & (ids >= 0)
        sampled_logits = logits.where(is_sampled, -torch.inf).amax(-1, keepdim=True)
        results[1] = combine(calls, sampled_logits, ShardSums(*sums), 1.0).log_probabilities.squeeze(-1)
    return results


def _candidates_per_shard(arguments: dict[str, Any], in_use: list[str]) -> Any:
    """Returns how many candidates each shard must send, or None if the call needs the full rows."""
    if not all(option in _TOP_K_OPTIONS for option in in_use):
        return None
    return arguments["k"] if "k" in in_use else arguments["max_k"]


def _sample_shard(calls: LocalCalls, rows: SplitRows, local_args: dict[str, Any]) -> tuple[Tensor, Tensor]:
    """Returns the logit and the column of each row's winner: the token sampled from this rank's shard alone."""
    # A token's random number depends on its id, so this step needs the shard's offset before the exchange.
    first_id = local_args["id_offset"] + rows.shards.assume_chunks()
    ids = calls.sample(rows.keys, {**local_args, "id_offset": first_id, "log_probabilities": None})[0][..., None]
    columns = ids.long() - first_id
    return logits_at(rows.keys, columns), columns
