"""The operators `sample`, `filter_logits`, `route` and `merge`, and the calls that go through them."""

from collections.abc import Callable
from functools import partial
from typing import Any, List  # noqa: UP035

import torch
from torch import Tensor
from torch.nn.functional import softplus

from .. import _native
from .._direction import remember
from .._frameworks.torch import TORCH
from .batching import InDims, batch_first, for_each_row, mask_for_each_row, one_by_one, register_rule, stacked
from .gradients import refusing_gradient, register_gradient
from .operands import (
    array,
    bits,
    computed,
    expect_k,
    expect_no_gradient,
    flag,
    integer,
    is_array,
    is_pair_of_tensors,
    needs_transform,
    number,
    varies,
    word,
    written,
)

# The parameters of sampling. An operator takes each either as a number or as an array.
_INTEGERS = ("seed", "position")
# With the largest value of each.
_FLOATS = {"temperature": 3e38, "min_p": 1.0, "top_p": 1.0}


def _sample(
    logits: Tensor,
    k: int | None,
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
    log_probabilities: str | None = None,
) -> List[Tensor]:  # noqa: UP006  Older versions of torch make no schema of a `list`.
    arguments = {
        "k": k,
        "ks": ks,
        "mask": mask,
        "seed": _array_or(seed_array, seed),
        "position": _array_or(position_array, position),
        "temperature": _array_or(temperature_array, temperature),
        "min_p": _array_or(min_p_array, min_p),
        "top_p": _array_or(top_p_array, top_p),
        "survivors": survivors,
        "log_probabilities": log_probabilities,
    }
    return _native.sample(TORCH, logits, arguments)


def _filter_logits(
    logits: Tensor,
    k: int | None,
    ks: Tensor | None = None,
    temperature_array: Tensor | None = None,
    min_p_array: Tensor | None = None,
    top_p_array: Tensor | None = None,
    mask: Tensor | None = None,
    *,
    temperature: float = 1.0,
    min_p: float = 0.0,
    top_p: float = 1.0,
    keep_ties: bool = False,
) -> Tensor:
    arguments = {
        "k": k,
        "ks": ks,
        "mask": mask,
        "temperature": _array_or(temperature_array, temperature),
        "min_p": _array_or(min_p_array, min_p),
        "top_p": _array_or(top_p_array, top_p),
        "keep_ties": keep_ties,
        "out": None,
    }
    return _native.filter_logits(TORCH, logits, arguments)


def _array_or(numbers: Tensor | None, single_number: float) -> Any:
    return single_number if numbers is None else numbers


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
    return _route_padded(
        logits,
        k,
        bias,
        unpadded_tokens,
        padding=None,
        activation=activation,
        groups=groups,
        best_groups=best_groups,
        group_score=group_score,
        weight_sum=weight_sum,
        weight_factor=weight_factor,
        select_by_logits=select_by_logits,
    )


def _route_padded(
    logits: Tensor, k: int, bias: Any, unpadded_tokens: Any, padding: Tensor | None, **rule: Any
) -> tuple[Tensor, Tensor]:
    arguments = {"k": k, "bias": bias, "unpadded_tokens": unpadded_tokens, "padding": padding, "out": None}
    experts, weights = _native.route(TORCH, logits, arguments | rule)
    # The operators return the weights first: `opcheck` can check a gradient only if the first result is of floats.
    return weights, experts


def _merge(
    values: Tensor,
    ids: Tensor,
    k: int,
    id_offsets: Tensor | None = None,
    *,
    largest: bool = True,
    nans: str = "largest",
    by_magnitude: bool = False,
) -> tuple[Tensor, Tensor]:
    arguments = {
        "ids": ids,
        "k": k,
        "id_offsets": id_offsets,
        "largest": largest,
        "nans": nans,
        "by_magnitude": by_magnitude,
    }
    best, their_ids = _native.merge(TORCH, values, arguments)
    remember(best, largest, by_magnitude)
    return best, their_ids


