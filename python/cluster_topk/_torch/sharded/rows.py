"""Converts a call's arguments to this rank's local tensors, and its local results to `DTensor`s."""

import math
from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor
from torch.distributed.tensor import DTensor, Replicate, Shard

from ..._arguments.masks import expect_booleans, expect_words, has_words
from ..framework import TORCH
from .agreement import expect_same_shape, gather_full
from .order import in_default_order
from .shards import Shards, chunk_lengths, has_shards, shard_index
from .strided import is_strided, redistribute_like

# Appended to errors that mention the number of rows, which a rank cannot verify without a collective.
ADVICE_FOR_UNEQUAL_BATCHES = (
    ". Note that without shape, DTensor.from_local assumes that every rank has as many rows as this one. If they do "
    "not, pass shape and stride to it, or shard the per-row arguments like the rows"
)


def _sharded_dim(placement: Any) -> int | None:
    return None if placement.is_replicate() or placement.is_partial() else int(placement.dim)


def _replicate_dims(placements: Sequence[Any], dims: Sequence[int]) -> list[Any]:
    """Returns `placements` with the shards of `dims`, and any partial sums, replaced by `Replicate`."""
    return [Replicate() if _sharded_dim(each) in (None, *dims) else each for each in placements]


def _keep_only_dim(placements: Sequence[Any], dim: int) -> list[Any]:
    """Returns `placements` with everything but the shards of `dim` replaced by `Replicate`."""
    return [each if _sharded_dim(each) == dim else Replicate() for each in placements]


def _without_dim(placements: Sequence[Any], dim: int) -> list[Any]:
    """Returns the placements of a tensor after `dim`, which must not be sharded, has been removed."""
    shifted = []
    for placement in placements:
        sharded_dim = _sharded_dim(placement)
        if sharded_dim is None or sharded_dim < dim:
            shifted.append(placement)
        elif hasattr(placement, "split_factor"):
            shifted.append(type(placement)(sharded_dim - 1, split_factor=placement.split_factor))
        else:
            shifted.append(Shard(sharded_dim - 1))
    return shifted


def _num_shards(x: Any, dim: int) -> int:
    return math.prod([x.device_mesh.size(axis) for axis, each in enumerate(x.placements) if _sharded_dim(each) == dim])


def is_sharded(value: Any) -> bool:
    """Returns whether an argument is a `DTensor` that is not fully replicated."""
    return isinstance(value, DTensor) and any(not each.is_replicate() for each in value.placements)


def from_local(part: Tensor, mesh: Any, placements: list[Any], shape: Sequence[int]) -> Any:
    """Wraps this rank's `part` in a contiguous `DTensor` with the global `shape`."""
    stride = tuple(math.prod(shape[dim + 1 :]) for dim in range(len(shape)))
    return DTensor.from_local(part, mesh, placements, run_check=False, shape=torch.Size(shape), stride=stride)


