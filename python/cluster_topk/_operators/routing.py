"""The operators `route` and `route_padded`, and the calls that go through them."""

from functools import partial
from typing import Any

import torch
from torch import Tensor

from .. import _native
from .._eager.derivatives import expect_no_tangent
from .._eager.operands import (
    array,
    computed,
    fake_items,
    flag,
    integer,
    is_pair_of_tensors,
    number,
    varies,
    word,
    written,
)
from .._eager.weights import computed_anew
from .._frameworks.torch import TORCH
from .batching import InDims, batch_first, one_by_one, stacked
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
    arguments = {
        "k": k,
        "bias": bias,
        "unpadded_tokens": unpadded_tokens,
        "padding": None,
        "activation": activation,
        "groups": groups,
        "best_groups": best_groups,
        "group_score": group_score,
        "weight_sum": weight_sum,
        "weight_factor": weight_factor,
        "select_by_logits": select_by_logits,
        "out": None,
    }
    return _run_route(logits, arguments)


def _route_padded(
    logits: Tensor, k: int, bias: Any, unpadded_tokens: Any, padding: Tensor | None, **rule: Any
) -> tuple[Tensor, Tensor]:
    arguments = {"k": k, "bias": bias, "unpadded_tokens": unpadded_tokens, "padding": padding, "out": None}
    return _run_route(logits, arguments | rule)


def _run_route(logits: Tensor, arguments: dict[str, Any]) -> tuple[Tensor, Tensor]:
    experts, weights = _native.route(TORCH, logits, arguments)
    # The operators return the weights first: `opcheck` can check a gradient only if the first result is of floats.
    return weights, experts


def _fake_route(logits: Tensor, k: int, *arrays: Any, **rule: Any) -> tuple[Tensor, Tensor]:
    experts, weights = fake_items(logits, k)
    return weights, experts


def _route_with_gradient(plain: Any, logits: Tensor, *arguments: Any, **rule: Any) -> tuple[Tensor, Tensor]:
    weights, experts = plain(logits, *arguments, **rule)
    return computed_anew(logits, experts, weights, rule), experts


def _batched(name: str, info: Any, in_dims: InDims, *arguments: Any, **rule: Any) -> Any:
    operator = getattr(torch.ops.cluster_topk, name).default
    batched = batch_first(info.batch_size, in_dims, arguments)
    logits, k = batched[:2]
    # All tokens of a call share the bias and the number of unpadded tokens. torch leaves out trailing arguments that
    # have their default, so these are read by slices, which may be empty.
    bias_and_count = arguments[2:4]
    padding = batched[4:]
    is_bias_batched = any(batch_dim is not None for batch_dim in in_dims[2:3])
    has_unpadded_tokens = any(count is not None for count in arguments[3:4])
    if logits.dim() < 2 or is_bias_batched or has_unpadded_tokens:
        return stacked(one_by_one(operator, info.batch_size, batched, rule)), 0
    return operator(logits, k, *bias_and_count, *padding, **rule), 0


# A further tensor in `route` would move the parameters that exported programs have.
_PADDED = (
    "(Tensor logits, SymInt k, Tensor? bias, Tensor? unpadded_tokens, Tensor padding, *, str activation, "
    "SymInt groups, SymInt best_groups, str group_score, float? weight_sum, float? weight_factor, "
    "bool select_by_logits) -> (Tensor, Tensor)"
)
for _name, _run, _schema in (("route", _route, None), ("route_padded", _route_padded, _PADDED)):
    define(
        _name,
        _run,
        schema=_schema,
        fake=_fake_route,
        batched=partial(_batched, _name),
        differentiable=_route_with_gradient,
    )
    register_lean(_name, _run)


def route(logits: Tensor, out: Any, **arguments: Any) -> Any:
    if out is None:
        return _routed(logits, **arguments)
    if not is_pair_of_tensors(out):
        raise TypeError("out must be a tuple of two arrays: experts and weights")
    experts, weights = _routed(logits, **arguments)
    if out[0].dtype == torch.uint32:
        experts = experts.view(torch.uint32)
    elif out[0].dtype == torch.int64:
        experts = experts.long()
    return written([experts, weights], {"out[0]": out[0], "out[1]": out[1]})


def _routed(
    logits: Tensor, k: int, bias: Any, unpadded_tokens: Any, padding: Any, groups: int, best_groups: int, **rule: Any
) -> Any:
    arrays = [array("bias", bias, logits, "float32"), array("unpadded_tokens", unpadded_tokens, logits)]
    operator = torch.ops.cluster_topk.route.default
    if padding is not None:
        operator = torch.ops.cluster_topk.route_padded.default
        arrays.append(array("padding", padding, logits, "bool"))
    rule["select_by_logits"] = flag("select_by_logits", rule["select_by_logits"])
    rule["activation"] = word(rule["activation"])
    rule["group_score"] = word(rule["group_score"])
    rule["groups"] = integer("groups", groups)
    rule["best_groups"] = integer("best_groups", best_groups)
    k = integer("k", k)
    for name in ("weight_sum", "weight_factor"):
        expect_no_tangent(name, rule[name], "the weights")
    scales = {name: number(name, rule[name]) for name in ("weight_sum", "weight_factor") if rule[name] is not None}

    def routed(**scales: Any) -> Any:
        weights, experts = operator(logits, k, *arrays, **{**rule, **scales})
        return experts, weights

    if len(scales) != 1 or not varies(*scales.values()):
        return routed(**scales)
    # A scale that varies between compiled calls is applied afterwards. It is the last factor of a weight, so this
    # gives the same bits.
    ((name, scale),) = scales.items()
    experts, weights = routed(**{name: 1.0})
    is_scaled = experts >= 0
    if name == "weight_sum" and rule["activation"] == "identity":
        # Scores of the sum 0 are not scaled, not even to 0. So a call with the scale 0 shows which tokens have them.
        _, zeroed_weights = routed(weight_sum=0.0)
        is_scaled = is_scaled & (zeroed_weights == 0).all(-1, keepdim=True)
    return experts, (weights * computed(name, scale, logits)).where(is_scaled, weights)
