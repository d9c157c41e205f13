"""Gives the values of a selection their derivatives: finds their places in `x`, for the node of `items.py`."""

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

# With only these options, a row that has `k` elements gives `k` items.
_WHOLE_ROW_OPTIONS = frozenset(("by_magnitude", "nans", "determinism", "tie_break", "order", "index_dtype"))
# With any of these, an index may differ from the place of its item in `x`, or that of padding from -1.
_SHIFTING_OPTIONS = frozenset(("starts", "offsets", "begins", "index_offsets", OFFSET, "page_table", "fill_index"))


def indices_are_positions(options: Mapping[str, Any]) -> bool:
    """Whether the indices alone tell where the values lie in an `x` that has dimensions, and which are padding."""
    return _SHIFTING_OPTIONS.isdisjoint(options) and options.get("index_dtype") is not torch.uint32


def may_be_padded(options: Mapping[str, Any], is_k_within_rows: bool) -> bool:
    """Whether a row may give fewer than `k` items."""
    return not (is_k_within_rows and _WHOLE_ROW_OPTIONS.issuperset(options))


def _values_by_counts(x: Tensor, dim: int, found: dict[str, Tensor], options: dict[str, Any]) -> Tensor:
    """The values that were found, with the items among them read anew from `x`, by the raw indices and the counts."""
    values = found["values"]
    are_items = is_item(dim, found, options)
    if not x.dim():
        return x.where(are_items, values)
    places = found["raw_indices"].long()
    begins = ragged_begins(options)
    starts = options.get("starts") if begins is None else begins
    if starts is not None:
        places = places + savable(starts).long().unsqueeze(items_dim(dim, options))
    places = places.where(are_items, -1)
    if begins is None:
        return gather_items(x, dim, places, values)
    return gather_items(x, 0, places.flatten(), values.flatten()).view(places.shape)


def select_with_gradient(plain: Any, *arguments: Any, **keywords: Any) -> Any:
    """The differentiable form of the operator `select`. `plain` is that operator without any derivative."""
    x, k, dim, largest, sorted, options, wanted, as_topk = bind_arguments(*arguments, **keywords)
    dim = wrap_dim(x, dim)
    sorted, options = deterministic_options(x, k, sorted, options)
    needs_counts = not x.dim() or not indices_are_positions(options)
    flags = dict(zip(RESULTS, wanted, strict=True))
    if flags["values"]:
        flags["indices"] = True
        if needs_counts:
            flags |= {"raw_indices": True, "item_counts": True}
    results = plain(x, k, dim, largest, sorted, **options, **flags, as_topk=as_topk)
    found = dict(zip(RESULTS, results, strict=True))
    if flags["values"] and needs_counts:
        found["values"] = _values_by_counts(x, dim, found, options)
    elif flags["values"]:
        places = found["indices"].to(torch.int64, copy=True)
        found["values"] = gather_items(x, dim, places, found["values"] if may_be_padded(options, as_topk) else None)
    if flags["kth_values"]:
        found["kth_values"] = with_failing_backward("x", x, found["kth_values"], "kth_values")
    return tuple(found[name] if is_wanted else x.new_empty(0) for name, is_wanted in zip(RESULTS, wanted, strict=True))
