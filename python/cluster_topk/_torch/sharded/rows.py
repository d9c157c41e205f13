"""This rank's parts of the arrays of a call, and the results of all ranks."""

import math
from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor
from torch.distributed.tensor import DTensor, Replicate, Shard

from ..._arguments.masks import expect_booleans, expect_words, has_words
from ..framework import TORCH
from .agreement import expect_same_shape, gathered
from .order import in_default_order
from .shards import Shards, chunk_lengths, has_shards, shard_index
from .strided import is_strided, redistribute_like

# Ends the errors that mention the number of rows, which a rank cannot verify without a collective.
ADVICE_FOR_UNEQUAL_BATCHES = (
    ". Note that without shape, DTensor.from_local assumes that every rank has as many rows as this one. If they do "
    "not, pass shape and stride to it, or shard the per-row arguments like the rows"
)


def _sharded_dim(placement: Any) -> int | None:
    return None if placement.is_replicate() or placement.is_partial() else int(placement.dim)


def _gathering(placements: Sequence[Any], dims: Sequence[int]) -> list[Any]:
    """Returns the placements in which these dimensions are whole, and no sum is pending."""
    return [Replicate() if _sharded_dim(each) in (None, *dims) else each for each in placements]


def _sharding_only(placements: Sequence[Any], dim: int) -> list[Any]:
    """Returns the placements in which all other dimensions are whole."""
    return [each if _sharded_dim(each) == dim else Replicate() for each in placements]


def _without_dim(placements: Sequence[Any], dim: int) -> list[Any]:
    """Returns the placements of an array that lacks `dim`, which is not sharded."""
    moved = []
    for each in placements:
        sharded = _sharded_dim(each)
        if sharded is None or sharded < dim:
            moved.append(each)
        elif hasattr(each, "split_factor"):
            moved.append(type(each)(sharded - 1, split_factor=each.split_factor))
        else:
            moved.append(Shard(sharded - 1))
    return moved


def _num_shards(x: Any, dim: int) -> int:
    return math.prod([x.device_mesh.size(axis) for axis, each in enumerate(x.placements) if _sharded_dim(each) == dim])


def is_sharded(value: Any) -> bool:
    """Returns whether the ranks hold different parts of an argument."""
    return isinstance(value, DTensor) and any(not each.is_replicate() for each in value.placements)


def from_local(part: Tensor, mesh: Any, placements: list[Any], shape: Sequence[int]) -> Any:
    """Returns a contiguous `DTensor` of this shape."""
    stride = tuple(math.prod(shape[dim + 1 :]) for dim in range(len(shape)))
    return DTensor.from_local(part, mesh, placements, run_check=False, shape=torch.Size(shape), stride=stride)


