"""Makes the values of a selection differentiable, by finding their positions in `x` for the node in `items.py`."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor

from ..calls.derivative_errors import with_failing_backward
from ..calls.determinism import deterministic_options
from ..calls.operands import wrap_dim
from ..calls.selection import OFFSET, RESULTS, bind_arguments, is_item, items_dim, ragged_begins
from .items import gather_items
from .saved import savable

# With only these options, a row with at least `k` elements yields `k` items.
_WHOLE_ROW_OPTIONS = frozenset(("by_magnitude", "nans", "determinism", "tie_break", "order", "index_dtype"))
# With any of these options, an index may differ from its item's position in `x`, or padding may differ from -1.
_SHIFTING_OPTIONS = frozenset(("starts", "offsets", "begins", "index_offsets", OFFSET, "page_table", "fill_index"))


def indices_are_positions(options: Mapping[str, Any]) -> bool:
    """Returns whether the indices are the values' positions in `x`, with -1 for padding. `x` must not be 0-d."""
    return _SHIFTING_OPTIONS.isdisjoint(options) and options.get("index_dtype") is not torch.uint32


def may_be_padded(options: Mapping[str, Any], is_k_within_rows: bool) -> bool:
    """Returns whether a row may yield fewer than `k` items."""
    return not (is_k_within_rows and _WHOLE_ROW_OPTIONS.issuperset(options))


def _gather_by_raw_indices(x: Tensor, dim: int, by_name: dict[str, Tensor], options: dict[str, Any]) -> Tensor:
    """Gathers the selected values from `x` again, using the raw indices and the item counts. Padding is kept."""
    values = by_name["values"]
    are_items = is_item(dim, by_name, options)
    if not x.dim():
        return x.where(are_items, values)
    positions = by_name["raw_indices"].long()
    begins = ragged_begins(options)
    starts = options.get("starts") if begins is None else begins
    if starts is not None:
        positions = positions + savable(starts).long().unsqueeze(items_dim(dim, options))
    positions = positions.where(are_items, -1)
    if begins is None:
        return gather_items(x, dim, positions, values)
    return gather_items(x, 0, positions.flatten(), values.flatten()).view(positions.shape)


def select_with_gradient(plain: Any, *arguments: Any, **keywords: Any) -> Any:
    """Runs `select` with differentiable values. `plain` runs the same operator without derivatives."""
    x, k, dim, largest, sorted, options, wanted, as_topk = bind_arguments(*arguments, **keywords)
    dim = wrap_dim(x, dim)
    sorted, options = deterministic_options(x, k, sorted, options)
    needs_counts = not x.dim() or not indices_are_positions(options)
    requested = dict(zip(RESULTS, wanted, strict=True))
    if requested["values"]:
        requested["indices"] = True
        if needs_counts:
            requested |= {"raw_indices": True, "item_counts": True}
    results = plain(x, k, dim, largest, sorted, **options, **requested, as_topk=as_topk)
    by_name = dict(zip(RESULTS, results, strict=True))
    if requested["values"] and needs_counts:
        by_name["values"] = _gather_by_raw_indices(x, dim, by_name, options)
    elif requested["values"]:
        positions = by_name["indices"].to(torch.int64, copy=True)
        by_name["values"] = gather_items(
            x, dim, positions, by_name["values"] if may_be_padded(options, as_topk) else None
        )
    if requested["kth_values"]:
        by_name["kth_values"] = with_failing_backward("x", x, by_name["kth_values"], "kth_values")
    return tuple(
        by_name[name] if is_wanted else x.new_empty(0) for name, is_wanted in zip(RESULTS, wanted, strict=True)
    )
