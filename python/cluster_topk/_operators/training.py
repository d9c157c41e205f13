"""The way "gradient": calls that need a gradient, and nothing else of torch.

They call the native module themselves, since the two passes through an operator take the host many times as long as
a small call. Their results get the same nodes in autograd's graph as the operators' do; `items.py` says why they must.
"""

from collections.abc import Callable
from operator import index
from typing import Any

import torch
from torch import Tensor

from .. import _native
from .._frameworks.torch import TORCH
from .._sparse_calls import run_sparsify
from . import selection
from .items import with_gradient
from .operands import flag, number
from .sampling import kept_logits
from .selection import WANTED_BY_TOPK, WHOLE_ROW_OPTIONS, indices_are_places, select_with_gradient
from .sparse import kept_elements
from .weights import weights_with_gradient


# Each step of Python shows in the time of these two. Their usual calls keep the values of the native module, and give
# autograd a copy of the indices, which the caller may write before the backward pass.
def topk(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, options: Any) -> Any:
    if not x.ndim or (options and not indices_are_places(options)):
        as_topk = options.get("offsets") is None and options.get("begins") is None
        return selection.select(x, k, dim, largest, sorted, WANTED_BY_TOPK, options, as_topk, select_with_gradient)[:2]
    values, indices = _native.topk(TORCH, (x, k, dim, largest, sorted, options), None)
    places = indices.to(torch.int64, copy=True) if "index_dtype" in options else indices.clone()
    may_be_padded = not WHOLE_ROW_OPTIONS.issuperset(options) if options else False
    return with_gradient(x, (index(dim), places, values, may_be_padded)), indices


def select(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, wanted: tuple[Any, ...], options: Any) -> Any:
    values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts = wanted
    gives_no_array = type(indices) is type(item_counts) is type(better_counts) is type(tie_counts) is bool
    is_usual = gives_no_array and raw_indices is kth_values is False
    if not is_usual or not x.ndim or (options and not indices_are_places(options)):
        return selection.select(x, k, dim, largest, sorted, wanted, options, operator=select_with_gradient)
    arguments = x, k, dim, largest, sorted, options
    if not values:
        return _native.select(TORCH, arguments, wanted)
    results = _native.select(TORCH, arguments, (True, True, False, item_counts, False, better_counts, tie_counts))
    places = results[1].to(torch.int64, copy=True) if "index_dtype" in options else results[1].clone()
    dim = index(dim)
    may_be_padded = index(k) > x.shape[dim] or not WHOLE_ROW_OPTIONS.issuperset(options)
    results[0] = with_gradient(x, (dim, places, results[0], may_be_padded))
    if not indices:
        results[1] = None
    return results


def sparsify(x: Tensor, arguments: dict[str, Any]) -> Any:
    wants_flags = flag("flags", arguments["flags"])
    is_kept = run_sparsify(TORCH, x, {**arguments, "flags": True})
    return is_kept if wants_flags else kept_elements(x, is_kept)


def _filter_logits(logits: Tensor, arguments: dict[str, Any]) -> Tensor:
    return kept_logits(logits, _native.filter_logits(TORCH, logits, arguments) > -torch.inf)


def _route(logits: Tensor, arguments: dict[str, Any]) -> tuple[Tensor, Tensor]:
    experts, weights = _native.route(TORCH, logits, arguments)
    # Autograd keeps the rule, so it holds none of the caller's arrays.
    rule = {"activation": arguments["activation"], "select_by_logits": arguments["select_by_logits"]}
    for name in ("weight_sum", "weight_factor"):
        if arguments[name] is not None:
            rule[name] = number(name, arguments[name])
    return experts, weights_with_gradient(logits, experts, weights, rule)


JOBS: dict[str, Callable[[Tensor, dict[str, Any]], Any]] = {"filter_logits": _filter_logits, "route": _route}
