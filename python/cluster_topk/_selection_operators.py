"""The operators `topk` and `select`, and the calls that go through them.

`topk` has a gradient, but not every option. `select` has them all, and its values get their gradient from a `gather`.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any

import torch
from torch import Tensor

from . import _native
from ._batching import InDims, for_each_row, in_front, mask_for_each_row, one_by_one, register_rule, stacked
from ._direction import remember
from ._frameworks import is_compiling
from ._gradients import refusing_gradient, register_gradient
from ._operands import (
    array,
    bits,
    computed,
    expect_k,
    expect_no_gradient,
    flag,
    from_front,
    integer,
    is_array,
    may_need_gradient,
    needs_backward,
    needs_transform,
    number,
    varies,
    word,
    written,
)
from ._torch import TORCH

_FIRST = ("x", "k", "dim", "largest", "sorted")
# The options that are tensors, and the types of the others. Each list ends in those that only `select` has.
_ARRAYS = ("lengths", "ks", "mask", "page_table")
_ALL_ARRAYS = (*_ARRAYS, "starts", "index_offsets", "mask_rows", "page_rows", "offsets", "begins", "ends")
_OTHERS = {"page_size": "SymInt", "fill_value": "Scalar", "fill_index": "SymInt", "index_dtype": "ScalarType"}
_OTHERS |= dict.fromkeys(("nans", "determinism", "tie_break", "order"), "str")
_ALL_OTHERS = _OTHERS | dict.fromkeys(("max_length", "always_first", "always_last"), "SymInt")
_ALL_OTHERS |= {"skip_negative_infinity": "bool", "next_n": "SymInt", "by_magnitude": "bool"}
# The results of `select`, which are flags of its operator. One that is not wanted is an empty tensor.
_RESULTS = ("values", "indices", "raw_indices", "item_counts", "kth_values", "better_counts", "tie_counts")


def _schema(arrays: tuple[str, ...], others: dict[str, str], flags: tuple[str, ...]) -> str:
    parameters = ["Tensor x, SymInt k, SymInt dim=-1, bool largest=True, bool sorted=True"]
    parameters += [f"Tensor? {name}=None" for name in arrays]
    parameters += ["*", *(f"{kind}? {name}=None" for name, kind in others.items())]
    # Exported programs need newer parameters to follow the older ones.
    newer = [parameters.pop(-2), parameters.pop()] if "next_n" in others else []
    parameters += [*(f"bool {name}={name in _RESULTS[:2]}" for name in flags), *newer]
    return f"({', '.join(parameters)}) -> ({', '.join(['Tensor'] * max(len(flags), 2))})"


def _named(*arguments: Any, **options: Any) -> tuple[list[Any], list[bool], Any]:
    """The first five arguments of an operator, the results that are wanted, and the options that are given."""
    given = {"dim": -1, "largest": True, "sorted": True, "values": True, "indices": True, **options}
    given |= zip((*_FIRST, *_ALL_ARRAYS), arguments, strict=False)
    first, wanted = [given.pop(name) for name in _FIRST], [given.pop(name, False) for name in _RESULTS]
    return first, wanted, {name: value for name, value in given.items() if value is not None}


def _run_topk(*arguments: Any, **options: Any) -> Any:
    (x, k, dim, largest, sorted), _, given = _named(*arguments, **options)
    results = _native.topk(TORCH, (x, k, dim, largest, sorted, given), None)
    remember(results[0], largest)
    return results


def _run_select(*arguments: Any, **options: Any) -> Any:
    (x, k, dim, largest, sorted), wanted, given = _named(*arguments, **options)
    results = _native.select(TORCH, (x, k, dim, largest, sorted, given), tuple(wanted))
    remember(results[0], largest, given.get("by_magnitude"))
    return tuple(x.new_empty(0) if result is None else result for result in results)


def _begins(options: Mapping[str, Any]) -> Any:
    """Those of ragged rows, or None."""
    return options["offsets"][:-1] if "offsets" in options else options.get("begins")


def _fake_select(*arguments: Any, **options: Any) -> Any:
    (x, k, dim, *_), wanted, given = _named(*arguments, **options)
    dim, begins = from_front(x, dim), _begins(given)
    expect_k(k, 2**31 - 1 if x.dim() else 1)
    rows = (*x.shape[:dim], *x.shape[dim + 1 :]) if begins is None else begins.shape
    items = (*x.shape[:dim], k, *x.shape[dim + 1 :])[: x.dim()] if begins is None else (*rows, k)
    index, count = (items, given.get("index_dtype", torch.int64)), (rows, torch.int32)
    forms = (items, x.dtype), index, index, count, (rows, x.dtype), count, count
    return tuple(
        x.new_empty(shape, dtype=dtype) if is_wanted else x.new_empty(0)
        for (shape, dtype), is_wanted in zip(forms, wanted, strict=True)
    )


def _fake_topk(x: Tensor, k: int, dim: int = -1, *arguments: Any, **options: Any) -> Any:
    expect_k(k, (x.shape or [1])[from_front(x, dim)])
    return _fake_select(x, k, dim, *arguments, **options)[:2]


def _batched(name: str, info: Any, in_dims: InDims, *arguments: Any, **options: Any) -> Any:
    """The rule for `vmap`."""
    operator = getattr(torch.ops.cluster_topk, name).default
    batched = in_front(info.batch_size, in_dims, arguments)
    (x, k, dim, largest, sorted), wanted, given = _named(*batched, **options)
    if not x.dim() > 1 or any(option in given for option in ("mask_rows", "page_rows", "offsets", "begins")):
        return stacked(one_by_one(operator, info.batch_size, batched, options)), 0
    dim = from_front(x, dim, batched=1) + 1
    if "index_offsets" in given:
        given["index_offsets"] = for_each_row(given["index_offsets"], x, dim)
    if "mask" in given:
        given["mask"] = mask_for_each_row(given["mask"], x, dim)
    results = operator(x, k, dim, largest, sorted, **given | options)
    return results, tuple(0 if is_wanted else None for is_wanted in wanted[: len(results)])


def _remember(ctx: Any, inputs: tuple[Any, ...], keyword_only_inputs: dict[str, Any], output: Any) -> None:
    x, _, ctx.dim, _, _, *shortening, page_table = inputs
    ctx.shape, fill_index = x.shape, keyword_only_inputs["fill_index"]
    ctx.length = x.shape[ctx.dim] if x.dim() else 1
    may_fill = any(table is not None for table in shortening)
    if page_table is not None or (may_fill and fill_index is not None and 0 <= fill_index < ctx.length):
        raise ValueError(
            "with page_table, or a fill_index within the row, the indices do not tell where the gradient belongs: "
            "call cluster_topk.topk, or pass x.detach()"
        )
    ctx.save_for_backward(output[1])


def _backward(ctx: Any, of_values: Tensor, of_indices: Tensor | None) -> tuple[Tensor | None, ...]:
    indices = ctx.saved_tensors[0].long()
    is_item = (indices >= 0) & (indices < ctx.length)
    gradient = of_values.new_zeros(ctx.shape).scatter_add(
        ctx.dim, indices.where(is_item, 0), of_values.where(is_item, 0)
    )
    return gradient, *[None] * 8


class _Eager(torch.autograd.Function):  # type: ignore[misc]
    """`topk` of whole rows where only a gradient is needed. An operator takes the host several times as long."""

    OPTIONS = frozenset(("by_magnitude", "nans", "determinism", "tie_break", "order"))

    @staticmethod
    def forward(ctx: Any, x: Tensor, arguments: Any) -> Any:
        values, indices = _native.topk(TORCH, arguments, None)
        ctx.shape, ctx.dim = x.shape, integer("dim", arguments[2])
        ctx.save_for_backward(indices)
        ctx.set_materialize_grads(False)
        return values, indices

    @staticmethod
    def backward(ctx: Any, of_values: Any, of_indices: None) -> tuple[Tensor | None, None]:
        if of_values is None:
            return None, None
        return of_values.new_zeros(ctx.shape).scatter_add_(ctx.dim, ctx.saved_tensors[0], of_values), None


def _register(name: str, schema: str, run: Any, fake: Any) -> Any:
    operator = torch.library.custom_op(f"cluster_topk::{name}", run, mutates_args=(), schema=schema)
    operator.register_fake(fake)
    register_rule(name, partial(_batched, name))
    return operator


_register("select", _schema(_ALL_ARRAYS, _ALL_OTHERS, _RESULTS), _run_select, _fake_select)
_register("topk", _schema(_ARRAYS, _OTHERS, ()), _run_topk, _fake_topk).register_autograd(
    _backward, setup_context=_remember
)


def _other(name: str, value: Any, x: Tensor) -> Any:
    """An option that is no array."""
    kind = _ALL_OTHERS[name]
    if kind == "Scalar":
        return number(name, value) if x.is_floating_point() else bits(name, value)
    if kind == "ScalarType" and not isinstance(value, torch.dtype):
        raise TypeError(f"{name} is of {type(value)}: it must be a dtype of the framework of the arrays")
    if kind == "ScalarType":
        return value
    return word(value) if kind == "str" else flag(name, value) if kind == "bool" else integer(name, value)


def _index_dtype(name: str, out: Tensor) -> torch.dtype:
    if out.dtype not in (torch.int64, torch.int32, torch.uint32):
        raise TypeError(f"{name} has the dtype {out.dtype}: it must be int64 or int32 or uint32")
    return out.dtype


def _operands(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, options: Mapping[str, Any]) -> Any:
    given = {}
    for name, value in options.items():
        if name not in _ALL_ARRAYS and name not in _ALL_OTHERS:
            raise TypeError(f"unexpected keyword argument '{name}'")
        if value is None:
            continue
        if name == "index_offsets" and not is_array(value):
            given[name] = torch.full((), integer(name, value), dtype=torch.int64, device=x.device)
        elif name in _ALL_ARRAYS:
            given[name] = array(name, value, x)
        else:
            given[name] = _other(name, value, x)
    dim = from_front(x, integer("dim", dim))
    return (integer("k", k), dim, flag("largest", largest), flag("sorted", sorted)), given


def _is_item(dim: int, found: dict[str, Tensor], options: dict[str, Any]) -> Tensor:
    """Which of the values that were found are no filling."""
    values, along = found["values"], dim if _begins(options) is None else 1
    if not values.dim():
        return found["item_counts"] > 0
    shape = [1] * values.dim()
    shape[along] = values.shape[along]
    return torch.arange(shape[along], device=values.device).view(shape) < found["item_counts"].unsqueeze(along)


def _gathered(x: Tensor, dim: int, found: dict[str, Tensor], options: dict[str, Any]) -> Tensor:
    """The values that were found, as a function of `x`."""
    values, places = found["values"], found["raw_indices"].long()
    begins, is_item = _begins(options), _is_item(dim, found, options)
    if not x.dim() or not x.numel():
        return values + x.sum() if x.dim() else x.where(is_item, values)
    along, starts = (dim, options.get("starts")) if begins is None else (1, begins)
    places = (places if starts is None else places + starts.long().unsqueeze(along)).where(is_item, 0)
    return (x.gather(dim, places) if begins is None else x[places]).where(is_item, values)


def _select_with_gradient(plain: Any, *arguments: Any, **options: Any) -> Any:
    (x, k, dim, largest, sorted), wanted, given = _named(*arguments, **options)
    flags = dict(zip(_RESULTS, wanted, strict=True))
    if flags["values"]:
        flags |= {"indices": True, "raw_indices": True, "item_counts": True}
    found = dict(zip(_RESULTS, plain(x.detach(), k, dim, largest, sorted, **given, **flags), strict=True))
    if flags["values"]:
        found["values"] = _gathered(x, from_front(x, dim), found, given)
    if flags["kth_values"]:
        found["kth_values"] = refusing_gradient("x", x, found["kth_values"], "kth_values")
    results = zip(_RESULTS, wanted, strict=True)
    return tuple(found[name] if is_wanted else x.new_empty(0) for name, is_wanted in results)


register_gradient("select", _select_with_gradient)


def select(
    x: Tensor, k: int, dim: int, largest: bool, sorted: bool, out: dict[str, Any], options: Mapping[str, Any]
) -> list[Any]:
    numbers, given = _operands(x, k, dim, largest, sorted, options)
    wanted = {name: isinstance(to, Tensor) or flag(name, to) for name, to in out.items()}
    for name in ("indices", "raw_indices"):
        if isinstance(out[name], Tensor):
            given.setdefault("index_dtype", _index_dtype(name, out[name]))
    flags = wanted
    fill = given.pop("fill_value") if varies(given.get("fill_value")) else None
    if fill is not None:
        flags = {**flags, "item_counts": True, "tie_counts": wanted["tie_counts"] or wanted["kth_values"]}
    if wanted["kth_values"]:
        expect_no_gradient("x", x, "kth_values")
    found = dict(zip(_RESULTS, torch.ops.cluster_topk.select.default(x, *numbers, **given, **flags), strict=True))
    if fill is not None:
        fill = computed("fill_value", fill, x, torch.float64).to(x.dtype)
        if wanted["values"]:
            found["values"] = found["values"].where(_is_item(numbers[1], found, given), fill)
        if wanted["kth_values"]:
            found["kth_values"] = found["kth_values"].where(found["tie_counts"] > 0, fill)
    results = written([found[name] if wanted[name] else None for name in _RESULTS], out)
    remember(results[0], largest, given.get("by_magnitude"))
    return results


def topk(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, out: Any, options: Mapping[str, Any]) -> list[Any]:
    is_eager = not is_compiling() and out is None and _Eager.OPTIONS.issuperset(options)
    if is_eager and not TORCH.needs_operator(keys := x.detach(), None):
        results = list(_Eager.apply(x, (keys, k, dim, largest, sorted, options)))
        remember(results[0], largest, options.get("by_magnitude"))
        return results
    numbers, given = _operands(x, k, dim, largest, sorted, options)
    if out is not None:
        if not (isinstance(out, tuple) and len(out) == 2 and all(isinstance(to, Tensor) for to in out)):
            raise TypeError("out must be a tuple of two arrays: values and indices")
        given.setdefault("index_dtype", _index_dtype("out[1]", out[1]))
    # Even if `x` needs no gradient: in a later run of a trace it may.
    hides_places = "page_table" in given or "fill_index" in given
    is_transformed = needs_transform(x) or (may_need_gradient(x) and not needs_backward(x))
    is_plain = all(name in _ARRAYS or name in _OTHERS for name in given) and not varies(given.get("fill_value"))
    if hides_places or is_transformed or not is_plain:
        length = x.shape[numbers[1]] if x.dim() else 1
        if _begins(given) is None and numbers[0] > length:
            raise ValueError(f"k is {k}: it must lie within 0..={length}")
        results = select(x, k, dim, largest, sorted, {name: name in _RESULTS[:2] for name in _RESULTS}, given)[:2]
    else:
        results = list(torch.ops.cluster_topk.topk.default(x, *numbers, **given))
    results = results if out is None else written(results, {"out[0]": out[0], "out[1]": out[1]})
    remember(results[0], largest, given.get("by_magnitude"))
    return results
