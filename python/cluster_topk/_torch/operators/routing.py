"""The operators `route` and `route_padded`, and the calls that go through them."""

from typing import Any

import torch
from torch import Tensor

from ... import _native
from ..calls.operands import ROW_LIMIT, expect_k, expect_rows, fake_items, float_tensor, is_dynamic, to_operand
from ..calls.routing import route_then_scale, write_routing
from ..derivatives.weights import recompute_weights
from ..framework import TORCH
from .batching import InDims, batch_first, loop_over_batch, stacked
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
    logits: Tensor, k: int, bias: Any, unpadded_tokens: Any, padding: Tensor | None, **rule: Any
) -> tuple[Tensor, Tensor]:
    arguments = {"k": k, "bias": bias, "unpadded_tokens": unpadded_tokens, "padding": padding, "out": None}
    experts, weights = _native.route(TORCH, logits, arguments | rule)
    # The operators return the weights first: `opcheck` can check a gradient only if the first result is of floats.
    return weights, experts


def _fake_route(logits: Tensor, k: int, *arrays: Any, **rule: Any) -> tuple[Tensor, Tensor]:
    expect_rows(logits)
    expect_k(k, logits.shape[-1], ROW_LIMIT)
    experts, weights = fake_items(logits, k)
    return weights, experts


def _route_with_gradient(plain: Any, logits: Tensor, *arguments: Any, **rule: Any) -> tuple[Tensor, Tensor]:
    weights, experts = plain(logits, *arguments, **rule)
    # `k` and the bias come first.
    may_be_padded = any(each is not None for each in arguments[2:])
    return recompute_weights(logits, experts, weights, rule, may_be_padded=may_be_padded), experts


def _batched(operator: Any, info: Any, in_dims: InDims, *arguments: Any, **rule: Any) -> Any:
    batched = batch_first(info.batch_size, in_dims, arguments)
    logits, k = batched[:2]
    # All tokens of a call share the bias and the number of unpadded tokens. torch leaves out trailing arguments that
    # have their default, so these are read by slices, which may be empty.
    bias_and_count = arguments[2:4]
    padding = batched[4:]
    is_bias_batched = any(batch_dim is not None for batch_dim in in_dims[2:3])
    has_unpadded_tokens = any(count is not None for count in arguments[3:4])
    if logits.dim() < 2 or is_bias_batched or has_unpadded_tokens:
        return stacked(loop_over_batch(operator, info.batch_size, batched, rule)), 0
    return operator(logits, k, *bias_and_count, *padding, **rule), 0


# A further tensor in `route` would move the parameters that exported programs have.
_PADDED = (
    "(Tensor logits, SymInt k, Tensor? bias, Tensor? unpadded_tokens, Tensor padding, *, str activation, "
    "SymInt groups, SymInt best_groups, str group_score, float? weight_sum, float? weight_factor, "
    "bool select_by_logits) -> (Tensor, Tensor)"
)
for _name, _run, _schema in (("route", _route, None), ("route_padded", _route_padded, _PADDED)):
    define(_name, _run, _fake_route, _batched, _route_with_gradient, schema=_schema)
    register_lean(_name, _run)


def route(logits: Tensor, k: int, bias: Any, unpadded_tokens: Any, padding: Any, out: Any, **rule: Any) -> Any:
    arrays = [to_operand("bias", bias, logits, "float32"), to_operand("unpadded_tokens", unpadded_tokens, logits)]
    operator = torch.ops.cluster_topk.route.default
    if padding is not None:
        operator = torch.ops.cluster_topk.route_padded.default
        arrays.append(to_operand("padding", padding, logits, "bool"))
    scales = {name: rule[name] for name in ("weight_sum", "weight_factor") if rule[name] is not None}

    def routed(**overrides: float) -> Any:
        weights, experts = operator(logits, k, *arrays, **{**rule, **overrides})
        return experts, weights

    if len(scales) != 1 or not is_dynamic(*scales.values()):
        return write_routing(out, *routed())
    # Each value of a scale that varies between calls would be compiled anew.
    ((name, scale),) = scales.items()
    factor = float_tensor(name, scale, logits)
    return write_routing(out, *route_then_scale(lambda one: routed(**{name: one}), name, factor, rule["activation"]))
