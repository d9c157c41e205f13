"""The per-row numbers of all ranks, for the library's check.

The CPU engine refuses a number outside its range, but sees only this rank's rows. The other ranks would go on, and wait
for this one in their next collective. So every rank checks all rows first. A GPU clamps such numbers, and needs none of
this.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import torch
from torch import Tensor
from torch.distributed.tensor import DTensor, Replicate, Shard

from ..._arguments.lists import Described
from ..framework import TORCH
from .rows import Rows

# The check of a call. It gets the arguments, and what is known of their tensors.
Check = Callable[[Mapping[str, Any], Described], None]


def check_all_rows(check: Check, rows: Rows, arguments: Mapping[str, Any], names: Sequence[str]) -> None:
    """`names` are the arguments whose numbers have a range."""
    if not rows.are_divided or rows.x.device.type != "cpu":
        return
    given = [name for name in names if isinstance(arguments.get(name), (Tensor, list, tuple))]
    if given:
        known = [name for name in given if _has_numbers(arguments[name])]
        check(arguments, {name: _described(name, arguments[name]) for name in known})


def _has_numbers(value: Any) -> bool:
    """The local call refuses any other tensor on every rank."""
    if isinstance(value, DTensor) and value.device_mesh.get_coordinate() is None:
        return False
    is_dense = isinstance(value, Tensor) and value.layout == torch.strided and not value.is_nested
    return is_dense and value.device.type == "cpu" and value.dtype != torch.bool


def _described(name: str, given: Any) -> tuple[list[int], Any]:
    numbers = given.detach()
    if name == "ids":
        numbers = _extremes(numbers)
    elif isinstance(numbers, DTensor):
        numbers = numbers.full_tensor()
    TORCH.expect_readable(name, numbers)
    numbers = numbers.reshape(-1)
    return list(given.shape), numbers.tolist() if TORCH.is_plain_on_cpu(numbers) else numbers


def _extremes(ids: Any) -> Tensor:
    """The least and the greatest id of each rank, which decide whether all ids are valid."""
    own = ids.to_local() if isinstance(ids, DTensor) else ids
    TORCH.expect_readable("ids", own)
    # A row that is broadcast is read only once.
    own = own[tuple(slice(1) if stride == 0 else slice(None) for stride in own.stride())]
    if own.dtype in (torch.uint16, torch.uint32):
        own = TORCH.signed_ids(own)
    # The local call refuses the other dtypes on every rank.
    has_ids = own.numel() > 0 and "int" in str(own.dtype) and own.dtype != torch.uint64
    extremes = torch.stack([own.min(), own.max()]).long() if has_ids else own.new_zeros(2, dtype=torch.int64)
    if not isinstance(ids, DTensor):
        return extremes
    placements = [Replicate() if each.is_replicate() else Shard(0) for each in ids.placements]
    return DTensor.from_local(extremes, ids.device_mesh, placements, run_check=False).full_tensor()
