"""The operators `topk` and `select`, and the calls that go through them.

`topk` is the older one, and lacks some options. `select` has them all.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

import torch
from torch import Tensor

from .. import _native
from .._direction import remember
from .._frameworks import is_compiling
from .._frameworks.torch import TORCH
from .batching import InDims, batch_first, for_each_row, mask_for_each_row, one_by_one, stacked
from .definition import define
from .gradients import below_autograd, expect_no_gradient, expect_no_tangent, gathered, refusing_gradient
from .operands import (
    array,
    bits,
    computed,
    expect_k,
    flag,
    from_front,
    integer,
    is_array,
    is_pair_of_tensors,
    length_along,
    number,
    varies,
    word,
    written,
)
from .repeating import repeating

# The options that are tensors. They follow the first five parameters of an operator, in this order.
_TOPK_ARRAYS = ("lengths", "ks", "mask", "page_table")
_SELECT_ARRAYS = (*_TOPK_ARRAYS, "starts", "index_offsets", "mask_rows", "page_rows", "offsets", "begins", "ends")

# The other options, which are keywords, with their types in a schema.
_TOPK_KEYWORDS = {
    "page_size": "SymInt",
    "fill_value": "Scalar",
    "fill_index": "SymInt",
    "index_dtype": "ScalarType",
    "nans": "str",
    "determinism": "str",
    "tie_break": "str",
    "order": "str",
}
_OLDER_SELECT_KEYWORDS = {
    **_TOPK_KEYWORDS,
    "max_length": "SymInt",
    "always_first": "SymInt",
    "always_last": "SymInt",
    "skip_negative_infinity": "bool",
}
# Exported programs need newer parameters to follow all older ones, so these stand behind the flags of the results.
_NEWER_SELECT_KEYWORDS = {"next_n": "SymInt", "by_magnitude": "bool"}
_SELECT_KEYWORDS = _OLDER_SELECT_KEYWORDS | _NEWER_SELECT_KEYWORDS
# With only these options, a row that has `k` elements gives `k` items, whose indices are their places.
_WHOLE_ROW_OPTIONS = frozenset(("by_magnitude", "nans", "determinism", "tie_break", "order", "index_dtype"))

# The results of `select`. Its operator has a flag for each, and returns an empty tensor for one that is not wanted.
_RESULTS = ("values", "indices", "raw_indices", "item_counts", "kth_values", "better_counts", "tie_counts")
_DEFAULT_RESULTS = ("values", "indices")


def _optional(keywords: dict[str, str]) -> list[str]:
    return [f"{kind}? {name}=None" for name, kind in keywords.items()]


def _schema(arrays: tuple[str, ...], keywords: list[str], result_count: int) -> str:
    parameters = [
        "Tensor x, SymInt k, SymInt dim=-1, bool largest=True, bool sorted=True",
        *(f"Tensor? {name}=None" for name in arrays),
        "*",
        *keywords,
    ]
    results = ["Tensor"] * result_count
    return f"({', '.join(parameters)}) -> ({', '.join(results)})"


_RESULT_FLAGS = [f"bool {name}={name in _DEFAULT_RESULTS}" for name in _RESULTS]
_TOPK_SCHEMA = _schema(_TOPK_ARRAYS, _optional(_TOPK_KEYWORDS), len(_DEFAULT_RESULTS))
_SELECT_SCHEMA = _schema(
    _SELECT_ARRAYS,
    [*_optional(_OLDER_SELECT_KEYWORDS), *_RESULT_FLAGS, *_optional(_NEWER_SELECT_KEYWORDS), "bool as_topk=False"],
    len(_RESULTS),
)


class _Call(NamedTuple):
    """The arguments of either operator, however torch has passed them."""

    x: Tensor
    k: int
    dim: int
    largest: bool
    sorted: bool
    # Only the options that are not None.
    options: dict[str, Any]
    # A flag for each of `_RESULTS`.
    wanted: tuple[bool, ...]
    # Whether `select` stands in for `topk`, and so refuses a `k` above the length. A check before the operator would be
    # missing from a trace, or fail there for a length that depends on data.
    as_topk: bool

    def for_native_module(self) -> tuple[Tensor, int, int, bool, bool, Any]:
        return self.x, self.k, self.dim, self.largest, self.sorted, self.options


def _call_of(
    x: Tensor, k: int, dim: int = -1, largest: bool = True, sorted: bool = True, *arrays: Any, **keywords: Any
) -> _Call:
    wanted = tuple(keywords.pop(name, name in _DEFAULT_RESULTS) for name in _RESULTS)
    as_topk = keywords.pop("as_topk", False)
    keywords.update(zip(_SELECT_ARRAYS, arrays, strict=False))
    options = {name: value for name, value in keywords.items() if value is not None}
    return _Call(x, k, dim, largest, sorted, options, wanted, as_topk)


def _run_topk(*arguments: Any, **keywords: Any) -> Any:
    call = _call_of(*arguments, **keywords)
    results = _native.topk(TORCH, call.for_native_module(), None)
    remember(results[0], call.largest, nans=call.options.get("nans"))
    return results


def _run_select(*arguments: Any, **keywords: Any) -> Any:
    call = _call_of(*arguments, **keywords)
    if call.as_topk:
        expect_k(call.k, length_along(call.x, call.dim))
    results = _native.select(TORCH, call.for_native_module(), call.wanted)
    remember(results[0], call.largest, call.options.get("by_magnitude"), call.options.get("nans"))
    return tuple(call.x.new_empty(0) if result is None else result for result in results)


def _ragged_begins(options: Mapping[str, Any]) -> Any:
    """Where ragged rows begin, or None if the rows are not ragged."""
    return options["offsets"][:-1] if "offsets" in options else options.get("begins")


def _fake_select(*arguments: Any, **keywords: Any) -> Any:
    x, k, dim, _, _, options, wanted, as_topk = _call_of(*arguments, **keywords)
    dim = from_front(x, dim)
    begins = _ragged_begins(options)
    expect_k(k, length_along(x, dim) if as_topk or not x.dim() else 2**31 - 1)
    if begins is not None:
        row_shape = tuple(begins.shape)
        item_shape = (*row_shape, k)
    elif x.dim():
        row_shape = (*x.shape[:dim], *x.shape[dim + 1 :])
        item_shape = (*x.shape[:dim], k, *x.shape[dim + 1 :])
    else:
        row_shape = item_shape = ()
    index_dtype = options.get("index_dtype", torch.int64)
    forms = {
        "values": (item_shape, x.dtype),
        "indices": (item_shape, index_dtype),
        "raw_indices": (item_shape, index_dtype),
        "item_counts": (row_shape, torch.int32),
        "kth_values": (row_shape, x.dtype),
        "better_counts": (row_shape, torch.int32),
        "tie_counts": (row_shape, torch.int32),
    }
    results = []
    for name, is_wanted in zip(_RESULTS, wanted, strict=True):
        shape, dtype = forms[name]
        results.append(x.new_empty(shape, dtype=dtype) if is_wanted else x.new_empty(0))
    return tuple(results)


def _fake_topk(*arguments: Any, **keywords: Any) -> Any:
    return _fake_select(*arguments, **keywords, as_topk=True)[:2]


def _batched(name: str, info: Any, in_dims: InDims, *arguments: Any, **keywords: Any) -> Any:
    """The rule for `vmap`."""
    operator = getattr(torch.ops.cluster_topk, name).default
    batched = batch_first(info.batch_size, in_dims, arguments)
    x, k, dim, largest, sorted, options, wanted, _ = _call_of(*batched, **keywords)
    has_unbatchable_option = any(option in options for option in ("mask_rows", "page_rows", "offsets", "begins"))
    if x.dim() <= 1 or has_unbatchable_option:
        return stacked(one_by_one(operator, info.batch_size, batched, keywords)), 0
    dim = from_front(x, dim, batched=1) + 1
    if "index_offsets" in options:
        options["index_offsets"] = for_each_row(options["index_offsets"], x, dim)
    if "mask" in options:
        options["mask"] = mask_for_each_row(options["mask"], x, dim)
    results = operator(x, k, dim, largest, sorted, **(options | keywords))
    out_dims = tuple(0 if is_wanted else None for is_wanted in wanted[: len(results)])
    return results, out_dims


def _items_dim(dim: int, options: dict[str, Any]) -> int:
    """The dimension of the results along which the items of a row lie."""
    return dim if _ragged_begins(options) is None else 1


def _is_item(dim: int, found: dict[str, Tensor], options: dict[str, Any]) -> Tensor:
    """Which of the values that were found are items, and not padding."""
    values = found["values"]
    if not values.dim():
        return found["item_counts"] > 0
    along = _items_dim(dim, options)
    shape = [1] * values.dim()
    shape[along] = values.shape[along]
    ranks = torch.arange(shape[along], device=values.device).view(shape)
    return ranks < found["item_counts"].unsqueeze(along)


def _padded_values(x: Tensor, dim: int, found: dict[str, Tensor], options: dict[str, Any]) -> Tensor:
    """The values that were found, with the items among them read anew from `x`."""
    values = found["values"]
    is_item = _is_item(dim, found, options)
    if not x.dim():
        return x.where(is_item, values)
    places = found["raw_indices"].long()
    begins = _ragged_begins(options)
    starts = options.get("starts") if begins is None else begins
    if starts is not None:
        places = places + starts.long().unsqueeze(_items_dim(dim, options))
    places = places.where(is_item, 0)
    items = gathered(x, dim, places) if begins is None else gathered(x, 0, places.flatten()).view(places.shape)
    return items.where(is_item, values)


def _has_whole_rows(x: Tensor, options: Mapping[str, Any]) -> bool:
    return x.dim() > 0 and _WHOLE_ROW_OPTIONS.issuperset(options)


def _select_with_gradient(plain: Any, *arguments: Any, **keywords: Any) -> Any:
    x, k, dim, largest, sorted, options, wanted, as_topk = _call_of(*arguments, **keywords)
    dim = from_front(x, dim)
    sorted, options = repeating(x, k, sorted, options)
    may_be_padded = not (as_topk and _has_whole_rows(x, options))
    flags = dict(zip(_RESULTS, wanted, strict=True))
    if flags["values"]:
        flags["indices"] = True
        if may_be_padded:
            flags |= {"raw_indices": True, "item_counts": True}
    results = plain(x, k, dim, largest, sorted, **options, **flags, as_topk=as_topk)
    found = dict(zip(_RESULTS, results, strict=True))
    if flags["values"]:
        found["values"] = (
            _padded_values(x, dim, found, options) if may_be_padded else gathered(x, dim, found["indices"])
        )
    if flags["kth_values"]:
        found["kth_values"] = refusing_gradient("x", x, found["kth_values"], "kth_values")
    return tuple(found[name] if is_wanted else x.new_empty(0) for name, is_wanted in zip(_RESULTS, wanted, strict=True))


def _topk_with_gradient(plain: Any, *arguments: Any, **keywords: Any) -> Any:
    # Only `select` can tell where the values came from if a page table or a fill index hides that.
    plain_select = partial(below_autograd, torch.ops.cluster_topk.select.default)
    return _select_with_gradient(plain_select, *arguments, **keywords, as_topk=True)[:2]


define(
    "select",
    _run_select,
    schema=_SELECT_SCHEMA,
    fake=_fake_select,
    batched=partial(_batched, "select"),
    differentiable=_select_with_gradient,
)
define(
    "topk",
    _run_topk,
    schema=_TOPK_SCHEMA,
    fake=_fake_topk,
    batched=partial(_batched, "topk"),
    differentiable=_topk_with_gradient,
)


def _keyword(name: str, value: Any, x: Tensor) -> Any:
    """An option other than an array, in the type that the schema has for it."""
    kind = _SELECT_KEYWORDS[name]
    if kind == "Scalar":
        return number(name, value) if x.is_floating_point() else bits(name, value)
    if kind == "ScalarType":
        if not isinstance(value, torch.dtype):
            raise TypeError(f"{name} is of {type(value)}: it must be a dtype of the framework of the arrays")
        return value
    if kind == "str":
        return word(value)
    if kind == "bool":
        return flag(name, value)
    return integer(name, value)


def _index_dtype(name: str, out: Tensor) -> torch.dtype:
    if out.dtype not in (torch.int64, torch.int32, torch.uint32):
        raise TypeError(f"{name} has the dtype {out.dtype}: it must be int64 or int32 or uint32")
    return out.dtype


def _checked_options(x: Tensor, options: Mapping[str, Any]) -> dict[str, Any]:
    """The options that are not None, as an operator takes them."""
    checked = {}
    for name, value in options.items():
        if name not in _SELECT_ARRAYS and name not in _SELECT_KEYWORDS:
            raise TypeError(f"unexpected keyword argument '{name}'")
        if value is None:
            continue
        if name == "index_offsets" and not is_array(value):
            checked[name] = torch.full((), integer(name, value), dtype=torch.int64, device=x.device)
        elif name in _SELECT_ARRAYS:
            checked[name] = array(name, value, x)
        else:
            checked[name] = _keyword(name, value, x)
    return checked


def _checked_arguments(x: Tensor, k: int, dim: int, largest: bool, sorted: bool) -> tuple[int, int, bool, bool]:
    dim = from_front(x, integer("dim", dim))
    return integer("k", k), dim, flag("largest", largest), flag("sorted", sorted)


def select(
    x: Tensor,
    k: int,
    dim: int,
    largest: bool,
    sorted: bool,
    out: dict[str, Any],
    options: Mapping[str, Any],
    as_topk: bool = False,
) -> list[Any]:
    """`out` has True, False or a tensor for each of `_RESULTS`."""
    given = _checked_options(x, options)
    k, dim, largest, sorted = _checked_arguments(x, k, dim, largest, sorted)
    wanted = {name: isinstance(to, Tensor) or flag(name, to) for name, to in out.items()}
    for name in ("indices", "raw_indices"):
        if isinstance(out[name], Tensor):
            given.setdefault("index_dtype", _index_dtype(name, out[name]))
    if wanted["kth_values"]:
        expect_no_gradient("x", x, "kth_values")
    if wanted["values"] or wanted["kth_values"]:
        expect_no_tangent("fill_value", options.get("fill_value"), "the values")

    # A fill value that varies between compiled calls is applied afterwards, where the counts say that it belongs.
    varying_fill = None
    flags = wanted
    if varies(given.get("fill_value")):
        varying_fill = given.pop("fill_value")
        flags = {**wanted, "item_counts": True, "tie_counts": wanted["tie_counts"] or wanted["kth_values"]}
    results = torch.ops.cluster_topk.select.default(x, k, dim, largest, sorted, **given, **flags, as_topk=as_topk)
    found = dict(zip(_RESULTS, results, strict=True))
    if varying_fill is not None:
        fill = computed("fill_value", varying_fill, x, torch.float64).to(x.dtype)
        if wanted["values"]:
            found["values"] = found["values"].where(_is_item(dim, found, given), fill)
        if wanted["kth_values"]:
            found["kth_values"] = found["kth_values"].where(found["tie_counts"] > 0, fill)

    selected = written([found[name] if wanted[name] else None for name in _RESULTS], out)
    remember(selected[0], largest, given.get("by_magnitude"), given.get("nans"))
    return selected


def _needs_select(options: dict[str, Any]) -> bool:
    """Whether the operator `topk` lacks an option."""
    has_other_option = any(name not in _TOPK_ARRAYS and name not in _TOPK_KEYWORDS for name in options)
    return has_other_option or varies(options.get("fill_value"))


def topk(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, out: Any, options: Mapping[str, Any]) -> list[Any]:
    if not is_compiling() and out is None and _has_whole_rows(x, options):
        # The usual call of training. If it needs nothing but a derivative, it takes the operator's differentiable form
        # without the dispatcher, which takes the host several times as long.
        keys = x.detach()
        if not TORCH.needs_operator(keys, None):
            arguments: Any = keys, k, dim, largest, *repeating(x, k, sorted, options)
            _, indices = _native.topk(TORCH, arguments, None)
            values = gathered(x, integer("dim", dim), indices)
            remember(values, largest, options.get("by_magnitude"), options.get("nans"))
            return [values, indices]

    expect_no_tangent("fill_value", options.get("fill_value"), "the values")
    given = _checked_options(x, options)
    k, dim, largest, sorted = _checked_arguments(x, k, dim, largest, sorted)
    if out is not None:
        if not is_pair_of_tensors(out):
            raise TypeError("out must be a tuple of two arrays: values and indices")
        given.setdefault("index_dtype", _index_dtype("out[1]", out[1]))
    if _needs_select(given):
        wanted = {name: name in _DEFAULT_RESULTS for name in _RESULTS}
        results = select(x, k, dim, largest, sorted, wanted, given, as_topk=_ragged_begins(given) is None)[:2]
    else:
        results = list(torch.ops.cluster_topk.topk.default(x, k, dim, largest, sorted, **given))
    if out is not None:
        results = written(results, {"out[0]": out[0], "out[1]": out[1]})
    remember(results[0], largest, given.get("by_magnitude"), given.get("nans"))
    return results
