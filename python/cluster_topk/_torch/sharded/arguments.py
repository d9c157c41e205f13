"""Extracts this rank's part of each argument of a call."""

from collections.abc import Callable
from typing import Any, NamedTuple

from torch import Tensor
from torch.distributed.tensor import DTensor

from ..._arguments.rows import expand_group_sizes, to_int64
from ..._arguments.scalars import FLOAT_PARAMETERS, ROW_PARAMETERS, wrong_dtype
from ..calls.operands import is_array, to_operand
from ..calls.selection import SELECT_ARRAYS
from ..framework import TORCH
from .agreement import gather_full
from .outside import AbsentRows
from .replicated import Check
from .rows import Rows, is_sharded
from .split import SplitRows

# If the option on the right is given, the option on the left is a shared table in which each row looks up its entry.
_TABLE_INDEX_OPTIONS = {"mask": "mask_rows", "page_table": "page_rows"}
# With `next_n`, these options have one entry for each *group* of `next_n` adjacent rows.
_PER_GROUP_OPTIONS = ("lengths", "ends")


class LocalCalls(NamedTuple):
    """The functions that a rank calls on plain tensors. They are passed in because this layer may not import them."""

    sample: Callable[[Tensor, dict[str, Any]], Any]
    log_softmax_topk: Callable[[Tensor, dict[str, Any]], Any]
    route: Callable[[Tensor, dict[str, Any]], Any]
    select: Callable[..., Any]
    check_filters: Check


def make_rows(x: Any, dim: int) -> Rows:
    is_in_mesh = x.device_mesh.get_coordinate() is not None
    return Rows(x, dim) if is_in_mesh else AbsentRows(x, dim)


def to_tensor(rows: Rows, name: str, value: Any, dtype: str = "int64") -> Any:
    """Converts an argument as `to_operand` does, but also accepts a `DTensor`."""
    return value if isinstance(value, DTensor) else to_operand(name, value, rows.keys, dtype)


def local_options(rows: Rows, options: dict[str, Any]) -> dict[str, Any]:
    """Returns the options of a selection for this rank's rows."""
    # The local call rejects a `next_n` below 1.
    next_n = 1 if options.get("next_n") is None else max(options["next_n"], 1)
    if next_n > 1 and rows.is_batch_sharded:
        options, next_n = _expand_groups(rows, options, next_n)
    return {name: _local_option(rows, name, options, next_n if name in _PER_GROUP_OPTIONS else 1) for name in options}


def _expand_groups(rows: Rows, options: dict[str, Any], next_n: int) -> tuple[dict[str, Any], int]:
    """Expands per-group lengths or ends to one per row, since a group's `next_n` rows may be on different ranks.

    Returns the new options and the new `next_n`. Sharded lengths or ends stay unchanged, because each rank's shard
    already describes that rank's own groups.
    """
    name = "ends" if options.get("lengths") is None else "lengths"
    if not is_array(options.get(name)):
        return options, next_n
    if rows.shape[-1] % next_n:
        raise rows.shape_error(f"next_n is {next_n}: it must divide the last dimension of the rows, {rows.shape[-1]}")
    if is_sharded(options[name]):
        return options, next_n
    sizes = rows.to_full(to_tensor(rows, name, options[name]))
    rows.expect_shape(name, sizes, group_size=next_n)
    if "int" not in TORCH.dtype_name(sizes.dtype):
        raise wrong_dtype(name, sizes, "an integer dtype")
    sizes = expand_group_sizes(TORCH, to_int64(TORCH, sizes, name, sizes), next_n, rows.shape)
    return {**options, name: sizes, "next_n": None}, 1


def _local_option(rows: Rows, name: str, options: dict[str, Any], group_size: int = 1) -> Any:
    """Returns this rank's part of the option `name`. Each entry of its array covers `group_size` rows."""
    value = options[name]
    if name not in SELECT_ARRAYS or not is_array(value):
        # A tensor here stands in for a scalar, whose value is needed. On a rank outside the mesh, `rows.to_full` would
        # return a meta tensor.
        return gather_full(value)
    is_table = name in _TABLE_INDEX_OPTIONS and options.get(_TABLE_INDEX_OPTIONS[name]) is not None
    needs_slicing = rows.is_batch_sharded or (name == "mask" and isinstance(rows, SplitRows))
    if is_table or not needs_slicing:
        return rows.to_full(value)
    array = to_tensor(rows, name, value)
    if name == "mask":
        return rows.local_mask(array, options.get("max_length"))
    if name == "index_offsets" and array.dim() == 0:
        return rows.to_full(array)
    return rows.local_entries(name, array, array.shape[-1:] if name == "page_table" else (), group_size)


def local_parameters(rows: Rows, arguments: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments of `sample` or `log_softmax_topk` for this rank's rows."""
    return {name: _local_parameter(rows, name, arguments) for name in arguments}


def _local_parameter(rows: Rows, name: str, arguments: dict[str, Any]) -> Any:
    """Returns this rank's part of a sampling argument, which unlike most options may be one entry for all rows."""
    value = arguments[name]
    if name not in (*ROW_PARAMETERS, "ids") or not is_array(value):
        return _local_option(rows, name, arguments)
    if not rows.is_batch_sharded:
        return rows.to_full(value)
    array = to_tensor(rows, name, value, "float32" if name in FLOAT_PARAMETERS else "int64")
    entry_shape = [rows.x.shape[-1]] if name == "ids" else []
    is_shared_by_all_rows = array.dim() <= len(entry_shape)
    return rows.to_full(array) if is_shared_by_all_rows else rows.local_entries(name, array, entry_shape)


def expect_no_outputs(outputs: dict[str, Any]) -> None:
    for name, output in outputs.items():
        if isinstance(output, (Tensor, tuple, list)):
            raise TypeError(f"{name} is given, but a call with a DTensor writes to no array: use the result")
