"""`sample` of a `DTensor`."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from ..._arguments.parameters import FLOATS
from ..calls.operands import from_front, is_array, length_along
from ..calls.sampling import PARAMETERS, options_in_use, parsed_sample
from ..probes import is_compiling
from .arguments import own_option, rows_of, tensor_of
from .numbers import Check, check_all_rows
from .order import in_default_order
from .rows import Rows
from .split import SplitRows, are_candidates_less
from .strided import is_strided, outside_the_graph

# Draws from plain logits.
_Draw = Callable[[Tensor, dict[str, Any]], Any]

# With only these options, the token is the winner among the winners of the shards.
_OF_WINNERS = ("seed", "position", "temperature", "id_offset")
# With only these, the results follow from the best `k` or `max_k` of each shard. Any other option gathers the shards.
_OF_BEST_K = (
    *_OF_WINNERS,
    *("k", "ks", "max_k", "min_p", "top_p", "top_p_among=survivors"),
    *("survivors", "log_probabilities=survivors"),
)
# Their numbers have a range, which the CPU engine checks.
_CHECKED = (*FLOATS, "ks", "ids")


def sample(draw: _Draw, select: Callable[..., Any], check: Check, logits: Any, arguments: dict[str, Any]) -> list[Any]:
    """`select` finds the candidates of a shard."""
    if is_compiling() and is_strided(logits.placements):
        return list(outside_the_graph(sample, draw, select, check, logits, arguments))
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
    own = {name: _own_argument(rows, name, call) for name in call}
    keys = rows.keys
    if isinstance(rows, SplitRows):
        first_id = own["id_offset"] + rows.shards.start
        if sends_winners:
            candidates = _winners(draw, keys, {**own, "id_offset": first_id})
        else:
            candidates = select(keys, k, nans="last", index_offsets=first_id, index_dtype=torch.int32)[:2]
        keys, ids = rows.shards.joined(*candidates)
        own = {**own, "ids": ids, "id_offset": 0}
    return [rows.joined(part, has_items=part.dim() == keys.dim()) for part in draw(keys, own)]


def _bound_of_candidates(call: dict[str, Any], in_use: list[str]) -> Any:
    """None if the call has none, or needs more than its candidates."""
    if not all(option in _OF_BEST_K for option in in_use):
        return None
    return call["k"] if "k" in in_use else call["max_k"]


def _own_argument(rows: Rows, name: str, arguments: dict[str, Any]) -> Any:
    value = arguments[name]
    if name not in (*PARAMETERS, "ids") or not rows.are_divided or not is_array(value):
        return own_option(rows, name, arguments)
    given = tensor_of(rows, name, value, "float32" if name in FLOATS else "int64")
    is_shared = given.dim() < (2 if name == "ids" else 1)
    return rows.whole(given) if is_shared else rows.own(name, given)


def _winners(draw: _Draw, shard: Tensor, arguments: dict[str, Any]) -> tuple[Tensor, Tensor]:
    """A row without a winner has the id -1, beside any logit."""
    ids = draw(shard, arguments)[0][..., None]
    if shard.shape[-1] == 0:
        return shard.sum(-1, keepdim=True), ids
    return shard.gather(-1, (ids.long() - arguments["id_offset"]).clamp(min=0)), ids
