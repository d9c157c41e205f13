"""The operators `topk` and `select`, and the calls that go through them.

`topk` is the older one, and lacks some options. `select` has them all.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import torch
from torch import Tensor

from .. import _native
from .._direction import RECORDS, remember
from .._frameworks.torch import TORCH
from .batching import InDims, batch_first, for_each_row, mask_for_each_row, one_by_one, stacked
from .definition import define
from .gradients import below_autograd, expect_no_gradient, expect_no_tangent, refusing_gradient
from .items import read_anew
from .lean import register_lean, with_placeholders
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
# With only these options, a row that has `k` elements gives `k` items.
WHOLE_ROW_OPTIONS = frozenset(("by_magnitude", "nans", "determinism", "tie_break", "order", "index_dtype"))
# With any of these, an index may differ from the place of its item in `x`, or that of padding from -1.
_SHIFTING_OPTIONS = frozenset(("starts", "offsets", "begins", "index_offsets", "page_table", "fill_index"))

# The results of `select`. Its operator has a flag for each, and returns an empty tensor for one that is not wanted.
_RESULTS = ("values", "indices", "raw_indices", "item_counts", "kth_values", "better_counts", "tie_counts")
_DEFAULT_RESULTS = ("values", "indices")
WANTED_BY_TOPK = tuple(name in _DEFAULT_RESULTS for name in _RESULTS)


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


def _call_of(
    x: Tensor, k: int, dim: int = -1, largest: bool = True, sorted: bool = True, *arrays: Any, **keywords: Any
) -> _Call:
    wanted = tuple(keywords.pop(name, name in _DEFAULT_RESULTS) for name in _RESULTS)
    as_topk = keywords.pop("as_topk", False)
    keywords.update(zip(_SELECT_ARRAYS, arrays, strict=False))
    options = {name: value for name, value in keywords.items() if value is not None}
    return _Call(x, k, dim, largest, sorted, options, wanted, as_topk)


def _wanted(keywords: Mapping[str, Any]) -> tuple[bool, ...]:
    return tuple(keywords.get(name, name in _DEFAULT_RESULTS) for name in _RESULTS)


# Compiled code runs these two in every call, so they do without `_call_of`. The native module ignores a None.
def _run_topk(
    x: Tensor, k: int, dim: int = -1, largest: bool = True, sorted: bool = True, *arrays: Any, **options: Any
) -> Any:
    if arrays:
        options.update(zip(_TOPK_ARRAYS, arrays, strict=False))
    arguments: Any = x, k, dim, largest, sorted, options
    results = _native.topk(TORCH, arguments, None)
    if not largest or RECORDS or "nans" in options:
        remember(results[0], largest, nans=options.get("nans"))
    return results


def _run_wanted(
    x: Tensor,
    k: int,
    dim: int = -1,
    largest: bool = True,
    sorted: bool = True,
    *arrays: Any,
    values: bool = True,
    indices: bool = True,
    raw_indices: bool = False,
    item_counts: bool = False,
    kth_values: bool = False,
    better_counts: bool = False,
    tie_counts: bool = False,
    as_topk: bool = False,
    **options: Any,
) -> list[Tensor]:
    """Those results of `select` that are wanted."""
    if arrays:
        options.update(zip(_SELECT_ARRAYS, arrays, strict=False))
    if as_topk:
        expect_k(k, length_along(x, dim))
    arguments: Any = x, k, dim, largest, sorted, options
    wanted = values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts
    results = _native.select(TORCH, arguments, wanted)
    if not largest or RECORDS or "by_magnitude" in options or "nans" in options:
        remember(results[0], largest, options.get("by_magnitude"), options.get("nans"))
    return [result for result in results if result is not None]


def _run_select(x: Tensor, *arguments: Any, **keywords: Any) -> Any:
    return with_placeholders(x, _run_wanted(x, *arguments, **keywords), _wanted(keywords))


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


def indices_are_places(options: Mapping[str, Any]) -> bool:
    """Whether the indices alone tell where the values lie in an `x` that has dimensions, and which are padding."""
    return _SHIFTING_OPTIONS.isdisjoint(options) and options.get("index_dtype") is not torch.uint32


def _values_by_counts(x: Tensor, dim: int, found: dict[str, Tensor], options: dict[str, Any]) -> Tensor:
    """The values that were found, with the items among them read anew from `x`, by the raw indices and the counts."""
    values = found["values"]
    is_item = _is_item(dim, found, options)
    if not x.dim():
        return x.where(is_item, values)
    places = found["raw_indices"].long()
    begins = _ragged_begins(options)
    starts = options.get("starts") if begins is None else begins
    if starts is not None:
        places = places + starts.long().unsqueeze(_items_dim(dim, options))
    places = places.where(is_item, -1)
    if begins is None:
        return read_anew(x, dim, places, values)
    return read_anew(x, 0, places.flatten(), values.flatten()).view(places.shape)


def _select_with_gradient(plain: Any, *arguments: Any, **keywords: Any) -> Any:
    x, k, dim, largest, sorted, options, wanted, as_topk = _call_of(*arguments, **keywords)
    dim = from_front(x, dim)
    sorted, options = repeating(x, k, sorted, options)
    needs_counts = not x.dim() or not indices_are_places(options)
    flags = dict(zip(_RESULTS, wanted, strict=True))
    if flags["values"]:
        flags["indices"] = True
        if needs_counts:
            flags |= {"raw_indices": True, "item_counts": True}
    results = plain(x, k, dim, largest, sorted, **options, **flags, as_topk=as_topk)
    found = dict(zip(_RESULTS, results, strict=True))
    if flags["values"] and needs_counts:
        found["values"] = _values_by_counts(x, dim, found, options)
    elif flags["values"]:
        has_whole_rows = as_topk and WHOLE_ROW_OPTIONS.issuperset(options)
        places = found["indices"].to(torch.int64, copy=True)
        found["values"] = read_anew(x, dim, places, None if has_whole_rows else found["values"])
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
register_lean("select", _run_wanted, _wanted)
register_lean("topk", _run_topk)

# What the operator `select` does for an `x` with a gradient, without torch's dispatcher.
select_with_gradient = partial(_select_with_gradient, _run_select)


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
    outputs: Sequence[Any],
    options: Mapping[str, Any],
    as_topk: bool = False,
    operator: Callable[..., Any] = torch.ops.cluster_topk.select.default,
) -> list[Any]:
    """`outputs` has True, False or a tensor for each of `_RESULTS`."""
    out = dict(zip(_RESULTS, outputs, strict=True))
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
    results = operator(x, k, dim, largest, sorted, **given, **flags, as_topk=as_topk)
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
    expect_no_tangent("fill_value", options.get("fill_value"), "the values")
    given = _checked_options(x, options)
    k, dim, largest, sorted = _checked_arguments(x, k, dim, largest, sorted)
    if out is not None:
        if not is_pair_of_tensors(out):
            raise TypeError("out must be a tuple of two arrays: values and indices")
        given.setdefault("index_dtype", _index_dtype("out[1]", out[1]))
    if _needs_select(given):
        results = select(x, k, dim, largest, sorted, WANTED_BY_TOPK, given, as_topk=_ragged_begins(given) is None)[:2]
    else:
        results = list(torch.ops.cluster_topk.topk.default(x, k, dim, largest, sorted, **given))
    if out is not None:
        results = written(results, {"out[0]": out[0], "out[1]": out[1]})
    remember(results[0], largest, given.get("by_magnitude"), given.get("nans"))
    return results
