"""Checks that the ranks agree on a tensor's shape before a collective whose size depends on that shape.

Without `shape`, `DTensor.from_local` infers the shape from each rank's own shard. With unequal shards the ranks then
send messages of different sizes, and gloo aborts the process. So on the CPU the ranks first compare their sizes in a
fixed-size collective. GPUs skip this check, because reading its result would synchronise every call.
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


def all_gather_stacked(message: Tensor, mesh: Any, axes: Sequence[int]) -> Tensor:
    """Returns the messages of all ranks along these mesh axes, stacked along a new first dimension."""
    # The other axes count as replicated, so that no collective runs along them.
    placements = [Shard(0) if axis in axes else Replicate() for axis in range(mesh.ndim)]
    return DTensor.from_local(message[None], mesh, placements, run_check=False).full_tensor()


def int64_tensor(values: Sequence[int], device: torch.device) -> Tensor:
    """Builds a 1-D tensor. Unlike `torch.tensor`, it does not copy from the host or specialise symbolic sizes."""
    return torch.cat([torch.full((1,), value, dtype=torch.int64, device=device) for value in values])


def expect_same_sizes(x: Any, axes: Sequence[int], sizes: Sequence[int]) -> None:
    """Raises on all ranks along these mesh axes, unless they all derived the same `sizes` from the shape of `x`."""
    mesh = x.device_mesh
    if x.device.type != "cpu" or all(mesh.size(axis) == 1 for axis in axes) or mesh.get_coordinate() is None:
        return
    local_sizes = int64_tensor(sizes, x.device)
    all_agree = (all_gather_stacked(local_sizes, mesh, axes) == local_sizes).all()
    if TORCH.is_plain_on_cpu(all_agree) and not all_agree:
        raise ValueError(f"{_SHAPES_DIFFER}. On this rank, the shape is {list(x.shape)}")
    _assert(all_agree, _SHAPES_DIFFER)


def expect_same_shape(x: Any, placements: Sequence[Any]) -> None:
    """Raises on all ranks that would gather `x` into these placements, unless they agree about its shape."""
    axes = [
        axis
        for axis, placement in enumerate(x.placements)
        if not (placement.is_replicate() or placement.is_partial()) and placement != placements[axis]
    ]
    expect_same_sizes(x, axes, x.shape)


def gather_full(value: Any) -> Any:
    """Returns a `DTensor` as a full plain tensor, and any other value unchanged."""
    if not isinstance(value, DTensor):
        return value
    expect_same_shape(value, [Replicate() for _ in value.placements])
    return value.full_tensor()
