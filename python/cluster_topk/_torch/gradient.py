"""The gradient path: calls that need a gradient, and nothing else of torch.

They call the native module themselves, since the two passes through an operator take the host many times as long as
a small call. Their results get the same nodes in autograd's graph as the operators' do; `items.py` says why they must.
"""

from functools import partial
from operator import index
from typing import Any, NoReturn

import torch
from torch import Tensor

from .. import _native
from .._arguments.scalars import flag, number, parameter
from .._frameworks.sparse_calls import run_sparsify, run_topk_packed
from .calls.derivative_errors import no_gradient_message
from .calls.operands import is_array, to_operand
from .calls.selection import WANTED_BY_TOPK, call_select, parse_call, run_select
from .derivatives.items import with_gradient
from .derivatives.kept import kept_elements, kept_logits, packed_with_gradient
from .derivatives.log_probabilities import log_probabilities_with_gradient
from .derivatives.selected_values import indices_are_positions, may_be_padded, select_with_gradient
from .derivatives.weights import keeps_softmax, weights_with_gradient
from .framework import TORCH

# What the operator `select` does for an `x` with a gradient, without torch's dispatcher.
_select_in_general = partial(call_select, partial(select_with_gradient, run_select))


# Each step of Python shows in the time of these two. Their usual calls keep the values of the native module, and give
# autograd a copy of the indices, which the caller may write before the backward pass.
def topk(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, options: Any) -> Any:
    if not x.ndim or (options and not indices_are_positions(options)):
        as_topk = options.get("offsets") is None and options.get("begins") is None
        return _select_in_general(x, *parse_call(x, k, dim, largest, sorted, options), WANTED_BY_TOPK, as_topk)[:2]
    values, indices = _native.topk(TORCH, (x, k, dim, largest, sorted, options), None)
    places = indices.to(torch.int64, copy=True) if "index_dtype" in options else indices.clone()
    return with_gradient(x, (index(dim), places, values, may_be_padded(options, is_k_within_rows=True))), indices


def select(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, wanted: tuple[Any, ...], options: Any) -> Any:
    values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts = wanted
    gives_no_array = type(indices) is type(item_counts) is type(better_counts) is type(tie_counts) is bool
    is_usual = gives_no_array and raw_indices is kth_values is False
    if not is_usual or not x.ndim or (options and not indices_are_positions(options)):
        return _select_in_general(x, *parse_call(x, k, dim, largest, sorted, options), wanted)
    arguments = x, k, dim, largest, sorted, options
    if not values:
        return _native.select(TORCH, arguments, wanted)
    results = _native.select(TORCH, arguments, (True, True, False, item_counts, False, better_counts, tie_counts))
    places = results[1].to(torch.int64, copy=True) if "index_dtype" in options else results[1].clone()
    dim = index(dim)
    results[0] = with_gradient(x, (dim, places, results[0], may_be_padded(options, index(k) <= x.shape[dim])))
    if not indices:
        results[1] = None
    return results


def sparsify(x: Tensor, arguments: dict[str, Any]) -> Any:
    wants_flags = flag("flags", arguments["flags"])
    is_kept = run_sparsify(TORCH, x, {**arguments, "flags": True})
    return is_kept if wants_flags else kept_elements(x, is_kept)


def topk_packed(x: Tensor, arguments: dict[str, Any]) -> Any:
    def plain(x: Tensor, k: int, offsets: Tensor, **options: Any) -> Any:
        return run_topk_packed(TORCH, x, {"k": k, "offsets": offsets, **options})

    are_global = flag("global_indices", arguments["global_indices"])
    offsets = to_operand("offsets", arguments["offsets"], x)
    return packed_with_gradient(plain, x, **arguments | {"offsets": offsets, "global_indices": are_global})


def sample(logits: Tensor, arguments: dict[str, Any]) -> Any:
    if arguments["log_probabilities"] or arguments["survivors"]:
        raise TypeError(no_gradient_message("logits", "the probabilities"))
    return _native.sample(TORCH, logits, arguments)


def merge(values: Tensor, arguments: dict[str, Any]) -> NoReturn:
    raise TypeError(no_gradient_message("values", "merged values"))


def filter_logits(logits: Tensor, arguments: dict[str, Any]) -> Tensor:
    return kept_logits(logits, _native.filter_logits(TORCH, logits, arguments) > -torch.inf)


def log_softmax_topk(logits: Tensor, arguments: dict[str, Any]) -> Any:
    # Autograd keeps these two, so lists become tensors first.
    mask = to_operand("mask", arguments["mask"], logits)
    temperature = parameter("temperature", arguments["temperature"])
    if is_array(temperature):
        temperature = to_operand("temperature", temperature, logits, "float32")
    run = partial(_native.log_softmax_topk, TORCH, arguments={**arguments, "temperature": temperature, "mask": mask})
    return log_probabilities_with_gradient(logits, (run, temperature, mask))


def route(logits: Tensor, arguments: dict[str, Any]) -> tuple[Tensor, Tensor]:
    # Autograd keeps the rule, so it holds none of the caller's arrays.
    rule = {"activation": arguments["activation"], "select_by_logits": arguments["select_by_logits"]}
    for name in ("weight_sum", "weight_factor"):
        if arguments[name] is not None:
            rule[name] = number(name, arguments[name])
    may_be_padded = arguments["padding"] is not None or arguments["unpadded_tokens"] is not None
    softmax = logits.new_empty(logits.shape, dtype=torch.float32) if keeps_softmax(logits, rule) else None
    experts, weights = _native.route(TORCH, logits, arguments, softmax)
    return experts, weights_with_gradient(logits, (experts, weights, softmax), rule, may_be_padded=may_be_padded)
