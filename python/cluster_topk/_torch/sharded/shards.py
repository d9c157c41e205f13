"""Describes the shards of the dimension that a call selects along, and exchanges their data in one collective."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import torch
from torch import Tensor

from .. import private
from ..framework import TORCH
from ..probes import assume_constant_result, is_compiling
from .agreement import PASS_SHAPE, all_gather_stacked, expect_same_sizes, int64_tensor
from .strided import is_strided

_assert = private.ASSERT.get()
# Each part of a message is padded to a multiple of this many bytes. The receiver can then read it in place, and no part
# has a single element, whose bytes Inductor cannot view.
_ALIGNMENT = 16
_NOT_CHUNK_SIZES = (
    "this call needs to know where each shard of the DTensor begins, so the shards must have the sizes that "
    f"torch.chunk gives, and all ranks must agree on the tensor's shape. {PASS_SHAPE}"
)
_MASK_DOES_NOT_FIT = "a sharded mask must have the same shard sizes as the tensor that it applies to"


def sharding_axes(x: Any, dim: int) -> list[int]:
    """Returns the axes of the mesh along which `dim` is sharded."""
    return [axis for axis, each in enumerate(x.placements) if each.is_shard(dim)]


# Older versions of `torch.compile` cannot trace `get_local_rank`.
@assume_constant_result
def rank_on_axis(mesh: Any, axis: int) -> int:
    """Returns this rank's position in a collective. On a permuted mesh it differs from the rank's coordinate."""
    return int(mesh.get_local_rank(axis))


def shard_index(x: Any, dim: int) -> int:
    """Returns the position of this rank's shard among the shards of `dim`."""
    index = 0
    for axis in sharding_axes(x, dim):
        index = index * x.device_mesh.size(axis) + rank_on_axis(x.device_mesh, axis)
    return index


def chunk_lengths(x: Any, dim: int, total: int) -> list[int]:
    """Returns the lengths into which `torch.chunk` divides `total` elements for the shards of `dim`.

    Each mesh axis subdivides the shards of the previous axes. Trailing shards may be empty.
    """
    lengths = [total]
    for axis in sharding_axes(x, dim):
        count = x.device_mesh.size(axis)
        lengths = [_chunk_length(length, count, index) for length in lengths for index in range(count)]
    return lengths


def _chunk_length(total: int, count: int, index: int) -> int:
    chunk_size = (total + count - 1) // count
    return min(chunk_size, total - min(index * chunk_size, total))


def has_shards(x: Any, dim: int) -> bool:
    """Returns whether `dim` has several contiguous shards, and this rank holds one of them."""
    is_in_mesh = x.device_mesh.get_coordinate() is not None
    has_several = any(x.device_mesh.size(axis) > 1 for axis in sharding_axes(x, dim))
    return is_in_mesh and has_several and not is_strided(x.placements)


class Candidates(NamedTuple):
    """The candidates of all ranks, concatenated in shard order."""

    keys: Tensor
    # The keys' columns in the full row as int64, and -1 for padding.
    indices: Tensor
    # Further tensors that the ranks sent along, such as their sums of exponentials.
    extras: list[Tensor]
    # The number of columns in each shard.
    shard_lengths: Tensor