class Rows:
    """Describes how the rows of `x`, which run along `dim`, are distributed over the ranks.

    `keys` holds this rank's rows, gathered to their full length, and `shape` is the global shape of the batch.

    The methods check an argument's global shape. A wrong shape could still fit on some ranks, which would then wait for
    the others, and the local call's error would report the shapes of the shards.
    """

    is_in_mesh = True

    def __init__(self, x: Any, dim: int) -> None:
        self.x = x
        self.dim = dim
        self.batch_dims = [each for each in range(x.dim()) if each != dim]
        self.shape = [x.shape[each] for each in self.batch_dims]
        # `item_placements` is for tensors with the dimensions of `x`, and `row_placements` for tensors that lack `dim`.
        self.item_placements = _replicate_dims(x.placements, [dim])
        self.row_placements = _without_dim(self.item_placements, dim)
        self.is_batch_sharded = any(not each.is_replicate() for each in self.item_placements)
        if has_shards(x, dim):
            shard = self._local_part(x, _replicate_dims(x.placements, []))
            self.keys = self._keys_from_shard(shard, Shards(x, dim, shard.shape[dim]))
        else:
            self.keys = self._local_part(x, self.item_placements)

    def _keys_from_shard(self, shard: Tensor, shards: Shards) -> Tensor:
        return shards.gather_rows(shard)

    def _local_part(self, array: Any, placements: list[Any]) -> Tensor:
        """Returns this rank's part of an array under `placements`, which may shard only mesh axes that shard `x`.

        A plain tensor counts as replicated. A collective runs only if the array is currently distributed differently.
        """
        mesh = self.x.device_mesh
        if not isinstance(array, DTensor):
            array = DTensor.from_local(array, mesh, [Replicate() for _ in placements], run_check=False)
        if array.device_mesh != mesh:
            array = array.redistribute(mesh, placements)
        array = in_default_order(array)
        if is_strided(self.x.placements):
            expect_same_shape(array, placements)
            return redistribute_like(array, placements, self.x).to_local()
        differing_dims = [
            dim
            for dim in range(array.dim())
            if _keep_only_dim(array.placements, dim) != _keep_only_dim(placements, dim)
        ]
        common = _replicate_dims(array.placements, differing_dims)
        expect_same_shape(array, common)
        part = (array if list(array.placements) == common else array.redistribute(mesh, common)).to_local()
        # `redistribute` would slice by mesh coordinate, which on a permuted mesh is not this rank's shard index.
        for dim in differing_dims:
            axes = [axis for axis, each in enumerate(placements) if _sharded_dim(each) == dim]
            if axes:
                part = self._local_chunk(part, dim, self.x.placements[axes[0]].dim)
        return part

    def _local_chunk(self, array: Tensor, array_dim: int, dim: int) -> Tensor:
        """Returns this rank's slice of a plain tensor along `array_dim`, chunked like `dim` of `x`."""
        self.assume_chunks(dim)
        lengths, index = chunk_lengths(self.x, dim, array.shape[array_dim]), shard_index(self.x, dim)
        return array.narrow(array_dim, sum(lengths[:index]), lengths[index])

    def assume_chunks(self, dim: int) -> None:
        """Raises unless this rank's shard of a batch dimension has the size that `torch.chunk` gives."""
        expected = chunk_lengths(self.x, dim, self.x.shape[dim])[shard_index(self.x, dim)]
        if self.keys.shape[dim] != expected:
            raise ValueError(
                "an argument covers the rows of all ranks, so the shards of the DTensor must have the sizes that "
                f"torch.chunk gives. For the shape {list(self.x.shape)}, this rank's shard of dimension {dim} must "
                f"have the size {expected}, but it has {self.keys.shape[dim]}. For other sizes, shard the per-row "
                "arguments like the rows, and in place of unpadded_tokens, pass a sharded padding"
            )

    def to_full(self, value: Any) -> Any:
        """Returns an argument in full, as a plain tensor if it is a `DTensor`."""
        return gather_full(value)

    def local_entries(self, name: str, array: Tensor, entry_shape: Sequence[int] = (), group_size: int = 1) -> Tensor:
        """Returns this rank's part of an array with an entry for each row, or for each `group_size` adjacent rows."""
        self.expect_shape(name, array, entry_shape, group_size)
        return self._local_part(array, self.row_placements) if self.is_batch_sharded else self.to_full(array)

    def expect_shape(self, name: str, array: Tensor, entry_shape: Sequence[int] = (), group_size: int = 1) -> None:
        """Raises unless `array` has one entry of `entry_shape` for each `group_size` rows of the global batch."""
        shape = [*self.shape[:-1], *[size // group_size for size in self.shape[-1:]], *entry_shape]
        if list(array.shape) != shape:
            raise self.shape_error(f"{name} has the shape {list(array.shape)}: it must be {shape}")

    def shape_error(self, message: str) -> ValueError:
        """Returns the error for an argument that does not fit the shape of `x`."""
        return ValueError(message + ADVICE_FOR_UNEQUAL_BATCHES if self.is_batch_sharded else message)

    def local_mask(self, mask: Tensor, max_length: Any = None) -> Tensor:
        """Returns the part of a boolean or packed mask that applies to `keys`."""
        if mask.dtype == torch.bool:
            return self._local_boolean_mask(self._align_boolean_mask(mask), self.item_placements)
        if not has_words(TORCH, mask):
            # The local call rejects it on every rank.
            return self.to_full(mask)
        expect_words(list(mask.shape), list(self.x.shape), self.dim, max_length)
        return self.to_full(mask) if mask.dim() == 1 else self.local_entries("mask", mask, mask.shape[-1:])

    def _align_boolean_mask(self, mask: Tensor) -> Tensor:
        """Checks the shape of a boolean mask, and unsqueezes it to as many dimensions as `x` has."""
        try:
            expect_booleans(list(mask.shape), list(self.x.shape), self.dim)
        except ValueError as error:
            # All rows share a 1-D mask, so the advice about unequal batches does not apply.
            if mask.dim() == 1:
                raise
            raise self.shape_error(str(error)) from None
        for _ in range(self.x.dim() - 1 - self.dim if mask.dim() == 1 else 0):
            mask = mask.unsqueeze(1)
        while mask.dim() < self.x.dim():
            mask = mask.unsqueeze(0)
        return mask

    def _local_boolean_mask(self, mask: Tensor, placements: Sequence[Any]) -> Tensor:
        broadcast_dims = [dim for dim, size in enumerate(mask.shape) if size == 1 and self.x.shape[dim] != 1]
        return self._local_part(mask, _replicate_dims(placements, broadcast_dims))

    def to_dtensor(self, part: Tensor, *, has_items: bool = True) -> Any:
        """Wraps this rank's result in a `DTensor`. Without `has_items`, the result has one element per row."""
        x = self.x
        placements = self.item_placements if has_items else self.row_placements
        if all(self.keys.shape[dim] * _num_shards(x, dim) == x.shape[dim] for dim in self.batch_dims):
            result = DTensor.from_local(part, x.device_mesh, placements, run_check=False)
        else:
            # Without a shape, torch would assume that every rank's part is as large as this one.
            items = [part.shape[self.dim]] if has_items else []
            shape = [*self.shape[: self.dim], *items, *self.shape[self.dim :]]
            result = from_local(part, x.device_mesh, placements, shape)
        return redistribute_like(result, placements, x) if is_strided(placements) else result