def _fake_items(logits: Tensor, k: int | None) -> tuple[Tensor, Tensor]:
    """Checks `k`, and returns empty tensors for `k` tokens or experts of each row, and for their weights."""
    if not logits.dim():
        raise ValueError("logits has no dimensions: it must have at least one")
    k = logits.shape[-1] if k is None else k
    expect_k(k, logits.shape[-1])
    shape = (*logits.shape[:-1], k)
    return logits.new_empty(shape, dtype=torch.int32), logits.new_empty(shape, dtype=torch.float32)


def _fake_sample(logits: Tensor, k: int | None, *arrays: Any, survivors: bool = False, **options: Any) -> list[Tensor]:
    items = _fake_items(logits, k)
    rows = logits.shape[:-1]
    results = [logits.new_empty(rows, dtype=torch.int32)]
    if options.get("log_probabilities") is not None:
        results.append(logits.new_empty(rows, dtype=torch.float32))
    if survivors:
        results.extend(items)
    return results


def _fake_filter(logits: Tensor, k: int | None, *arrays: Any, **options: Any) -> Tensor:
    _fake_items(logits, k)
    return logits.new_empty(logits.shape)


def _fake_route(logits: Tensor, k: int, *arrays: Any, **rule: Any) -> tuple[Tensor, Tensor]:
    experts, weights = _fake_items(logits, k)
    return weights, experts


def _fake_merge(values: Tensor, ids: Tensor, k: int, *offsets: Any, **options: Any) -> tuple[Tensor, Tensor]:
    if values.dim() < 2:
        raise ValueError("values must have the shape (parts, *rows, length)")
    expect_k(k, 2**31 - 1)
    shape = (*values.shape[1:-1], k)
    return values.new_empty(shape), values.new_empty(shape, dtype=torch.int64)


def _save_route(ctx: Any, inputs: tuple[Any, ...], keyword_only_inputs: dict[str, Any], output: Any) -> None:
    ctx.rule = keyword_only_inputs
    ctx.other_inputs = len(inputs) - 1
    ctx.save_for_backward(inputs[0], *output)


def _route_backward(ctx: Any, weights_gradient: Tensor, experts_gradient: Tensor | None) -> tuple[Tensor | None, ...]:
    logits, weights, experts = ctx.saved_tensors
    activation = ctx.rule["activation"]
    weight_sum = ctx.rule["weight_sum"]
    weight_factor = ctx.rule["weight_factor"]
    is_expert = experts >= 0
    places = experts.long().clamp(min=0)
    selected = logits.gather(-1, places).float()
    weights_gradient = weights_gradient.where(is_expert, 0)

    # The gradient of the logarithms of the scores needs no division by their sum, which may be tiny.
    logs_gradient = weights_gradient * weights
    logs_gradient_sum = logs_gradient.sum(-1, keepdim=True)
    if weight_sum:
        logs_gradient = logs_gradient - weights / weight_sum * logs_gradient_sum

    # `gradient` is for all logits, and `selected_gradient` is added at the selected ones.
    gradient = weights.new_zeros(logits.shape)
    if activation == "identity" and weight_sum is None:
        selected_gradient = weights_gradient * (1.0 if weight_factor is None else weight_factor)
    elif activation == "identity":
        # Scores of the sum 0 are not scaled.
        total = selected.sum(-1, keepdim=True)
        if_scaled = (weights_gradient * weight_sum - logs_gradient_sum) / total
        selected_gradient = if_scaled.where(total != 0, weights_gradient)
    elif activation == "sigmoid":
        selected_gradient = logs_gradient * (-selected).sigmoid().nan_to_num(0)
    elif activation == "sqrt_softplus":
        # The quotient has reached 1 long before its terms underflow.
        selected = selected.clamp(min=-20)
        selected_gradient = logs_gradient * (selected.sigmoid() / softplus(selected) / 2).nan_to_num(0, 0)
    elif weight_sum:
        # A softmax that is renormalised: its own denominator cancels.
        selected_gradient = logs_gradient
    elif ctx.rule["select_by_logits"]:
        # A softmax over the selected logits.
        selected_gradient = logs_gradient - selected.softmax(-1).nan_to_num(0) * logs_gradient_sum
    else:
        # A softmax over all logits.
        selected_gradient = logs_gradient
        gradient = -logits.float().softmax(-1).nan_to_num(0) * logs_gradient_sum

    # The logits of padding may be anything.
    gradient = gradient.scatter_add(-1, places, selected_gradient.where(is_expert, 0))
    return gradient.to(logits.dtype), *[None] * ctx.other_inputs