class Shards:
    """The shards of `x` along `dim`. This rank holds shard `index` of `count`, with `local_length` columns.

    `DTensor.from_local` accepts shards of any size, and without `shape` each rank infers a shape from its own shard. So
    a rank knows neither where its shard begins nor how long the rows are until the ranks have exchanged their lengths.
    A call that needs to know earlier assumes the sizes of `torch.chunk`, and the exchange verifies them.
    """

    def __init__(self, x: Any, dim: int, local_length: int) -> None:
        self.mesh, self.dim, self.total, self.local_length = x.device_mesh, dim, x.shape[dim], local_length
        self._x = x
        self.axes = sharding_axes(x, dim)
        self.index = shard_index(x, dim)
        self.chunk_lengths = chunk_lengths(x, dim, self.total)
        self.count = len(self.chunk_lengths)
        self._assumes_chunks = False
        # Whether this rank's shard is as long as the call has assumed. A mismatch is raised only after the exchange,
        # where the other ranks would otherwise hang.
        self._fits = True
        self._deferred_error: Exception | None = None

    def assume_chunks(self) -> int:
        """Assumes the shard sizes of `torch.chunk`, and returns the column at which this rank's shard then begins."""
        self._assumes_chunks = True
        self.assume_length(self.chunk_lengths[self.index])
        return sum(self.chunk_lengths[: self.index])

    def assume_length(self, length: int) -> None:
        """Makes the exchange raise on every rank unless this rank's shard has `length` columns."""
        self._fits = self._fits and self.local_length == length

    def raise_after_exchange(self, error: Exception) -> None:
        """Defers an error that depends on the tensor's shape until the exchange shows whether that shape is right."""
        self.assume_chunks()
        self._fits, self._deferred_error = False, error

    def expect_all_to_send_candidates(self) -> None:
        """Raises on every rank if the tensor's shape has led another rank to call `gather_rows` instead."""
        # `gather_rows` compares the row length at this point, which is never -1.
        expect_same_sizes(self._x, self.axes, [-1])

    def gather_rows(self, shard: Tensor) -> Tensor:
        """Gathers the shards of all ranks into full rows."""
        expect_same_sizes(self._x, self.axes, [self.total])
        # A collective needs messages of one size, so the longest shard must be known in advance.
        self.assume_chunks()
        padded = resized(shard, self.dim, self.chunk_lengths[0])
        _, (stacked,) = self._exchange([padded])
        return self._differentiable_cat(padded, stacked, self.chunk_lengths)

    def exchange_candidates(self, keys: Tensor, columns: Tensor, *extras: Tensor) -> Candidates:
        """Sends this rank's candidates to the other ranks, and receives theirs. Only the keys keep their gradient.

        Each tensor has the same shape on all ranks. `columns` counts from the start of this rank's shard, and is
        negative for padding.
        """
        lengths, (all_keys, all_columns, *all_extras) = self._exchange([keys, columns.int(), *extras])
        starts = (lengths.cumsum(0) - lengths).view(self.count, *[1] * columns.dim())
        indices = (all_columns + starts).where(all_columns >= 0, -1)
        return Candidates(
            self._differentiable_cat(keys, all_keys, self._equal_widths(keys)),
            self.concatenated(indices, self._equal_widths(columns)),
            [
                self.concatenated(stacked, self._equal_widths(sent))
                for sent, stacked in zip(extras, all_extras, strict=True)
            ],
            lengths,
        )

    def local_gradient(self, gradient: Tensor) -> Tensor:
        """Returns this rank's part of the gradient of concatenated candidates or extras."""
        return _TakeLocalPart.apply(gradient, self, [gradient.shape[self.dim] // self.count] * self.count)

    def concatenated(self, stacked: Tensor, widths: list[int]) -> Tensor:
        """Concatenates the first `widths[i]` columns of each shard's part `stacked[i]` along `dim`."""
        parts = [stacked[index].narrow(self.dim, 0, width) for index, width in enumerate(widths)]
        return TORCH.concatenated(parts, self.dim)

    def all_gather(self, parts: Sequence[Tensor]) -> list[Tensor]:
        """Gathers several tensors in one collective. Each result has the shards in a new first dimension."""
        buffers = [_aligned_bytes(part.detach()) for part in parts]
        messages = all_gather_stacked(torch.cat(buffers), self.mesh, self.axes)
        return [
            stacked.view(part.dtype)[:, : part.numel()].view(self.count, *part.shape)
            for stacked, part in zip(messages.split([buffer.numel() for buffer in buffers], 1), parts, strict=True)
        ]

    def _equal_widths(self, part: Tensor) -> list[int]:
        return [part.shape[self.dim]] * self.count

    def _differentiable_cat(self, part: Tensor, stacked: Tensor, widths: list[int]) -> Tensor:
        return (
            _Concatenate.apply(part, stacked, self, widths)
            if part.requires_grad
            else self.concatenated(stacked, widths)
        )

    def _exchange(self, parts: Sequence[Tensor]) -> tuple[Tensor, list[Tensor]]:
        """Gathers `parts`, and verifies every rank's assumptions. Returns the shard lengths and the stacked parts."""
        # All ranks must send the same check value, and a rank whose shard does not fit sends -1. The value travels
        # with the parts, so it needs no collective of its own.
        check_value = self.total if self._assumes_chunks else 0
        header = int64_tensor([self.local_length, check_value if self._fits else -1], parts[0].device)
        headers, *stacked = self.all_gather([header, *parts])
        lengths = headers[:, 0]
        # Raise the deferred error, unless the lengths can be read and contradict the shape.
        if self._deferred_error is not None and (
            TORCH.dispatch_path(lengths, None) != "direct" or lengths.sum() == self.total
        ):
            raise self._deferred_error
        all_fit = (headers[:, 1] == check_value).all()
        cause = _NOT_CHUNK_SIZES if self._assumes_chunks else _MASK_DOES_NOT_FIT
        # To avoid synchronising, a GPU rank raises here only for its own shard. A trace relies on the assertion below.
        if not is_compiling() and not (all_fit if TORCH.is_plain_on_cpu(all_fit) else self._fits):
            raise ValueError(
                f"{cause}. On this rank, the shape gives dimension {self.dim} the size {self.total}, and the shard has "
                f"the size {self.local_length}"
            )
        _assert(all_fit, cause)
        return lengths, stacked


class _Concatenate(torch.autograd.Function):  # type: ignore[misc]
    """Differentiates `Shards.concatenated` with respect to this rank's part. All ranks must get the same gradient.

    The backward pass of torch's gather picks a rank's part by its mesh coordinate, which is wrong on a permuted mesh.
    """

    @staticmethod
    def forward(ctx: Any, part: Tensor, stacked: Tensor, shards: Shards, widths: list[int]) -> Tensor:
        ctx.shards, ctx.widths = shards, widths
        return shards.concatenated(stacked, widths)

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None, None, None]:
        return _TakeLocalPart.apply(gradient, ctx.shards, ctx.widths), None, None, None


class _TakeLocalPart(torch.autograd.Function):  # type: ignore[misc]
    """The backward pass of `_Concatenate`, itself differentiable. Pads this rank's part to the first part's width."""

    @staticmethod
    def forward(ctx: Any, concatenated: Tensor, shards: Shards, widths: list[int]) -> Tensor:
        ctx.shards, ctx.widths = shards, widths
        part = concatenated.narrow(shards.dim, sum(widths[: shards.index]), widths[shards.index])
        return resized(part, shards.dim, widths[0])

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None, None]:
        return _Concatenate.apply(gradient, ctx.shards.all_gather([gradient])[0], ctx.shards, ctx.widths), None, None


def resized(x: Tensor, dim: int, length: int) -> Tensor:
    """Truncates or zero-pads `x` to `length` along `dim`."""
    if x.shape[dim] == length:
        return x
    if x.shape[dim] > length:
        return x.narrow(dim, 0, length)
    return TORCH.concatenated([x, x.new_zeros((*x.shape[:dim], length - x.shape[dim], *x.shape[dim + 1 :]))], dim)


def _aligned_bytes(x: Tensor) -> Tensor:
    """Returns the bytes of `x`, padded to a multiple of `_ALIGNMENT`."""
    unit = _ALIGNMENT // x.element_size()
    return resized(x.contiguous().view(-1), 0, (x.numel() + unit - 1) // unit * unit).view(torch.uint8)
