"""`topk` and `select` of a `DTensor`."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from .. import private
from ..calls.determinism import deterministic_options
from ..calls.operands import TOPK_LIMIT, expect_k, wrap_dim
from ..calls.selection import RESULTS
from ..framework import TORCH
from ..probes import is_compiling
from .arguments import expect_no_outputs, make_rows, own_options
from .order import in_default_order
from .replicated import Check, check_replicated
from .split import SplitRows, sends_candidates
from .strided import is_strided, outside_the_graph

_assert = private.ASSERT.get()
# These results have a dimension for the items of a row. The others have one element for each row.
_OF_ITEMS = ("values", "indices", "raw_indices")
# With only these options, the results follow from the best `k` of each shard. The count of ties does not.
_OF_CANDIDATES = ("by_magnitude", "nans", "determinism", "tie_break", "order", "index_dtype", "mask")
# Their numbers have a range, which the CPU engine checks.
_CHECKED = ("lengths", "starts", "ends", "ks", "mask_rows", "index_offsets", "page_table", "page_rows")


def _alike_on_all_devices(options: dict[str, Any]) -> dict[str, Any]:
    """Options with which every device selects the same elements. Wrong ones stay, for the local call to refuse."""
    options = dict(options)
    # A rule for ties is an error beside a weaker determinism, and must stay one.
    has_rule = options.get("tie_break") not in (None, "unspecified")
    if options.get("determinism") in ("run_to_run", "not_guaranteed") and not has_rule:
        options["determinism"] = "gpu_to_gpu"
    # Without a rule for ties, only GPUs of one architecture agree.
    if options.get("tie_break") == "unspecified":
        options["tie_break"] = "prefer_smaller_index"
    return options


def _indices_at(indices: Tensor, dim: int, slots: Tensor) -> Tensor:
    """Returns the `indices` in these slots, in the dtype of `slots`. Padding, which has all bits set, stays."""
    signed = slots.int()
    return indices.gather(dim, signed.clamp(min=0).long()).where(signed >= 0, -1).to(slots.dtype)


def _expect_k_within_rows(k: int, shard_lengths: Tensor, length_in_shape: int) -> None:
    """Raises the error of `topk` for a `k` above the length of the rows, which the tensor's shape may misstate."""
    length = shard_lengths.sum()
    # Only a call that would otherwise raise waits for a GPU. A trace cannot read the length at all.
    is_read = TORCH.is_plain_on_cpu(length) or (TORCH.is_plain_on_gpu(length) and k > length_in_shape)
    expect_k(k, int(length) if is_read else length_in_shape, TOPK_LIMIT)
    _assert(length >= k, "k must be at most the length of a row")


def select(
    function: Callable[..., Any], select_plain: Callable[..., Any], check: Check, x: Any, outputs: Any, arguments: Any
) -> list[Any]:
    """`function` is `topk` or `select`, `outputs` are its keywords for the results, and `arguments` are all others.

    `select_plain` is `select`, which finds the candidates of a shard.
    """
    if is_compiling() and is_strided(x.placements):
        return list(outside_the_graph(select, function, select_plain, check, x, outputs, arguments))
    options = dict(arguments)
    k, dim, largest, sorted = options.pop("k"), options.pop("dim"), options.pop("largest"), options.pop("sorted")
    expect_no_outputs(outputs)
    x, dim = in_default_order(x), wrap_dim(x, dim)
    needs_all = any(options[name] is not None for name in options if name not in _OF_CANDIDATES)
    is_split = not needs_all and outputs.get("tie_counts", False) is False and sends_candidates(x, dim, k)
    rows = SplitRows(x, dim, k) if is_split else make_rows(x, dim)
    check_replicated(check, rows, arguments, _CHECKED)
    options = own_options(rows, options)
    # Ranks with the same rows must get the same results.
    if any(each.is_replicate() and x.device_mesh.size(axis) > 1 for axis, each in enumerate(rows.item_placements)):
        sorted, options = deterministic_options(rows.keys, k, sorted, _alike_on_all_devices(options))
    if isinstance(rows, SplitRows):
        # In the order of their indices, so that ties and any order come out as in the whole row.
        own = {**options, "order": "sorted_by_index", "index_dtype": torch.int32}
        candidates = rows.shards.exchange_candidates(*select_plain(rows.keys, k, dim, largest, **own)[:2])
        if function is not select_plain:
            _expect_k_within_rows(k, candidates.shard_lengths, x.shape[dim])
        # A short or masked shard has sent padding, which must not tie with the worst keys.
        options["mask"] = candidates.indices >= 0
        results = list(function(candidates.keys, k, dim, largest, sorted, **outputs, **options))
        for place, part in enumerate(results):
            if part is not None and RESULTS[place] in ("indices", "raw_indices"):
                results[place] = _indices_at(candidates.indices, dim, part)
    else:
        results = function(rows.keys, k, dim, largest, sorted, **outputs, **options)
    return [
        None if part is None else rows.joined(part, has_items=RESULTS[place] in _OF_ITEMS)
        for place, part in enumerate(results)
    ]
