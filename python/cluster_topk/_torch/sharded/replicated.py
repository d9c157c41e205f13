"""Checks the values of the arguments that every rank holds.

The CPU engine rejects a value that is out of range, but it sees only this rank's rows. The other ranks would go on, and
wait for this one in their next collective. So every rank checks such an argument for all rows first. A sharded argument
is left to the local call, because checking it everywhere would take a collective. A GPU clamps the values of its
arrays, and needs no check.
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

# A check of `_functions/ranges.py`. Its last parameter has the values of the arguments that are tensors or floats.
Check = Callable[[Framework, Any, Mapping[str, Any], Descriptions], None]


def check_replicated(check: Check, rows: Rows, arguments: Mapping[str, Any], names: Sequence[str]) -> None:
    """Checks those of the arguments in `names` that are not sharded."""
    if rows.x.device.type != "cpu" or (rows.is_in_mesh and not rows.are_divided):
        return
    given = {name: arguments[name] for name in names if arguments.get(name) is not None}
    if rows.is_in_mesh:
        # The local call checks a float even if it has no rows. Outside the mesh, it runs on meta tensors and does not.
        given = {name: value for name, value in given.items() if not isinstance(value, float)}
    if given:
        known = {name: _described(name, value) for name, value in given.items() if _is_readable(value)}
        check(TORCH, rows.x, arguments, known)


def _is_readable(value: Any) -> bool:
    """Returns whether an argument is a float, or a tensor that this rank can read whole."""
    if isinstance(value, DTensor) and (is_sharded(value) or value.device_mesh.get_coordinate() is None):
        return False
    # The local call rejects any other tensor on every rank.
    is_dense = isinstance(value, Tensor) and value.layout == torch.strided and not value.is_nested
    return isinstance(value, float) or (is_dense and value.device.type == "cpu" and value.dtype != torch.bool)


def _described(name: str, given: Any) -> tuple[list[int], Any]:
    if isinstance(given, float):
        return [], [given]
    numbers = given.detach().to_local() if isinstance(given, DTensor) else given.detach()
    TORCH.expect_readable(name, numbers)
    numbers = _extremes(numbers) if name == "ids" else numbers.reshape(-1)
    return list(given.shape), numbers.tolist() if TORCH.is_plain_on_cpu(numbers) else numbers


def _extremes(ids: Tensor) -> Tensor:
    """Returns the smallest and the largest id, which decide whether all ids are valid."""
    # A row that is broadcast is read only once.
    ids = ids[tuple(slice(1) if stride == 0 else slice(None) for stride in ids.stride())]
    if ids.dtype in (torch.uint16, torch.uint32):
        ids = TORCH.signed_ids(ids)
    # The local call rejects the other dtypes on every rank.
    has_ids = ids.numel() > 0 and "int" in str(ids.dtype) and ids.dtype != torch.uint64
    return torch.stack([ids.min(), ids.max()]).long() if has_ids else ids.new_zeros(2, dtype=torch.int64)
