"""This rank's part of each argument of a call."""

from collections.abc import Callable
from typing import Any, NamedTuple

from torch import Tensor
from torch.distributed.tensor import DTensor

from ..._arguments.rows import expand_group_sizes, to_int64
from ..._arguments.scalars import FLOAT_PARAMETERS, ROW_PARAMETERS, wrong_dtype
from ..calls.operands import is_array, to_operand
from ..calls.selection import SELECT_ARRAYS
from ..framework import TORCH
from .agreement import gathered
from .outside import AbsentRows
from .replicated import Check
from .rows import Rows, is_sharded
from .split import SplitRows

# With the second option, the first is a table that all rows share.
_ROW_MAPS = {"mask": "mask_rows", "page_table": "page_rows"}
# With `next_n`, these options have one entry for each group of rows.
_GROUPED = ("lengths", "ends")


class LocalCalls(NamedTuple):
    """The functions that a rank calls on plain tensors. They are passed in because they belong to a higher layer."""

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


def own_options(rows: Rows, options: dict[str, Any]) -> dict[str, Any]:
    """Returns the options of a selection for this rank's rows."""
    # The local call rejects a `next_n` below 1.
    next_n = 1 if options.get("next_n") is None else max(options["next_n"], 1)
    if next_n > 1 and rows.are_divided:
        options, next_n = _without_divided_groups(rows, options, next_n)
    return {name: _own_option(rows, name, options, next_n if name in _GROUPED else 1) for name in options}


def _without_divided_groups(rows: Rows, options: dict[str, Any], next_n: int) -> tuple[dict[str, Any], int]:
    """Gives each row a length or end of its own, since the rows of a group may be on different ranks.

    Sharded lengths or ends stay as they are, because each rank's shard describes that rank's own groups.
    """
    name = "ends" if options.get("lengths") is None else "lengths"
    if not is_array(options.get(name)):
        return options, next_n
    if rows.shape[-1] % next_n:
        raise rows.shape_error(f"next_n is {next_n}: it must divide the last dimension of the rows, {rows.shape[-1]}")
    if is_sharded(options[name]):
        return options, next_n
    sizes = rows.whole(to_tensor(rows, name, options[name]))
    rows.expect_shape(name, sizes, group_size=next_n)
    if "int" not in TORCH.dtype_name(sizes.dtype):
        raise wrong_dtype(name, sizes, "an integer dtype")
    sizes = expand_group_sizes(TORCH, to_int64(TORCH, sizes, name, sizes), next_n, rows.shape)
    return {**options, name: sizes, "next_n": None}, 1


def _own_option(rows: Rows, name: str, options: dict[str, Any], group_size: int = 1) -> Any:
    value = options[name]
    if name not in SELECT_ARRAYS or not is_array(value):
        # A tensor may stand for its number, so it stays readable even on a rank outside the mesh.
        return gathered(value)
    is_table = name in _ROW_MAPS and options.get(_ROW_MAPS[name]) is not None
    is_cut = rows.are_divided or (name == "mask" and isinstance(rows, SplitRows))
    if is_table or not is_cut:
        return rows.whole(value)
    given = to_tensor(rows, name, value)
    if name == "mask":
        return rows.own_mask(given, options.get("max_length"))
    if name == "index_offsets" and given.dim() == 0:
        return rows.whole(given)
    return rows.own(name, given, given.shape[-1:] if name == "page_table" else (), group_size)


def own_parameters(rows: Rows, arguments: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments of `sample` or `log_softmax_topk` for this rank's rows."""
    return {name: _own_parameter(rows, name, arguments) for name in arguments}


def _own_parameter(rows: Rows, name: str, arguments: dict[str, Any]) -> Any:
    value = arguments[name]
    if name not in (*ROW_PARAMETERS, "ids") or not is_array(value):
        return _own_option(rows, name, arguments)
    if not rows.are_divided:
        return rows.whole(value)
    given = to_tensor(rows, name, value, "float32" if name in FLOAT_PARAMETERS else "int64")
    entry_shape = [rows.x.shape[-1]] if name == "ids" else []
    is_shared = given.dim() <= len(entry_shape)
    return rows.whole(given) if is_shared else rows.own(name, given, entry_shape)


def expect_no_outputs(outputs: dict[str, Any]) -> None:
    for name, given in outputs.items():
        if isinstance(given, (Tensor, tuple, list)):
            raise TypeError(f"{name} is given, but a call with a DTensor writes to no array: use the result")
