"""Defines the arguments and results of the operators `topk` and `select`, and passes them to the native module."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

import torch
from torch import Tensor

from ... import _native
from ..._arguments.scalars import SELECTION_PARSERS, bits, flag, integer, number, parse_for_operator, wrong_type
from ..framework import TORCH
from .derivative_errors import expect_no_gradient
from .operands import (
    ROW_LIMIT,
    TOPK_LIMIT,
    copy_out,
    expect_k,
    float_tensor,
    is_array,
    is_dynamic,
    length_along,
    to_operand,
    with_placeholders,
    wrap_dim,
)

# The tensor options, in the order in which they follow `x, k, dim, largest, sorted` in an operator's schema.
TOPK_ARRAYS = ("lengths", "ks", "mask", "page_table")
SELECT_ARRAYS = (*TOPK_ARRAYS, "starts", "index_offsets", "mask_rows", "page_rows", "offsets", "begins", "ends")

# The keyword-only options, with their schema types.
TOPK_KEYWORDS = {
    "page_size": "SymInt",
    "fill_value": "Scalar",
    "fill_index": "SymInt",
    "index_dtype": "ScalarType",
    "nans": "str",
    "determinism": "str",
    "tie_break": "str",
    "order": "str",
}
OLDER_SELECT_KEYWORDS = {
    **TOPK_KEYWORDS,
    "max_length": "SymInt",
    "always_first": "SymInt",
    "always_last": "SymInt",
    "skip_negative_infinity": "bool",
}
# These follow the result flags, because exported programs need new parameters to come after all existing ones.
NEWER_SELECT_KEYWORDS = {"next_n": "SymInt", "by_magnitude": "bool"}
_SELECT_KEYWORDS = OLDER_SELECT_KEYWORDS | NEWER_SELECT_KEYWORDS
# The schema's last keyword, which carries a scalar `index_offsets`. It is not converted to a tensor, because the native
# module can check the range of the indices only for a scalar offset.
OFFSET = "index_offset"

# The results of `select`. The operator has a flag for each, and returns an empty tensor if the flag is False.
RESULTS = ("values", "indices", "raw_indices", "item_counts", "kth_values", "better_counts", "tie_counts")
DEFAULT_RESULTS = ("values", "indices")
WANTED_BY_TOPK = tuple(name in DEFAULT_RESULTS for name in RESULTS)


class Call(NamedTuple):
    """The arguments of the operator `topk` or `select`, whether torch passed them by position or by keyword."""

    x: Tensor
    k: int
    dim: int
    largest: bool
    sorted: bool
    # Only the options that are not None.
    options: dict[str, Any]
    # A flag for each of `RESULTS`.
    wanted: tuple[bool, ...]
    # Whether `select` runs on behalf of `topk`, and must reject a `k` above the row length. The operator makes this
    # check itself: an earlier check would be missing from a trace, or fail there for a data-dependent length.
    as_topk: bool


def bind_arguments(
    x: Tensor, k: int, dim: int = -1, largest: bool = True, sorted: bool = True, *arrays: Any, **keywords: Any
) -> Call:
    wanted = tuple(keywords.pop(name, name in DEFAULT_RESULTS) for name in RESULTS)
    as_topk = keywords.pop("as_topk", False)
    keywords.update(zip(SELECT_ARRAYS, arrays, strict=False))
    options = {name: value for name, value in keywords.items() if value is not None}
    return Call(x, k, dim, largest, sorted, options, wanted, as_topk)


def wanted_results(keywords: Mapping[str, Any]) -> tuple[bool, ...]:
    return tuple(keywords.get(name, name in DEFAULT_RESULTS) for name in RESULTS)


def copy_as_results(x: Tensor) -> tuple[Tensor, Tensor]:
    """Returns the results of the operator `topk` with `only_copies`. `operators/checkpoints.py` explains its use."""
    return x.clone(memory_format=torch.contiguous_format), x.new_empty(0, dtype=torch.int64)


# Compiled code runs `run_topk` or `run_wanted` in every call, so they skip `bind_arguments` to save time. The native
# module ignores options that are None.
def run_topk(
    x: Tensor,
    k: int,
    dim: int = -1,
    largest: bool = True,
    sorted: bool = True,
    *arrays: Any,
    only_copies: bool = False,
    **options: Any,
) -> Any:
    if only_copies:
        return copy_as_results(x)
    if arrays:
        options.update(zip(TOPK_ARRAYS, arrays, strict=False))
    arguments: Any = x, k, dim, largest, sorted, options
    return _native.topk(TORCH, arguments, None)


def run_wanted(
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
    index_offset: int | None = None,
    **options: Any,
) -> list[Tensor]:
    """Runs the native `select`, and returns only the requested results, in the order of `RESULTS`."""
    if arrays:
        options.update(zip(SELECT_ARRAYS, arrays, strict=False))
    if index_offset is not None:
        options["index_offsets"] = index_offset
    if as_topk:
        expect_k(k, length_along(x, dim), TOPK_LIMIT if x.dim() else ROW_LIMIT)
    arguments: Any = x, k, dim, largest, sorted, options
    wanted = values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts
    results = _native.select(TORCH, arguments, wanted)
    return [result for result in results if result is not None]


def run_select(x: Tensor, *arguments: Any, **keywords: Any) -> Any:
    """Implements the operator `select`, which returns an empty tensor for each result that is not requested."""
    return with_placeholders(x, run_wanted(x, *arguments, **keywords), wanted_results(keywords))


def ragged_begins(options: Mapping[str, Any]) -> Any:
    """Returns the position at which each ragged row begins, or None if the rows are not ragged."""
    return options["offsets"][:-1] if "offsets" in options else options.get("begins")


def items_dim(dim: int, options: dict[str, Any]) -> int:
    """Returns the dimension of the results that holds each row's items. Ragged rows have results `(rows, k)`."""
    return dim if ragged_begins(options) is None else 1


