"""`sample` of a `DTensor`."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from ..._arguments.parameters import FLOATS
from ..._arguments.scalars import is_integer
from ..calls.operands import from_front, is_array
from ..probes import holds, is_compiling
from .arguments import own_option, rows_of, tensor_of
from .rows import Rows
from .split import SplitRows, are_candidates_less
from .strided import is_strided, outside_the_graph

# Draws from plain logits.
_Draw = Callable[[Tensor, dict[str, Any]], Any]


def sample(draw: _Draw, select: Callable[..., Any], logits: Any, arguments: dict[str, Any]) -> list[Any]:
    """`select` finds the candidates of a shard."""
    if is_compiling() and is_strided(logits.placements):
        return list(outside_the_graph(sample, draw, select, logits, arguments))
    dim = from_front(logits, -1)
    is_race = _has_only_a_temperature(logits, arguments)
    k = 1 if is_race else _bound_of_candidates(arguments)
    are_columns_tokens = arguments["mask"] is None and arguments["ids"] is None
    is_split = are_columns_tokens and are_candidates_less(logits, dim, k, arguments["id_offset"])
    rows = SplitRows(logits, dim) if is_split else rows_of(logits, dim)

    seed = arguments["seed"]
    is_divided = any(
        not each.is_replicate() and logits.device_mesh.size(axis) > 1 for axis, each in enumerate(rows.of_rows)
    )
    if is_divided and (not is_array(seed) or (isinstance(seed, Tensor) and seed.dim() == 0)):
        raise ValueError(
            "seed is one number, which also counts the rows, but those of logits are divided among the ranks: "
            f"pass an array of seeds with the shape {rows.shape}"
        )
    own = {name: _own_argument(rows, name, arguments) for name in arguments}
    keys = rows.keys
    if isinstance(rows, SplitRows):
        first_id = own["id_offset"] + rows.start
        if is_race:
            candidates = _winners(draw, keys, {**own, "id_offset": first_id})
        else:
            candidates = select(keys, k, nans="last", index_offsets=first_id, index_dtype=torch.int32)[:2]
        keys, ids = rows.exchanged(*candidates)
        own = {**own, "ids": ids, "id_offset": 0}
    return [rows.joined(part, has_items=part.dim() == keys.dim()) for part in draw(keys, own)]


def _is_number(value: Any, number: int) -> bool:
    return isinstance(value, (int, float)) and holds(value == number)


def _has_only_a_temperature(logits: Any, arguments: dict[str, Any]) -> bool:
    k = arguments["k"]
    is_off = k is None or (is_integer(k) and logits.dim() > 0 and (holds(k <= 0) or holds(k >= logits.shape[-1])))
    has_filter = arguments["ks"] is not None or not (
        _is_number(arguments["min_p"], 0) and _is_number(arguments["top_p"], 1)
    )
    return is_off and not has_filter and arguments["survivors"] is False and arguments["log_probabilities"] is None


def _bound_of_candidates(arguments: dict[str, Any]) -> Any:
    """None if the call has none, or also weighs the other tokens."""
    is_of_vocabulary = str(arguments["top_p_among"]) == "vocabulary" and not _is_number(arguments["top_p"], 1)
    if is_of_vocabulary or str(arguments["log_probabilities"]) == "vocabulary":
        return None
    return arguments["max_k"] if arguments["k"] is None else arguments["k"]


def _own_argument(rows: Rows, name: str, arguments: dict[str, Any]) -> Any:
    value = arguments[name]
    if name not in ("seed", "position", "ids", *FLOATS) or not rows.are_divided or not is_array(value):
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
