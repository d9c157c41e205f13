"""Checks the values of replicated arguments on every rank.

The CPU engine rejects a value that is out of range, but it sees only this rank's rows. The other ranks would continue,
and hang in their next collective. So every rank first checks a replicated argument for all rows. A sharded argument is
left to the local call, because checking it everywhere would take a collective. GPU kernels clamp the values in their
arrays, so they need no check.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import torch
from torch import Tensor
from torch.distributed.tensor import DTensor

from ..._arguments.lists import Descriptions
from ..._frameworks import Framework
from ..framework import TORCH
from .rows import Rows, is_sharded

# A function of `_functions/ranges.py`. Its last parameter has the shapes and values of the tensor and float arguments.
Check = Callable[[Framework, Any, Mapping[str, Any], Descriptions], None]


def check_replicated(check: Check, rows: Rows, arguments: Mapping[str, Any], names: Sequence[str]) -> None:
    """Runs `check` on the arguments in `names` that are not sharded."""
    if rows.x.device.type != "cpu" or (rows.is_in_mesh and not rows.is_batch_sharded):
        return
    to_check = {name: arguments[name] for name in names if arguments.get(name) is not None}
    if rows.is_in_mesh:
        # The local call checks a float even if it has no rows. Outside the mesh, it runs on meta tensors and does not.
        to_check = {name: value for name, value in to_check.items() if not isinstance(value, float)}
    if to_check:
        descriptions = {name: _shape_and_values(name, value) for name, value in to_check.items() if _is_readable(value)}
        check(TORCH, rows.x, arguments, descriptions)


def _is_readable(value: Any) -> bool:
    """Returns whether an argument is a float, or a tensor that this rank can read in full."""
    if isinstance(value, DTensor) and (is_sharded(value) or value.device_mesh.get_coordinate() is None):
        return False
    # The local call rejects any other tensor on every rank.
    is_dense = isinstance(value, Tensor) and value.layout == torch.strided and not value.is_nested
    return isinstance(value, float) or (is_dense and value.device.type == "cpu" and value.dtype != torch.bool)


def _shape_and_values(name: str, argument: Any) -> tuple[list[int], Any]:
    """Returns an argument's shape and the values to check: a list if they can be read now, and otherwise a tensor."""
    if isinstance(argument, float):
        return [], [argument]
    values = argument.detach().to_local() if isinstance(argument, DTensor) else argument.detach()
    TORCH.expect_readable(name, values)
    values = _min_and_max(values) if name == "ids" else values.reshape(-1)
    return list(argument.shape), values.tolist() if TORCH.is_plain_on_cpu(values) else values


def _min_and_max(ids: Tensor) -> Tensor:
    """Returns the smallest and the largest id, which decide whether all ids are valid."""
    # Read a broadcast dimension only once.
    ids = ids[tuple(slice(1) if stride == 0 else slice(None) for stride in ids.stride())]
    if ids.dtype in (torch.uint16, torch.uint32):
        ids = TORCH.signed_ids(ids)
    # The local call rejects the other dtypes on every rank.
    has_ids = ids.numel() > 0 and "int" in str(ids.dtype) and ids.dtype != torch.uint64
    return torch.stack([ids.min(), ids.max()]).long() if has_ids else ids.new_zeros(2, dtype=torch.int64)