def _sample_with_gradient(plain: Any, logits: Tensor, *arguments: Any, **options: Any) -> list[Tensor]:
    return [
        refusing_gradient("logits", logits, result, "the probabilities") if result.is_floating_point() else result
        for result in plain(logits.detach(), *arguments, **options)
    ]


def _merge_with_gradient(plain: Any, values: Tensor, *arguments: Any, **options: Any) -> tuple[Tensor, Tensor]:
    best, ids = plain(values.detach(), *arguments, **options)
    return refusing_gradient("values", values, best, "merged values"), ids


def _filter_with_gradient(plain: Any, logits: Tensor, *arguments: Any, **options: Any) -> Tensor:
    kept = plain(logits.detach(), *arguments, **options)
    return logits.where(kept > -torch.inf, kept).contiguous()


def _batched_logits(name: str, info: Any, in_dims: InDims, *arguments: Any, **options: Any) -> Any:
    """The rule for `vmap` of `sample` and `filter_logits`."""
    operator = getattr(torch.ops.cluster_topk, name).default
    batched = batch_first(info.batch_size, in_dims, arguments)
    logits = batched[0]
    if logits.dim() < 2:
        return stacked(one_by_one(operator, info.batch_size, batched, options)), 0
    for place, parameter in enumerate(operator._schema.arguments[: len(batched)]):
        if parameter.name == "mask":
            batched[place] = mask_for_each_row(batched[place], logits, logits.dim() - 1)
        elif parameter.name.endswith("_array"):
            batched[place] = for_each_row(batched[place], logits, logits.dim() - 1)
    return operator(*batched, **options), 0


def _batched_routes(name: str, info: Any, in_dims: InDims, *arguments: Any, **rule: Any) -> Any:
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


def _batched_merge(info: Any, in_dims: InDims, *arguments: Any, **options: Any) -> Any:
    operator = torch.ops.cluster_topk.merge.default
    batched = batch_first(info.batch_size, in_dims, arguments)
    values, ids, k = batched[:3]
    # All rows of a call share the offsets.
    id_offsets = arguments[3:]
    are_offsets_batched = any(batch_dim is not None for batch_dim in in_dims[3:])
    if values.dim() < 3 or ids.dim() < 3 or are_offsets_batched:
        return stacked(one_by_one(operator, info.batch_size, batched, options)), 0
    # The parts stay the first dimension, and the batch becomes one of the rows.
    return operator(values.movedim(0, 1), ids.movedim(0, 1), k, *id_offsets, **options), 0


torch.library.custom_op("cluster_topk::sample", _sample, mutates_args=()).register_fake(_fake_sample)
torch.library.custom_op("cluster_topk::merge", _merge, mutates_args=()).register_fake(_fake_merge)
torch.library.custom_op("cluster_topk::filter_logits", _filter_logits, mutates_args=()).register_fake(_fake_filter)
# A further tensor in `route` would move the parameters that exported programs have.
_PADDED = (
    "(Tensor logits, SymInt k, Tensor? bias, Tensor? unpadded_tokens, Tensor padding, *, str activation, "
    "SymInt groups, SymInt best_groups, str group_score, float? weight_sum, float? weight_factor, "
    "bool select_by_logits) -> (Tensor, Tensor)"
)
for _routing in (
    torch.library.custom_op("cluster_topk::route", _route, mutates_args=()),
    torch.library.custom_op("cluster_topk::route_padded", _route_padded, mutates_args=(), schema=_PADDED),
):
    _routing.register_fake(_fake_route)
    _routing.register_autograd(_route_backward, setup_context=_save_route)
register_gradient("sample", _sample_with_gradient)
register_gradient("merge", _merge_with_gradient)
register_gradient("filter_logits", _filter_with_gradient)
register_rule("sample", partial(_batched_logits, "sample"))
register_rule("filter_logits", partial(_batched_logits, "filter_logits"))
register_rule("route", partial(_batched_routes, "route"))
register_rule("route_padded", partial(_batched_routes, "route_padded"))
register_rule("merge", _batched_merge)


