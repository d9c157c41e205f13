"""`topk` and `select` of a `DTensor`."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from ..._arguments.scalars import integer, plain_integer
from ..calls.operands import from_front
from ..calls.repeating import repeating
from ..calls.selection import RESULTS
from ..probes import is_compiling
from .arguments import own_option, refuse_given_results, rows_of
from .numbers import Check, check_all_rows
from .order import in_default_order
from .split import SplitRows, are_candidates_less
from .strided import is_strided, outside_the_graph

# These results have a dimension for the items of a row. The others have one element for each row.
_OF_ITEMS = ("values", "indices", "raw_indices")
# With only these options, the results follow from the best `k` of each shard. The count of ties does not.
_OF_CANDIDATES = ("by_magnitude", "nans", "determinism", "tie_break", "order", "index_dtype", "mask")
# Their numbers have a range, which the CPU engine checks.
_CHECKED = ("lengths", "starts", "ends", "ks", "mask_rows", "index_offsets", "page_rows")


def _alike_on_all_devices(options: dict[str, Any]) -> dict[str, Any]:
    """Options with which every device selects the same elements. Wrong ones stay, for the local call to refuse."""
    options = dict(options)
    # A rule for ties is an error beside a weaker determinism, and must stay one.
    has_rule = str(options.get("tie_break")) not in ("None", "unspecified")
    if str(options.get("determinism")) in ("run_to_run", "not_guaranteed") and not has_rule:
        options["determinism"] = "gpu_to_gpu"
    # Without a rule for ties, only GPUs of one architecture agree.
    if str(options.get("tie_break")) == "unspecified":
        options["tie_break"] = "prefer_smaller_index"
    return options


def _indices_at(indices: Tensor, dim: int, places: Tensor, *, may_be_padded: bool) -> Tensor:
    """In the dtype of `places`. Their padding, which has all bits set in any dtype, stays."""
    if not may_be_padded:
        return indices.gather(dim, places.long()).to(places.dtype)
    narrow = places.int()
    return indices.gather(dim, narrow.clamp(min=0).long()).where(narrow >= 0, -1).to(places.dtype)


def select(
    function: Callable[..., Any],
    select_plain: Callable[..., Any],
    check: Check,
    x: Any,
    k: int,
    dim: int,
    largest: bool,
    sorted: bool,
    outputs: dict[str, Any],
    options: Any,
) -> list[Any]:
    """`function` is `topk` or `select`, and `outputs` are its keywords for the results.

    `select_plain` is `select`, which finds the candidates of a shard.
    """
    if is_compiling() and is_strided(x.placements):
        arguments = function, select_plain, check, x, k, dim, largest, sorted, outputs, options
        return list(outside_the_graph(select, *arguments))
    refuse_given_results(outputs)
    x, k, dim = in_default_order(x), plain_integer(k), from_front(x, integer("dim", dim))
    # The local call refuses one below 1.
    next_n = 1 if options.get("next_n") is None else max(integer("next_n", options["next_n"]), 1)
    needs_all = any(options[name] is not None for name in options if name not in _OF_CANDIDATES)
    is_split = not needs_all and outputs.get("tie_counts", False) is False and are_candidates_less(x, dim, k)
    rows = SplitRows(x, dim) if is_split else rows_of(x, dim, next_n)
    check_all_rows(check, rows, {**options, "k": k, "dim": dim}, _CHECKED)
    options = {name: own_option(rows, name, options, next_n) for name in options}
    # Ranks with the same rows must get the same results.
    if any(each.is_replicate() and x.device_mesh.size(axis) > 1 for axis, each in enumerate(rows.of_items)):
        sorted, options = repeating(rows.keys, k, sorted, _alike_on_all_devices(options))
    if isinstance(rows, SplitRows):
        # In the order of their indices, so that ties and any order come out as in the whole row.
        own = {**options, "order": "sorted_by_index", "index_offsets": rows.shards.start, "index_dtype": torch.int32}
        keys, indices = rows.shards.joined(*select_plain(rows.keys, k, dim, largest, **own)[:2])
        is_masked = options.get("mask") is not None
        if is_masked:
            # The mask may have left a shard with fewer than `k` keys.
            options["mask"] = indices >= 0
        results = list(function(keys, k, dim, largest, sorted, **outputs, **options))
        for place, part in enumerate(results):
            if part is not None and RESULTS[place] in ("indices", "raw_indices"):
                results[place] = _indices_at(indices, dim, part, may_be_padded=is_masked)
    else:
        results = function(rows.keys, k, dim, largest, sorted, **outputs, **options)
    return [
        None if part is None else rows.joined(part, has_items=RESULTS[place] in _OF_ITEMS)
        for place, part in enumerate(results)
    ]
