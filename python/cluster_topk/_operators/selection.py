"""The operators `topk` and `select`, and the calls that go through them.

`topk` is the older one, and lacks some options. `select` has them all.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any

import torch
from torch import Tensor

from .._direction import remember
from .._eager.derivatives import expect_no_tangent
from .._eager.operands import MOST_K, expect_k, from_front, is_pair_of_tensors, length_along, varies, written
from .._eager.selected_values import select_with_gradient
from .._eager.selection import (
    DEFAULT_RESULTS,
    NEWER_SELECT_KEYWORDS,
    OLDER_SELECT_KEYWORDS,
    RESULTS,
    SELECT_ARRAYS,
    TOPK_ARRAYS,
    TOPK_KEYWORDS,
    WANTED_BY_TOPK,
    call_of,
    checked_arguments,
    checked_options,
    copy_as_results,
    index_dtype_of,
    ragged_begins,
    run_select,
    run_topk,
    run_wanted,
    select_by,
    wanted_of,
)
from .batching import InDims, batch_first, for_each_row, mask_for_each_row, one_by_one, stacked
from .checkpoints import saved_by_either_operator
from .definition import define
from .gradients import below_autograd
from .lean import register_lean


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


_RESULT_FLAGS = [f"bool {name}={name in DEFAULT_RESULTS}" for name in RESULTS]
# With `only_copies` the results are a copy of `x` and an empty tensor. `checkpoints.py` says what that is for.
_TOPK_SCHEMA = _schema(TOPK_ARRAYS, [*_optional(TOPK_KEYWORDS), "bool only_copies=False"], len(DEFAULT_RESULTS))
_SELECT_SCHEMA = _schema(
    SELECT_ARRAYS,
    [*_optional(OLDER_SELECT_KEYWORDS), *_RESULT_FLAGS, *_optional(NEWER_SELECT_KEYWORDS), "bool as_topk=False"],
    len(RESULTS),
)


def _fake_select(*arguments: Any, **keywords: Any) -> Any:
    x, k, dim, _, _, options, wanted, as_topk = call_of(*arguments, **keywords)
    dim = from_front(x, dim)
    begins = ragged_begins(options)
    expect_k(k, length_along(x, dim) if as_topk or not x.dim() else MOST_K)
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
    for name, is_wanted in zip(RESULTS, wanted, strict=True):
        shape, dtype = forms[name]
        results.append(x.new_empty(shape, dtype=dtype) if is_wanted else x.new_empty(0))
    return tuple(results)


def _fake_topk(x: Tensor, *arguments: Any, only_copies: bool = False, **keywords: Any) -> Any:
    return copy_as_results(x) if only_copies else _fake_select(x, *arguments, **keywords, as_topk=True)[:2]


def _batched(name: str, info: Any, in_dims: InDims, *arguments: Any, **keywords: Any) -> Any:
    """The rule for `vmap`."""
    operator = getattr(torch.ops.cluster_topk, name).default
    if keywords.get("only_copies"):
        return operator(*arguments, **keywords), (in_dims[0], None)
    batched = batch_first(info.batch_size, in_dims, arguments)
    x, k, dim, largest, sorted, options, wanted, _ = call_of(*batched, **keywords)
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


def _select_with_gradient(plain: Any, *arguments: Any, **keywords: Any) -> Any:
    return select_with_gradient(partial(saved_by_either_operator, plain), *arguments, **keywords)


def _topk_with_gradient(plain: Any, *arguments: Any, **keywords: Any) -> Any:
    # Only `select` can tell where the values came from if a page table or a fill index hides that. It serves the other
    # calls, too, since the policies of users' selective checkpoints name it.
    plain_select = partial(below_autograd, torch.ops.cluster_topk.select.default)
    return _select_with_gradient(plain_select, *arguments, **keywords, as_topk=True)[:2]


define(
    "select",
    run_select,
    schema=_SELECT_SCHEMA,
    fake=_fake_select,
    batched=partial(_batched, "select"),
    differentiable=_select_with_gradient,
)
define(
    "topk",
    run_topk,
    schema=_TOPK_SCHEMA,
    fake=_fake_topk,
    batched=partial(_batched, "topk"),
    differentiable=_topk_with_gradient,
)
register_lean("select", run_wanted, wanted_of)
register_lean("topk", run_topk)


def select(*arguments: Any, **keywords: Any) -> list[Any]:
    """`select_by` with the operator."""
    return select_by(torch.ops.cluster_topk.select.default, *arguments, **keywords)


def _needs_select(options: dict[str, Any]) -> bool:
    """Whether the operator `topk` lacks an option."""
    has_other_option = any(name not in TOPK_ARRAYS and name not in TOPK_KEYWORDS for name in options)
    return has_other_option or varies(options.get("fill_value"))


def topk(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, out: Any, options: Mapping[str, Any]) -> list[Any]:
    expect_no_tangent("fill_value", options.get("fill_value"), "the values")
    given = checked_options(x, options)
    k, dim, largest, sorted = checked_arguments(x, k, dim, largest, sorted)
    if out is not None:
        if not is_pair_of_tensors(out):
            raise TypeError("out must be a tuple of two arrays: values and indices")
        given.setdefault("index_dtype", index_dtype_of("out[1]", out[1]))
    if _needs_select(given):
        results = select(x, k, dim, largest, sorted, WANTED_BY_TOPK, given, as_topk=ragged_begins(given) is None)[:2]
    else:
        results = list(torch.ops.cluster_topk.topk.default(x, k, dim, largest, sorted, **given))
    if out is not None:
        results = written(results, {"out[0]": out[0], "out[1]": out[1]})
    remember(results[0], largest, given.get("by_magnitude"), given.get("nans"))
    return results
