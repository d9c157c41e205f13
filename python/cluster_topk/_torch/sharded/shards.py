"""The shards of the dimension that a call selects along, and the one collective by which ranks exchange their parts."""

from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor
from torch.distributed.tensor import DTensor, Replicate, Shard

from .. import private
from ..framework import TORCH
from ..probes import is_compiling, run_by_tracer
from .strided import is_strided

_assert = private.ASSERT.get()
# Each part of a message is padded to a multiple of so many bytes. The receiver can then read it in place, and no part
# has a single element, whose bytes Inductor cannot view.
_ALIGNMENT = 16
_NOT_CHUNKS = "the shards of a DTensor must have the sizes that torch.chunk gives, and the same total on all ranks"


def _axes(x: Any, dim: int) -> list[int]:
    return [axis for axis, each in enumerate(x.placements) if each.is_shard(dim)]


# The compiler of older versions of torch cannot trace it.
@run_by_tracer
def place_on_axis(mesh: Any, axis: int) -> int:
    """The place of this rank's shard in a collective. On a permuted mesh it differs from the rank's coordinate."""
    return int(mesh.get_local_rank(axis))


def chunk_range(length: int, count: int, nth: int) -> tuple[int, int]:
    """The start and the length of one of `count` pieces, as `torch.chunk` cuts them. The last ones may be empty."""
    full = (length + count - 1) // count
    start = min(nth * full, length)
    return start, min(full, length - start)


def shard_lengths(x: Any, dim: int) -> list[int]:
    """In the order of the shards. Each axis of the mesh cuts those of the axes before it."""
    lengths = [x.shape[dim]]
    for axis in _axes(x, dim):
        count = x.device_mesh.size(axis)
        lengths = [chunk_range(length, count, nth)[1] for length in lengths for nth in range(count)]
    return lengths


def has_shards(x: Any, dim: int) -> bool:
    """Whether this rank has one of several contiguous shards of the dimension."""
    is_in_mesh = x.device_mesh.get_coordinate() is not None
    has_several = any(x.device_mesh.size(axis) > 1 for axis in _axes(x, dim))
    return is_in_mesh and has_several and not is_strided(x.placements)


class Shards:
    """The shards of `x` along `dim`. This rank has the `nth`, which has `own_length` columns from `start` on."""

    def __init__(self, x: Any, dim: int, own_length: int) -> None:
        self.mesh, self.dim, self.total, self.own_length = x.device_mesh, dim, x.shape[dim], own_length
        self.lengths = shard_lengths(x, dim)
        self.axes = _axes(x, dim)
        self.nth = 0
        for axis in self.axes:
            self.nth = self.nth * self.mesh.size(axis) + place_on_axis(self.mesh, axis)
        self.start = sum(self.lengths[: self.nth])

    def whole(self, shard: Tensor) -> Tensor:
        """The whole rows."""
        return self.joined(resized(shard, self.dim, self.lengths[0]))[0]

    def joined(self, *parts: Tensor) -> list[Tensor]:
        """Concatenates each part with those of the other shards along `dim`, and carries its gradient.

        A part has the same shape on all ranks. If it is longer than a shard, the surplus is padding and is left out.
        """
        is_chunk = self.own_length == self.lengths[self.nth]
        # The ranks check each other's sizes by this number, so that the check needs no collective of its own.
        total = parts[0].new_full((1,), self.total if is_chunk else -1, dtype=torch.int64)
        totals, *received = self._gathered([total, *[part.detach() for part in parts]])
        self._expect_chunks(totals, is_chunk)
        return [
            _Joined.apply(part, of_all, self) if part.requires_grad else self.concatenated(of_all)
            for part, of_all in zip(parts, received, strict=True)
        ]

    def concatenated(self, of_all: Tensor) -> Tensor:
        """`of_all` has a first dimension for the shards."""
        counts = self.counts(of_all.shape[self.dim + 1])
        return TORCH.concatenated([of_all[nth].narrow(self.dim, 0, each) for nth, each in enumerate(counts)], self.dim)

    def counts(self, width: int) -> list[int]:
        """How many of the `width` columns of its part each shard fills."""
        return [min(width, length) for length in self.lengths]

    def _gathered(self, parts: Sequence[Tensor]) -> list[Tensor]:
        """Each part of all shards, stacked."""
        own = [_bytes(part) for part in parts]
        # The other axes count as replicated, so that no collective runs along them.
        placements = [Shard(0) if axis in self.axes else Replicate() for axis in range(self.mesh.ndim)]
        messages = DTensor.from_local(torch.cat(own)[None], self.mesh, placements, run_check=False).full_tensor()
        return [
            of_all.view(part.dtype)[:, : part.numel()].view(len(self.lengths), *part.shape)
            for of_all, part in zip(messages.split([each.numel() for each in own], 1), parts, strict=True)
        ]

    def _expect_chunks(self, totals: Tensor, is_chunk: bool) -> None:
        """`DTensor.from_local` takes shards of any size, but every offset here assumes those of `torch.chunk`."""
        are_chunks = (totals == self.total).all()
        # Reading it would wait for a GPU, and a trace cannot. There a rank knows only its own size.
        if not is_compiling() and not (are_chunks if TORCH.is_plain_on_cpu(are_chunks) else is_chunk):
            raise ValueError(
                f"{_NOT_CHUNKS}: the {self.total} elements of dimension {self.dim} must be cut into {self.lengths}. "
                f"Shard {self.nth} has {self.own_length}"
            )
        _assert(are_chunks, _NOT_CHUNKS)


class _Joined(torch.autograd.Function):  # type: ignore[misc]
    """`Shards.concatenated` as a function of this rank's part. All ranks have the same gradient of the result.

    The backward pass of torch's own gather picks a rank's part by its coordinate, which is wrong on a permuted mesh.
    """

    @staticmethod
    def forward(ctx: Any, part: Tensor, of_all: Tensor, shards: Shards) -> Tensor:
        ctx.shards, ctx.width = shards, part.shape[shards.dim]
        return shards.concatenated(of_all)

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None, None]:
        return _OwnPart.apply(gradient, ctx.shards, ctx.width), None, None


class _OwnPart(torch.autograd.Function):  # type: ignore[misc]
    """The inverse of `Shards.joined`, for derivatives of higher order."""

    @staticmethod
    def forward(ctx: Any, joined: Tensor, shards: Shards, width: int) -> Tensor:
        ctx.shards, counts = shards, shards.counts(width)
        return resized(joined.narrow(shards.dim, sum(counts[: shards.nth]), counts[shards.nth]), shards.dim, width)

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None, None]:
        return ctx.shards.joined(gradient)[0], None, None


def resized(x: Tensor, dim: int, length: int) -> Tensor:
    """Cut, or padded with zeros."""
    if x.shape[dim] == length:
        return x
    if x.shape[dim] > length:
        return x.narrow(dim, 0, length)
    return TORCH.concatenated([x, x.new_zeros((*x.shape[:dim], length - x.shape[dim], *x.shape[dim + 1 :]))], dim)


def _bytes(x: Tensor) -> Tensor:
    unit = _ALIGNMENT // x.element_size()
    return resized(x.contiguous().view(-1), 0, (x.numel() + unit - 1) // unit * unit).view(torch.uint8)
