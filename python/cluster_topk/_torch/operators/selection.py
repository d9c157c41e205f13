"""The operators `topk` and `select`, and the functions that call them.

`topk` is the older operator and lacks some options. `select` supports all of them.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any

import torch
from torch import Tensor

from ..._arguments.scalars import MAX_K
from ..calls import selection as calls
from ..calls.operands import ROW_LIMIT, TOPK_LIMIT, copy_out, expect_k, expect_pair, is_dynamic, length_along, wrap_dim
from ..derivatives.selected_values import select_with_gradient
from .batching import InDims, batch_first, expand_mask_to_rows, expand_to_rows, loop_over_batch, stack_results
from .checkpoints import select_for_checkpoint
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


_RESULT_FLAGS = [f"bool {name}={name in calls.DEFAULT_RESULTS}" for name in calls.RESULTS]
# With `only_copies`, `topk` returns a copy of `x` and an empty tensor. `checkpoints.py` explains why.
_TOPK_SCHEMA = _schema(calls.TOPK_ARRAYS, [*_optional(calls.TOPK_KEYWORDS), "bool only_copies=False"], result_count=2)
_KEYWORDS = [*_optional(calls.OLDER_SELECT_KEYWORDS), *_RESULT_FLAGS, *_optional(calls.NEWER_SELECT_KEYWORDS)]
_SELECT_SCHEMA = _schema(
    calls.SELECT_ARRAYS, [*_KEYWORDS, "bool as_topk=False", f"SymInt? {calls.OFFSET}=None"], len(calls.RESULTS)
)


def _fake_select(*arguments: Any, **keywords: Any) -> Any:
    x, k, dim, _, _, options, wanted, as_topk = calls.bind_arguments(*arguments, **keywords)
    dim = wrap_dim(x, dim)
    begins = calls.ragged_begins(options)
    if as_topk or not x.dim():
        expect_k(k, length_along(x, dim), TOPK_LIMIT if x.dim() else ROW_LIMIT)
    else:
        expect_k(k, MAX_K)
    if begins is not None:
        row_shape = tuple(begins.shape)
        item_shape = (*row_shape, k)
    elif x.dim():
        row_shape = (*x.shape[:dim], *x.shape[dim + 1 :])
        item_shape = (*x.shape[:dim], k, *x.shape[dim + 1 :])
    else:
        row_shape = item_shape = ()
    index_dtype = options.get("index_dtype", torch.int64)
    result_specs = {
        "values": (item_shape, x.dtype),
        "indices": (item_shape, index_dtype),
        "raw_indices": (item_shape, index_dtype),
        "item_counts": (row_shape, torch.int32),
        "kth_values": (row_shape, x.dtype),
        "better_counts": (row_shape, torch.int32),
        "tie_counts": (row_shape, torch.int32),
    }
    results = []
    for name, is_wanted in zip(calls.RESULTS, wanted, strict=True):
        shape, dtype = result_specs[name]
        results.append(x.new_empty(shape, dtype=dtype) if is_wanted else x.new_empty(0))
    return tuple(results)


def _fake_topk(x: Tensor, *arguments: Any, only_copies: bool = False, **keywords: Any) -> Any:
    return calls.copy_as_results(x) if only_copies else _fake_select(x, *arguments, **keywords, as_topk=True)[:2]


def _vmap_selection(operator: Any, info: Any, in_dims: InDims, *arguments: Any, **keywords: Any) -> Any:
    """Implements `vmap` for both `topk` and `select`."""
    if keywords.get("only_copies"):
        return operator(*arguments, **keywords), (in_dims[0], None)
    batched = batch_first(info.batch_size, in_dims, arguments)
    x, k, dim, largest, sorted, options, wanted, _ = calls.bind_arguments(*batched, **keywords)
    has_unbatchable_option = any(option in options for option in ("mask_rows", "page_rows", "offsets", "begins"))
    if x.dim() <= 1 or has_unbatchable_option:
        return stack_results(loop_over_batch(operator, info.batch_size, batched, keywords)), 0
    dim = wrap_dim(x, dim, batched=1) + 1
    if "index_offsets" in options:
        options["index_offsets"] = expand_to_rows(options["index_offsets"], x, dim)
    if "mask" in options:
        options["mask"] = expand_mask_to_rows(options["mask"], x, dim)
    results = operator(x, k, dim, largest, sorted, **(options | keywords))
    out_dims = tuple(0 if is_wanted else None for is_wanted in wanted[: len(results)])
    return results, out_dims


def _select_with_gradient(no_grad_op: Any, *arguments: Any, **keywords: Any) -> Any:
    return select_with_gradient(partial(select_for_checkpoint, no_grad_op), *arguments, **keywords)


def _topk_with_gradient(no_grad_op: Any, *arguments: Any, **keywords: Any) -> Any:
    # If a page table or a fill index hides the values' positions, only `select` can report them. All other calls use
    # `select` too, because users' selective checkpoint policies name it.
    no_grad_select = partial(below_autograd, torch.ops.cluster_topk.select.default)
    return _select_with_gradient(no_grad_select, *arguments, **keywords, as_topk=True)[:2]


define("select", calls.run_select, _fake_select, _vmap_selection, _select_with_gradient, schema=_SELECT_SCHEMA)
define("topk", calls.run_topk, _fake_topk, _vmap_selection, _topk_with_gradient, schema=_TOPK_SCHEMA)
register_lean("select", calls.run_wanted, calls.wanted_results)
register_lean("topk", calls.run_topk)


def select(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, outputs: Any, options: Any) -> list[Any]:
    parsed = calls.parse_call(x, k, dim, largest, sorted, options)
    return calls.call_select(torch.ops.cluster_topk.select.default, x, *parsed, outputs)


def _needs_select(options: dict[str, Any]) -> bool:
    """Returns whether a call needs the operator `select`, for an option that `topk` lacks or a dynamic fill value."""
    has_other_option = any(name not in calls.TOPK_ARRAYS and name not in calls.TOPK_KEYWORDS for name in options)
    return has_other_option or is_dynamic(options.get("fill_value"))


def topk(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, out: Any, options: Mapping[str, Any]) -> list[Any]:
    k, dim, largest, sorted, parsed = calls.parse_call(x, k, dim, largest, sorted, options)
    if out is not None:
        expect_pair(out, "values and indices")
        parsed.setdefault("index_dtype", calls.output_index_dtype("out[1]", out[1]))
    if _needs_select(parsed):
        operator, as_topk = torch.ops.cluster_topk.select.default, calls.ragged_begins(parsed) is None
        results = calls.call_select(operator, x, k, dim, largest, sorted, parsed, calls.WANTED_BY_TOPK, as_topk)[:2]
    else:
        results = list(torch.ops.cluster_topk.topk.default(x, k, dim, largest, sorted, **parsed))
    if out is not None:
        results = copy_out(results, {"out[0]": out[0], "out[1]": out[1]})
    return results