def _with_sign(value: Any) -> Any:
    """The int64 with the same bits, since an operator takes no unsigned integers."""
    return value - 2**64 if type(value) is int and value >= 2**63 else value


def _parameters(logits: Tensor, given: dict[str, Any]) -> tuple[list[Any], dict[str, Any]]:
    """Sorts the parameters of sampling: a list with the array or None of each, and the numbers of the others."""
    arrays = []
    numbers = {}
    for name in (*_INTEGERS, *_FLOATS):
        if name not in given:
            continue
        value = given[name]
        if is_array(value):
            arrays.append(array(name, value, logits, "float32" if name in _FLOATS else "int64"))
        elif type(value) not in (int, float) and hasattr(value, "__dlpack__"):
            raise TypeError(f"{name} is of {type(value)}: it must be of {Tensor}")
        # A number out of range stays a number, so that it is refused: a GPU does not check a tensor.
        elif name in _FLOATS and varies(value) and 0 <= value <= _FLOATS[name]:
            arrays.append(computed(name, value, logits))
        else:
            arrays.append(None)
            numbers[name] = number(name, value) if name in _FLOATS else _with_sign(bits(name, value))
    return arrays, numbers


def sample(
    logits: Tensor, k: int | None, ks: Any, mask: Any, survivors: bool, log_probabilities: str | None, **parameters: Any
) -> Any:
    ks = array("ks", ks, logits)
    mask = array("mask", mask, logits)
    arrays, numbers = _parameters(logits, parameters)
    survivors = flag("survivors", survivors)
    if log_probabilities is not None:
        log_probabilities = word(log_probabilities)
    if survivors or log_probabilities:
        expect_no_gradient("logits", logits, "the probabilities")
    else:
        logits = logits.detach()
    if k is not None:
        k = integer("k", k)
    operator = torch.ops.cluster_topk.sample.default
    return operator(logits, k, ks, mask, *arrays, survivors=survivors, log_probabilities=log_probabilities, **numbers)


def filter_logits(
    logits: Tensor, k: int | None, ks: Any, mask: Any, keep_ties: bool, out: Any, **parameters: Any
) -> Any:
    arrays, numbers = _parameters(logits, parameters)
    mask = array("mask", mask, logits)
    if k is not None:
        k = integer("k", k)
    ks = array("ks", ks, logits)
    keep_ties = flag("keep_ties", keep_ties)
    kept = torch.ops.cluster_topk.filter_logits.default(logits, k, ks, *arrays, mask, keep_ties=keep_ties, **numbers)
    if out is not None and not isinstance(out, Tensor):
        raise TypeError(f"out is of {type(out)}: it must be of {Tensor}")
    return written([kept], {"out": out})[0]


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
    if needs_transform(logits):
        raise TypeError("the weights have no gradient in forward mode or in torch.func: pass logits.detach()")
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


def merge(values: Tensor, ids: Any, k: int, id_offsets: Any, largest: bool, nans: str, by_magnitude: bool) -> Any:
    if ids is None:
        raise TypeError(f"ids is of {type(ids)}: it must be of {Tensor}")
    expect_no_gradient("values", values, "merged values")
    return torch.ops.cluster_topk.merge.default(
        values,
        array("ids", ids, values),
        integer("k", k),
        array("id_offsets", id_offsets, values),
        largest=flag("largest", largest),
        by_magnitude=flag("by_magnitude", by_magnitude),
        nans=word(nans),
    )


def _accumulator_cannot_be_traced(accumulator: Any, x: Any, ids: Any, mask: Any) -> Any:
    """With `fullgraph=True` the compiler's error has the name of this function."""
    return accumulator.add(x, ids=ids, mask=mask)


add_outside_the_graph = torch.compiler.disable(_accumulator_cannot_be_traced)
JOBS: dict[str, Callable[..., Any]] = {"sample": sample, "filter_logits": filter_logits, "route": route, "merge": merge}
