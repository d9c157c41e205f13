"""The operators `sample`, `route` and `merge`, and the calls that go through them."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from . import _native
from ._operands import array, expect_k, flag, integer, is_array, needs_transform, without_gradient
from ._torch import TORCH

_INTEGERS, _FLOATS = ("seed", "position"), ("temperature", "min_p", "top_p")


def _sample(
    logits: Tensor,
    k: int,
    ks: Tensor | None = None,
    mask: Tensor | None = None,
    seed_array: Tensor | None = None,
    position_array: Tensor | None = None,
    temperature_array: Tensor | None = None,
    min_p_array: Tensor | None = None,
    top_p_array: Tensor | None = None,
    *,
    seed: int = 0,
    position: int = 0,
    temperature: float = 1.0,
    min_p: float = 0.0,
    top_p: float = 1.0,
    survivors: bool = False,
) -> list[Tensor]:
    given = dict(locals())
    for name in (*_INTEGERS, *_FLOATS):
        if (each := given[f"{name}_array"]) is not None:
            given[name] = each
    return _native.sample(TORCH, logits, given)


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
) -> tuple[Tensor, Tensor]:
    experts, weights = _native.route(TORCH, logits, locals())
    # `opcheck` can check a gradient only if the first result is of floats.
    return weights, experts


def _merge(
    values: Tensor,
    ids: Tensor,
    k: int,
    id_offsets: Tensor | None = None,
    *,
    largest: bool = True,
    nans: str = "largest",
) -> tuple[Tensor, Tensor]:
    best, their_ids = _native.merge(TORCH, values, locals())
    return best, their_ids


def _items(logits: Tensor, k: int) -> tuple[Tensor, Tensor]:
    """`k` numbers of tokens or experts for each row, and as many weights."""
    if not logits.dim():
        raise ValueError("logits has no dimensions: it must have at least one")
    expect_k(k, logits.shape[-1])
    shape = (*logits.shape[:-1], k)
    return logits.new_empty(shape, dtype=torch.int32), logits.new_empty(shape, dtype=torch.float32)


def _fake_sample(logits: Tensor, k: int, *arrays: Any, survivors: bool = False, **numbers: Any) -> list[Tensor]:
    items = _items(logits, k)
    return [logits.new_empty(logits.shape[:-1], dtype=torch.int32), *(items if survivors else ())]


def _fake_merge(values: Tensor, ids: Tensor, k: int, *offsets: Any, **options: Any) -> tuple[Tensor, Tensor]:
    if values.dim() < 2:
        raise ValueError("values must have the shape (parts, *rows, length)")
    expect_k(k, 2**31 - 1)
    shape = (*values.shape[1:-1], k)
    return values.new_empty(shape), values.new_empty(shape, dtype=torch.int64)


def _remember_route(ctx: Any, inputs: tuple[Any, ...], keyword_only_inputs: dict[str, Any], output: Any) -> None:
    ctx.activation, ctx.weight_sum = keyword_only_inputs["activation"], keyword_only_inputs["weight_sum"]
    ctx.save_for_backward(inputs[0], *output)


def _route_backward(ctx: Any, of_weights: Tensor, of_experts: Tensor | None) -> tuple[Tensor | None, ...]:
    """By way of the logarithms of the scores. A place of padding has the weight 0, and so adds nothing."""
    logits, weights, experts = ctx.saved_tensors
    of_logs = of_weights.where(experts >= 0, 0) * weights
    if ctx.weight_sum:
        of_logs = of_logs - weights / ctx.weight_sum * of_logs.sum(-1, keepdim=True)
    gradient = weights.new_zeros(logits.shape).scatter_add(-1, experts.long().clamp(min=0), of_logs)
    # The logits of padding may be anything.
    if ctx.activation == "sigmoid":
        gradient = gradient * (-logits.float()).sigmoid().nan_to_num(0)
    elif not ctx.weight_sum:
        gradient = gradient - logits.float().softmax(-1).nan_to_num(0) * of_logs.sum(-1, keepdim=True)
    return gradient.to(logits.dtype), None, None, None


torch.library.custom_op("cluster_topk::sample", _sample, mutates_args=()).register_fake(_fake_sample)
torch.library.custom_op("cluster_topk::merge", _merge, mutates_args=()).register_fake(_fake_merge)
_routing = torch.library.custom_op("cluster_topk::route", _route, mutates_args=())
_routing.register_fake(lambda logits, k, *arrays, **rule: _items(logits, k)[::-1])
_routing.register_autograd(_route_backward, setup_context=_remember_route)


def sample(logits: Tensor, k: int, ks: Any, mask: Any, survivors: bool, **parameters: Any) -> Any:
    arrays, numbers = [array("ks", ks, logits), array("mask", mask, logits)], {}
    for name in (*_INTEGERS, *_FLOATS):
        value = parameters[name]
        arrays.append(
            array(name, value, logits, "float32" if name in _FLOATS else "int64") if is_array(value) else None
        )
        if not is_array(value):
            # An operator has no integers without a sign, and only their bits count.
            wraps = name in _INTEGERS and integer(name, value, 2**64) >= 2**63
            numbers[name] = int(value) - 2**64 if wraps else value
    survivors = flag("survivors", survivors)
    logits = without_gradient("logits", logits, "the probabilities") if survivors else logits.detach()
    return torch.ops.cluster_topk.sample.default(logits, integer("k", k), *arrays, survivors=survivors, **numbers)


def route(logits: Tensor, k: int, bias: Any, unpadded_tokens: Any, groups: int, best_groups: int, **rule: Any) -> Any:
    if needs_transform(logits):
        raise TypeError("the weights have no gradient in forward mode or in torch.func: pass logits.detach()")
    arrays = array("bias", bias, logits, "float32"), array("unpadded_tokens", unpadded_tokens, logits)
    counts = {"groups": integer("groups", groups), "best_groups": integer("best_groups", best_groups)}
    return torch.ops.cluster_topk.route.default(logits, integer("k", k), *arrays, **counts, **rule)[::-1]


def merge(values: Tensor, ids: Any, k: int, id_offsets: Any, largest: bool, nans: str) -> Any:
    values = without_gradient("values", values, "merged values")
    operands = values, array("ids", ids, values), integer("k", k), array("id_offsets", id_offsets, values)
    return torch.ops.cluster_topk.merge.default(*operands, largest=flag("largest", largest), nans=nans)


JOBS: dict[str, Callable[..., Any]] = {"sample": sample, "route": route, "merge": merge}
