"""`sample` of a `DTensor`."""

from typing import Any

import torch
from torch import Tensor

from ..._arguments.scalars import FLOAT_PARAMETERS
from ..calls.operands import is_array, length_along, wrap_dim
from ..calls.sampling import options_in_use
from ..framework import TORCH
from ..probes import guard_or_false, is_compiling
from .arguments import LocalCalls, make_rows, own_parameters
from .log_softmax import ShardSums, combine, summarize_shard
from .order import in_default_order
from .replicated import check_replicated
from .rows import ADVICE_FOR_UNEQUAL_BATCHES
from .split import MAX_K_FOR_ANY_SHARDS, SplitRows, logits_at, sends_candidates
from .strided import is_strided, outside_the_graph

# With only these options, the token is the winner among the winners of the shards.
_OF_WINNERS = ("seed", "position", "temperature", "id_offset", "mask", "log_probabilities=vocabulary")
# With only these, the results follow from the best `k` or `max_k` of each shard. Any other option gathers the shards.
_OF_BEST_K = (
    *_OF_WINNERS,
    *("k", "ks", "max_k", "min_p", "top_p", "top_p_among=survivors"),
    *("survivors", "log_probabilities=survivors"),
)
# Their numbers have a range, which the CPU engine checks.
_CHECKED = (*FLOAT_PARAMETERS, "ks", "ids")


def sample(local: LocalCalls, logits: Any, call: dict[str, Any]) -> list[Any]:
    if is_compiling() and is_strided(logits.placements):
        return list(outside_the_graph(sample, local, logits, call))
    logits, dim = in_default_order(logits), wrap_dim(logits, -1)
    # A small `k` counts as a top-k even if it exceeds the vocabulary, whose size the ranks may disagree about.
    in_use = options_in_use(call, TORCH.maximum(length_along(logits, dim), MAX_K_FOR_ANY_SHARDS + 1))
    sends_winners = all(option in _OF_WINNERS for option in in_use)
    k = 1 if sends_winners else _bound_of_candidates(call, in_use)
    is_split = sends_candidates(logits, dim, k, call["id_offset"])
    rows = SplitRows(logits, dim, k, call["k"]) if is_split else make_rows(logits, dim)

    seed = call["seed"]
    is_divided = any(
        not each.is_replicate() and logits.device_mesh.size(axis) > 1 for axis, each in enumerate(rows.row_placements)
    )
    if is_divided and (not is_array(seed) or (isinstance(seed, Tensor) and seed.dim() == 0)):
        raise ValueError(
            "seed is one number, which also counts the rows, but those of logits are divided among the ranks: "
            f"pass an array of seeds with the shape {rows.shape}{ADVICE_FOR_UNEQUAL_BATCHES}"
        )
    check_replicated(local.check_filters, rows, call, _CHECKED)
    own = own_parameters(rows, call)
    if isinstance(rows, SplitRows):
        results = _from_candidates(local, rows, None if sends_winners else k, own)
    else:
        results = local.sample(rows.keys, own)
    return [rows.joined(part, has_items=part.dim() == logits.dim()) for part in results]


def _from_candidates(local: LocalCalls, rows: SplitRows, k: Any, own: dict[str, Any]) -> Any:
    """Samples among the best `k` tokens of each shard, or among the shards' winners if `k` is None."""
    shard = rows.keys
    if k is None:
        own_candidates = _winners(local, rows, own)
    else:
        own_candidates = local.select(shard, k, mask=own["mask"], nans="last", index_dtype=torch.int32)[:2]
    own_sums: Any = ()
    if own["log_probabilities"] == "vocabulary":
        own_sums = summarize_shard(local, shard, {"k": 1, "temperature": 1.0, "mask": None})[2]
    logits, ids, sums, _ = rows.shards.exchange_candidates(*own_candidates, *own_sums)

    # A `max_k` that covers the vocabulary lets `ks` turn top-k off. For the padded candidates it would not.
    covers_all = own["max_k"] is not None and guard_or_false(own["max_k"] >= rows.x.shape[-1])
    arguments = {**own, "mask": None, "ids": ids, "max_k": None if covers_all else own["max_k"]}
    results = list(local.sample(logits, arguments))
    if covers_all and own["survivors"]:
        results[-2:] = [each[..., :k].contiguous() for each in results[-2:]]
    if sums:
        is_sampled = (ids + own["id_offset"] == results[0][..., None]) & (ids >= 0)
        sampled_logits = logits.where(is_sampled, -torch.inf).amax(-1, keepdim=True)
        results[1] = combine(local, sampled_logits, ShardSums(*sums), 1.0).log_probabilities.squeeze(-1)
    return results


def _bound_of_candidates(call: dict[str, Any], in_use: list[str]) -> Any:
    """None if the call has none, or needs more than its candidates."""
    if not all(option in _OF_BEST_K for option in in_use):
        return None
    return call["k"] if "k" in in_use else call["max_k"]


def _winners(local: LocalCalls, rows: SplitRows, own: dict[str, Any]) -> tuple[Tensor, Tensor]:
    """Returns the logit and the column of the token that each row samples from this rank's shard alone."""
    # A token's random number depends on its id, so this step needs the shard's offset before the exchange.
    first_id = own["id_offset"] + rows.shards.assume_chunks()
    ids = local.sample(rows.keys, {**own, "id_offset": first_id, "log_probabilities": None})[0][..., None]
    columns = ids.long() - first_id
    return logits_at(rows.keys, columns), columns
