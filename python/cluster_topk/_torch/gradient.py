"""The gradient path: eager calls that need autograd, but involve no compiler, transform or mode.

These functions call the native module directly, because dispatching an operator twice (for autograd, then for the
device) takes many times as long as a small call. The results get the same autograd nodes as on the operator path.
`derivatives/items.py` explains why they must.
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

# Handles every option, like the operator `select` for an `x` that requires grad, but bypasses torch's dispatcher.
_general_select = partial(call_select, partial(select_with_gradient, run_select))


# Python overhead matters in `topk` and `select`, so both have a fast path for common calls. It uses the native module's
# values as they are, and saves a copy of the indices, since the caller may modify them before the backward pass.
def topk(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, options: Any) -> Any:
    if not x.ndim or (options and not indices_are_positions(options)):
        as_topk = options.get("offsets") is None and options.get("begins") is None
        return _general_select(x, *parse_call(x, k, dim, largest, sorted, options), WANTED_BY_TOPK, as_topk)[:2]
    values, indices = _native.topk(TORCH, (x, k, dim, largest, sorted, options), None)
    saved_indices = indices.to(torch.int64, copy=True) if "index_dtype" in options else indices.clone()
    return with_gradient(x, (index(dim), saved_indices, values, may_be_padded(options, is_k_within_rows=True))), indices


def select(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, wanted: tuple[Any, ...], options: Any) -> Any:
    values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts = wanted
    has_no_output_array = type(indices) is type(item_counts) is type(better_counts) is type(tie_counts) is bool
    is_common = has_no_output_array and raw_indices is kth_values is False
    if not is_common or not x.ndim or (options and not indices_are_positions(options)):
        return _general_select(x, *parse_call(x, k, dim, largest, sorted, options), wanted)
    arguments = x, k, dim, largest, sorted, options
    if not values:
        return _native.select(TORCH, arguments, wanted)
    # The backward pass needs the indices even if the caller does not. The flags are in the order of `wanted`.
    results = _native.select(TORCH, arguments, (True, True, False, item_counts, False, better_counts, tie_counts))
    saved_indices = results[1].to(torch.int64, copy=True) if "index_dtype" in options else results[1].clone()
    dim = index(dim)
    results[0] = with_gradient(x, (dim, saved_indices, results[0], may_be_padded(options, index(k) <= x.shape[dim])))
    if not indices:
        results[1] = None
    return results


def sparsify(x: Tensor, arguments: dict[str, Any]) -> Any:
    wants_flags = flag("flags", arguments["flags"])
    is_kept = run_sparsify(TORCH, x, {**arguments, "flags": True})
    return is_kept if wants_flags else kept_elements(x, is_kept)


def topk_packed(x: Tensor, arguments: dict[str, Any]) -> Any:
    def run_direct(x: Tensor, k: int, offsets: Tensor, **options: Any) -> Any:
        return run_topk_packed(TORCH, x, {"k": k, "offsets": offsets, **options})

    are_global = flag("global_indices", arguments["global_indices"])
    offsets = to_operand("offsets", arguments["offsets"], x)
    return packed_with_gradient(run_direct, x, **arguments | {"offsets": offsets, "global_indices": are_global})


def sample(logits: Tensor, arguments: dict[str, Any]) -> Any:
    if arguments["log_probabilities"] or arguments["survivors"]:
        raise TypeError(no_gradient_message("logits", "the probabilities"))
    return _native.sample(TORCH, logits, arguments)


def merge(values: Tensor, arguments: dict[str, Any]) -> NoReturn:
    raise TypeError(no_gradient_message("values", "merged values"))


def filter_logits(logits: Tensor, arguments: dict[str, Any]) -> Tensor:
    return kept_logits(logits, _native.filter_logits(TORCH, logits, arguments) > -torch.inf)


def log_softmax_topk(logits: Tensor, arguments: dict[str, Any]) -> Any:
    # Autograd saves the mask and the temperature, so lists are converted to tensors first.
    mask = to_operand("mask", arguments["mask"], logits)
    temperature = parameter("temperature", arguments["temperature"])
    if is_array(temperature):
        temperature = to_operand("temperature", temperature, logits, "float32")
    run = partial(_native.log_softmax_topk, TORCH, arguments={**arguments, "temperature": temperature, "mask": mask})
    return log_probabilities_with_gradient(logits, (run, temperature, mask))


def route(logits: Tensor, arguments: dict[str, Any]) -> tuple[Tensor, Tensor]:
    # `rule` has the options that define the weights. Autograd keeps it, so it must not refer to the caller's arrays.
    rule = {"activation": arguments["activation"], "select_by_logits": arguments["select_by_logits"]}
    for name in ("weight_sum", "weight_factor"):
        if arguments[name] is not None:
            rule[name] = number(name, arguments[name])
    may_be_padded = arguments["padding"] is not None or arguments["unpadded_tokens"] is not None
    softmax = logits.new_empty(logits.shape, dtype=torch.float32) if keeps_softmax(logits, rule) else None
    experts, weights = _native.route(TORCH, logits, arguments, softmax)
    return experts, weights_with_gradient(logits, (experts, weights, softmax), rule, may_be_padded=may_be_padded)
