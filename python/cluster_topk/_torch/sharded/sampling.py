"""`sample` of a `DTensor`."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from ..._arguments.parameters import FLOATS
from ..calls.operands import from_front, is_array, length_along
from ..calls.sampling import options_in_use, parsed_sample
from ..probes import is_compiling
from .arguments import own_parameter, rows_of
from .log_softmax import Run, best_of_shard, log_softmax_of
from .numbers import Check, check_all_rows
from .order import in_default_order
from .split import SplitRows, are_candidates_less, logits_at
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
_CHECKED = (*FLOATS, "ks", "ids")


def sample(run: Run, select: Callable[..., Any], check: Check, logits: Any, arguments: dict[str, Any]) -> list[Any]:
    """`select` finds the candidates of a shard."""
    if is_compiling() and is_strided(logits.placements):
        return list(outside_the_graph(sample, run, select, check, logits, arguments))
    logits, dim, call = in_default_order(logits), from_front(logits, -1), parsed_sample(arguments)
    in_use = options_in_use(call, length_along(logits, dim))
    sends_winners = all(option in _OF_WINNERS for option in in_use)
    k = 1 if sends_winners else _bound_of_candidates(call, in_use)
    is_split = are_candidates_less(logits, dim, k, call["id_offset"])
    rows = SplitRows(logits, dim) if is_split else rows_of(logits, dim)

    seed = call["seed"]
    is_divided = any(
        not each.is_replicate() and logits.device_mesh.size(axis) > 1 for axis, each in enumerate(rows.of_rows)
    )
    if is_divided and (not is_array(seed) or (isinstance(seed, Tensor) and seed.dim() == 0)):
        raise ValueError(
            "seed is one number, which also counts the rows, but those of logits are divided among the ranks: "
            f"pass an array of seeds with the shape {rows.shape}"
        )
    check_all_rows(check, rows, call, _CHECKED)
    own = {name: own_parameter(rows, name, call) for name in call}
    if isinstance(rows, SplitRows):
        results = _of_candidates(run, select, rows, None if sends_winners else k, own)
    else:
        results = run("sample", rows.keys, own)
    return [rows.joined(part, has_items=part.dim() == logits.dim()) for part in results]


def _of_candidates(run: Run, select: Callable[..., Any], rows: SplitRows, k: Any, own: dict[str, Any]) -> list[Tensor]:
    """Draws among the best `k` tokens of each shard, or with None among the shards' winners."""
    shard, first_id = rows.keys, own["id_offset"] + rows.shards.start
    if k is None:
        candidates = _winners(run, shard, {**own, "id_offset": first_id})
    else:
        options = {"mask": own["mask"], "nans": "last", "index_offsets": first_id, "index_dtype": torch.int32}
        candidates = select(shard, k, **options)[:2]
    sums: list[Tensor] = []
    if own["log_probabilities"] == "vocabulary":
        sums = best_of_shard(run, shard.detach(), {"k": 1, "temperature": 1.0, "mask": None})[2]
    keys, ids, *sums = rows.shards.joined(*candidates, *sums)
    results = list(run("sample", keys, {**own, "mask": None, "ids": ids, "id_offset": 0}))
    if sums:
        results[1] = _log_probabilities(results[0], keys, ids, sums)
    return results


def _bound_of_candidates(call: dict[str, Any], in_use: list[str]) -> Any:
    """None if the call has none, or needs more than its candidates."""
    if not all(option in _OF_BEST_K for option in in_use):
        return None
    return call["k"] if "k" in in_use else call["max_k"]


def _winners(run: Run, shard: Tensor, arguments: dict[str, Any]) -> tuple[Tensor, Tensor]:
    """Their logits and ids. A row without a winner has the id -1, beside any logit."""
    ids = run("sample", shard, {**arguments, "log_probabilities": None})[0][..., None]
    return logits_at(shard, ids.long() - arguments["id_offset"]), ids


def _log_probabilities(tokens: Tensor, keys: Tensor, ids: Tensor, sums: list[Tensor]) -> Tensor:
    """Those of the drawn tokens over the whole vocabulary. `keys` and `ids` are the candidates of all ranks."""
    tokens = tokens[..., None]
    drawn = keys.where((ids == tokens) & (tokens >= 0), -torch.inf).amax(-1, keepdim=True)
    return log_softmax_of(drawn, tokens, sums, 1.0, varies=False)[0].squeeze(-1)