class Rows:
    """How the rows of `x` along `dim` are divided among the ranks. `keys` has this rank's rows.

    The methods check the full shape of an argument. A wrong shape could fit on some ranks, which would then wait for
    the others, and the local call's error would name the shapes of the shards.
    """

    is_in_mesh = True

    def __init__(self, x: Any, dim: int) -> None:
        self.x = x
        self.dim = dim
        self.batch_dims = [each for each in range(x.dim()) if each != dim]
        self.shape = [x.shape[each] for each in self.batch_dims]
        # For arrays with the dimensions of `x`, and for arrays that begin with the dimensions of the rows.
        self.item_placements = _gathering(x.placements, [dim])
        self.row_placements = _without_dim(self.item_placements, dim)
        self.are_divided = any(not each.is_replicate() for each in self.item_placements)
        if has_shards(x, dim):
            shard = self._part(x, _gathering(x.placements, []))
            self.keys = self._keys_from(shard, Shards(x, dim, shard.shape[dim]))
        else:
            self.keys = self._part(x, self.item_placements)

    def _keys_from(self, shard: Tensor, shards: Shards) -> Tensor:
        return shards.gather_rows(shard)

    def _part(self, array: Any, placements: list[Any]) -> Tensor:
        """Returns this rank's part of an array, for placements that shard the same mesh axes as those of `x` do.

        A plain tensor counts as replicated. There is a collective only if the array is sharded in another way.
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
            if _sharding_only(array.placements, dim) != _sharding_only(placements, dim)
        ]
        common = _gathering(array.placements, differing_dims)
        expect_same_shape(array, common)
        part = (array if list(array.placements) == common else array.redistribute(mesh, common)).to_local()
        # `redistribute` would cut by the coordinate, which on a permuted mesh is not the position of this rank's rows.
        for dim in differing_dims:
            axes = [axis for axis, each in enumerate(placements) if _sharded_dim(each) == dim]
            if axes:
                part = self._own_chunk(part, dim, self.x.placements[axes[0]].dim)
        return part

    def _own_chunk(self, array: Tensor, array_dim: int, dim: int) -> Tensor:
        """Cuts a dimension of a plain tensor in the way that `dim` of `x` is sharded."""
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

    def whole(self, value: Any) -> Any:
        """Returns an array argument that all rows share."""
        return gathered(value)

    def own(self, name: str, given: Tensor, entry_shape: Sequence[int] = (), group_size: int = 1) -> Tensor:
        """Returns this rank's part of an array with an entry for each row, or for each `group_size` adjacent rows."""
        self.expect_shape(name, given, entry_shape, group_size)
        return self._part(given, self.row_placements) if self.are_divided else self.whole(given)

    def expect_shape(self, name: str, given: Tensor, entry_shape: Sequence[int] = (), group_size: int = 1) -> None:
        shape = [*self.shape[:-1], *[size // group_size for size in self.shape[-1:]], *entry_shape]
        if list(given.shape) != shape:
            raise self.shape_error(f"{name} has the shape {list(given.shape)}: it must be {shape}")

    def shape_error(self, message: str) -> ValueError:
        """Returns the error for an argument that does not fit the shape of `x`."""
        return ValueError(message + ADVICE_FOR_UNEQUAL_BATCHES if self.are_divided else message)

    def own_mask(self, mask: Tensor, max_length: Any = None) -> Tensor:
        """Returns the part of a boolean or packed mask for `keys`."""
        if mask.dtype == torch.bool:
            return self._own_booleans(self._aligned_booleans(mask), self.item_placements)
        if not has_words(TORCH, mask):
            # The local call rejects it on every rank.
            return self.whole(mask)
        expect_words(list(mask.shape), list(self.x.shape), self.dim, max_length)
        return self.whole(mask) if mask.dim() == 1 else self.own("mask", mask, mask.shape[-1:])

    def _aligned_booleans(self, mask: Tensor) -> Tensor:
        """Returns a boolean mask with as many dimensions as `x` has."""
        try:
            expect_booleans(list(mask.shape), list(self.x.shape), self.dim)
        except ValueError as error:
            # A mask of one dimension is shared by all rows, so their number is not the cause.
            if mask.dim() == 1:
                raise
            raise self.shape_error(str(error)) from None
        for _ in range(self.x.dim() - 1 - self.dim if mask.dim() == 1 else 0):
            mask = mask.unsqueeze(1)
        while mask.dim() < self.x.dim():
            mask = mask.unsqueeze(0)
        return mask

    def _own_booleans(self, mask: Tensor, placements: Sequence[Any]) -> Tensor:
        broadcast_dims = [dim for dim, size in enumerate(mask.shape) if size == 1 and self.x.shape[dim] != 1]
        return self._part(mask, _gathering(placements, broadcast_dims))

    def joined(self, part: Tensor, *, has_items: bool = True) -> Any:
        """Returns the `DTensor` of which `part` is this rank's shard."""
        x = self.x
        placements = self.item_placements if has_items else self.row_placements
        if all(self.keys.shape[dim] * _num_shards(x, dim) == x.shape[dim] for dim in self.batch_dims):
            result = DTensor.from_local(part, x.device_mesh, placements, run_check=False)
        else:
            # torch would take all parts to be as large as this one.
            items = [part.shape[self.dim]] if has_items else []
            shape = [*self.shape[: self.dim], *items, *self.shape[self.dim :]]
            result = from_local(part, x.device_mesh, placements, shape)
        return redistribute_like(result, placements, x) if is_strided(placements) else result
