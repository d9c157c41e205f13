"""Checks that the ranks agree before a collective whose size follows from a tensor's shape.

Without `shape`, `DTensor.from_local` infers the shape from each rank's own shard. With unequal shards the ranks then
send messages of different sizes, and gloo aborts the process. So on the CPU they first compare a few numbers, in a
collective of a fixed size. A GPU does without this check, because reading its result would synchronise every call.
"""

from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor
from torch.distributed.tensor import DTensor, Replicate, Shard

from .. import private
from ..framework import TORCH

_assert = private.ASSERT.get()
PASS_SHAPE = "If the shards are unequal, pass the full tensor's shape and stride to DTensor.from_local"
_SHAPES_DIFFER = f"this call needs the shape of a DTensor, but the ranks disagree about that shape. {PASS_SHAPE}"


def stacked_messages(message: Tensor, mesh: Any, axes: Sequence[int]) -> Tensor:
    """Returns the messages of all ranks along these mesh axes, stacked along a new first dimension."""
    # The other axes count as replicated, so that no collective runs along them.
    placements = [Shard(0) if axis in axes else Replicate() for axis in range(mesh.ndim)]
    return DTensor.from_local(message[None], mesh, placements, run_check=False).full_tensor()


def int64_tensor(numbers: Sequence[int], device: torch.device) -> Tensor:
    """Unlike `torch.tensor`, this neither copies from the host nor fixes the symbols of a trace."""
    return torch.cat([torch.full((1,), number, dtype=torch.int64, device=device) for number in numbers])


def expect_same_numbers(x: Any, axes: Sequence[int], numbers: Sequence[int]) -> None:
    """Raises on all ranks along these axes of the mesh of `x`, unless they all derived these numbers from its shape."""
    mesh = x.device_mesh
    if x.device.type != "cpu" or all(mesh.size(axis) == 1 for axis in axes) or mesh.get_coordinate() is None:
        return
    own = int64_tensor(numbers, x.device)
    all_agree = (stacked_messages(own, mesh, axes) == own).all()
    if TORCH.is_plain_on_cpu(all_agree) and not all_agree:
        raise ValueError(f"{_SHAPES_DIFFER}. On this rank, the shape is {list(x.shape)}")
    _assert(all_agree, _SHAPES_DIFFER)


def expect_same_shape(x: Any, placements: Sequence[Any]) -> None:
    """Raises on all ranks that would gather `x` into these placements, unless they agree about its shape."""
    axes = [
        axis
        for axis, each in enumerate(x.placements)
        if not (each.is_replicate() or each.is_partial()) and each != placements[axis]
    ]
    expect_same_numbers(x, axes, x.shape)


def gathered(value: Any) -> Any:
    """Returns a `DTensor` as a full plain tensor, and any other value as it is."""
    if not isinstance(value, DTensor):
        return value
    expect_same_shape(value, [Replicate() for _ in value.placements])
    return value.full_tensor()