def is_item(dim: int, results: dict[str, Tensor], options: dict[str, Any]) -> Tensor:
    """Returns a mask that is True where `results["values"]` holds a selected item, and False for padding."""
    values = results["values"]
    if not values.dim():
        return results["item_counts"] > 0
    item_dim = items_dim(dim, options)
    shape = [1] * values.dim()
    shape[item_dim] = values.shape[item_dim]
    slots = torch.arange(shape[item_dim], device=values.device).view(shape)
    return slots < results["item_counts"].unsqueeze(item_dim)


def output_index_dtype(name: str, out: Tensor) -> torch.dtype:
    if out.dtype not in (torch.int64, torch.int32, torch.uint32):
        raise TypeError(f"{name} has the dtype {out.dtype}: it must be int64, int32 or uint32")
    return out.dtype


def _parse_option(name: str, value: Any, x: Tensor) -> Any:
    """Converts the options that `SELECTION_PARSERS` does not cover, and returns all others unchanged."""
    if name in SELECT_ARRAYS and (name != "index_offsets" or is_array(value)):
        return to_operand(name, value, x)
    if name == "fill_value":
        return number(name, value) if x.is_floating_point() else bits(name, value)
    if name == "index_dtype" and not isinstance(value, torch.dtype):
        raise wrong_type(name, value, "a dtype of the framework of the arrays")
    return integer(name, value) if name in ("fill_index", "index_offsets") else value


def parse_call(
    x: Tensor, k: int, dim: int, largest: bool, sorted: bool, options: Mapping[str, Any]
) -> tuple[int, int, bool, bool, dict[str, Any]]:
    """Converts the arguments after `x` to the types that the operators take, and drops the options that are None."""
    parsed: dict[str, Any] = {"dim": dim, "k": k, "largest": largest, "sorted": sorted}
    for name, value in options.items():
        if name not in SELECT_ARRAYS and name not in _SELECT_KEYWORDS:
            raise TypeError(f"unexpected keyword argument '{name}'")
        if value is not None:
            parsed[name] = _parse_option(name, value, x)
    parsed = parse_for_operator(SELECTION_PARSERS, parsed)
    return parsed.pop("k"), wrap_dim(x, parsed.pop("dim")), parsed.pop("largest"), parsed.pop("sorted"), parsed


def call_select(
    operator: Callable[..., Any],
    x: Tensor,
    k: int,
    dim: int,
    largest: bool,
    sorted: bool,
    options: dict[str, Any],
    outputs: Sequence[Any],
    as_topk: bool = False,
) -> list[Any]:
    """Calls `operator`, which is the operator `select` or has its signature, with arguments from `parse_call`.

    `outputs` has True, False or a tensor for each of `RESULTS`. This function modifies `options`.
    """
    out = dict(zip(RESULTS, outputs, strict=True))
    wanted = {name: isinstance(output, Tensor) or flag(name, output) for name, output in out.items()}
    for name in ("indices", "raw_indices"):
        if isinstance(out[name], Tensor):
            options.setdefault("index_dtype", output_index_dtype(name, out[name]))
    if not is_array(options.get("index_offsets", [])):
        options[OFFSET] = options.pop("index_offsets")
    if wanted["kth_values"]:
        expect_no_gradient("x", x, "kth_values")

    # A symbolic `fill_value` would cause recompilations as an operator argument. Instead, request the counts, and use
    # them to fill the padding afterwards.
    varying_fill = None
    flags = wanted
    if is_dynamic(options.get("fill_value")):
        varying_fill = options.pop("fill_value")
        flags = {**wanted, "item_counts": True, "tie_counts": wanted["tie_counts"] or wanted["kth_values"]}
    tensors = operator(x, k, dim, largest, sorted, **options, **flags, as_topk=as_topk)
    results = dict(zip(RESULTS, tensors, strict=True))
    if varying_fill is not None:
        fill = float_tensor("fill_value", varying_fill, x, torch.float64).to(x.dtype)
        if wanted["values"]:
            results["values"] = results["values"].where(is_item(dim, results, options), fill)
        if wanted["kth_values"]:
            results["kth_values"] = results["kth_values"].where(results["tie_counts"] > 0, fill)

    return copy_out([results[name] if wanted[name] else None for name in RESULTS], out)
