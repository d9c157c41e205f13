"""The operators `route` and `route_padded`, and the function that calls them."""

from typing import Any

import torch
from torch import Tensor

from ... import _native
from ..calls.operands import ROW_LIMIT, expect_k, expect_rows, fake_items, float_tensor, is_dynamic, to_operand
from ..calls.routing import route_then_scale, write_routing
from ..derivatives.weights import recompute_weights
from ..framework import TORCH
from .batching import InDims, batch_first, loop_over_batch, stack_results
from .definition import define
from .lean import register_lean


def _route(
    logits: Tensor,
    k: int,
    bias: Tensor | None = None,
    unpadded_tokens: Tensor | None = None,
    *,
    activation: str,
    groups: int = 1,
    best_groups: int = 1,
    group_score: str = "best_two",
    weight_sum: float | None = None,
    weight_factor: float | None = None,
    select_by_logits: bool = False,
) -> tuple[Tensor, Tensor]:
    return _route_padded(**locals(), padding=None)


def _route_padded(
    logits: Tensor, k: int, bias: Any, unpadded_tokens: Any, padding: Tensor | None, **options: Any
) -> tuple[Tensor, Tensor]:
    arguments = {"k": k, "bias": bias, "unpadded_tokens": unpadded_tokens, "padding": padding, "out": None}
    experts, weights = _native.route(TORCH, logits, arguments | options)
    # The weights come first, because `opcheck` checks gradients only if the first result is floating-point.
    return weights, experts


def _fake_route(logits: Tensor, k: int, *arrays: Any, **options: Any) -> tuple[Tensor, Tensor]:
    expect_rows(logits)
    expect_k(k, logits.shape[-1], ROW_LIMIT)
    experts, weights = fake_items(logits, k)
    return weights, experts


def _route_with_gradient(no_grad_op: Any, logits: Tensor, *arguments: Any, **options: Any) -> tuple[Tensor, Tensor]:
    weights, experts = no_grad_op(logits, *arguments, **options)
    # `arguments` holds `k`, `bias`, `unpadded_tokens` and `padding`, as far as torch has passed them.
    may_be_padded = any(argument is not None for argument in arguments[2:])
    return recompute_weights(logits, experts, weights, options, may_be_padded=may_be_padded), experts


def _vmap_route(operator: Any, info: Any, in_dims: InDims, *arguments: Any, **options: Any) -> Any:
    batched = batch_first(info.batch_size, in_dims, arguments)
    logits, k = batched[:2]
    # All tokens of a call share `bias` and `unpadded_tokens`, so a mapped bias or any token count needs a loop. torch
    # omits trailing arguments that equal their default, so they are read through slices, which may be empty.
    bias_and_count = arguments[2:4]
    padding = batched[4:]
    is_bias_batched = any(batch_dim is not None for batch_dim in in_dims[2:3])
    has_unpadded_tokens = any(count is not None for count in arguments[3:4])
    if logits.dim() < 2 or is_bias_batched or has_unpadded_tokens:
        return stack_results(loop_over_batch(operator, info.batch_size, batched, options)), 0
    return operator(logits, k, *bias_and_count, *padding, **options), 0


# `route_padded` is a separate operator, since another tensor in `route` would shift the parameters that exported
# programs use.
_PADDED_SCHEMA = (
    "(Tensor logits, SymInt k, Tensor? bias, Tensor? unpadded_tokens, Tensor padding, *, str activation, "
    "SymInt groups, SymInt best_groups, str group_score, float? weight_sum, float? weight_factor, "
    "bool select_by_logits) -> (Tensor, Tensor)"
)
for _name, _run, _schema in (("route", _route, None), ("route_padded", _route_padded, _PADDED_SCHEMA)):
    define(_name, _run, _fake_route, _vmap_route, _route_with_gradient, schema=_schema)
    register_lean(_name, _run)


def route(logits: Tensor, k: int, bias: Any, unpadded_tokens: Any, padding: Any, out: Any, **options: Any) -> Any:
    arrays = [to_operand("bias", bias, logits, "float32"), to_operand("unpadded_tokens", unpadded_tokens, logits)]
    operator = torch.ops.cluster_topk.route.default
    if padding is not None:
        operator = torch.ops.cluster_topk.route_padded.default
        arrays.append(to_operand("padding", padding, logits, "bool"))
    scales = {name: options[name] for name in ("weight_sum", "weight_factor") if options[name] is not None}

    def routed(**overrides: float) -> Any:
        weights, experts = operator(logits, k, *arrays, **{**options, **overrides})
        return experts, weights

    if len(scales) != 1 or not is_dynamic(*scales.values()):
        return write_routing(out, *routed())
    # Passing a dynamic scale to the operator would recompile for each value, so it is applied afterwards as a tensor.
    ((name, scale),) = scales.items()
    factor = float_tensor(name, scale, logits)
    return write_routing(
        out, *route_then_scale(lambda value: routed(**{name: value}), name, factor, options["activation"])
    )
