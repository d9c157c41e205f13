"""This rank's part of each argument of a call."""

from typing import Any

import torch
from torch import Tensor
from torch.distributed.tensor import DTensor

from ..._arguments.parameters import FLOATS
from ..calls.operands import array, is_array
from ..calls.sampling import PARAMETERS
from ..calls.selection import SELECT_ARRAYS
from .outside import AbsentRows
from .rows import Rows
from .split import SplitRows

# With the second option, the first is a table that all rows share.
_ROW_MAPS = {"mask": "mask_rows", "page_table": "page_rows"}


def rows_of(x: Any, dim: int, next_n: int = 1) -> Rows:
    is_in_mesh = x.device_mesh.get_coordinate() is not None
    return Rows(x, dim, next_n) if is_in_mesh else AbsentRows(x, dim, next_n)


def tensor_of(rows: Rows, name: str, value: Any, dtype: str = "int64") -> Any:
    """`array`, which would refuse a `DTensor`."""
    return value if isinstance(value, DTensor) else array(name, value, rows.keys, dtype)


def own_option(rows: Rows, name: str, options: dict[str, Any], next_n: int = 1) -> Any:
    value = options[name]
    is_for_rows = name in SELECT_ARRAYS and isinstance(value, (Tensor, list, tuple))
    is_table = name in _ROW_MAPS and options.get(_ROW_MAPS[name]) is not None
    if name == "mask" and is_for_rows and isinstance(rows, SplitRows):
        return rows.mask_of_shard(tensor_of(rows, name, value))
    if not rows.are_divided or not is_for_rows or is_table:
        return rows.whole(value)
    given = tensor_of(rows, name, value)
    if name == "mask" and given.dtype == torch.bool:
        return rows.own_booleans(given, rows.of_items)
    if (name == "mask" and given.dim() == 1) or (name == "index_offsets" and given.dim() == 0):
        return rows.whole(given)
    return rows.own(name, given, next_n if name in ("lengths", "ends") else 1)


def own_parameter(rows: Rows, name: str, arguments: dict[str, Any]) -> Any:
    """`own_option` for an argument of sampling."""
    value = arguments[name]
    if name not in (*PARAMETERS, "ids") or not rows.are_divided or not is_array(value):
        return own_option(rows, name, arguments)
    given = tensor_of(rows, name, value, "float32" if name in FLOATS else "int64")
    is_shared = given.dim() < (2 if name == "ids" else 1)
    return rows.whole(given) if is_shared else rows.own(name, given)


def refuse_given_results(outputs: dict[str, Any]) -> None:
    for name, given in outputs.items():
        if isinstance(given, (Tensor, tuple, list)):
            raise TypeError(f"{name} is given, but a call with a DTensor writes to no array: use the result")
