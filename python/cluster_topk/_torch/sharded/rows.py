"""This rank's parts of the arrays of a call, and the results of all ranks."""

import math
from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor
from torch.distributed.tensor import DTensor, Replicate, Shard

from ..._arguments.masks import expect_booleans
from .order import in_default_order
from .shards import Shards, chunk_range, has_shards, place_on_axis
from .strided import is_strided, placed_like


def _divided_dim(placement: Any) -> int | None:
    return None if placement.is_replicate() or placement.is_partial() else int(placement.dim)


def gathering(placements: Sequence[Any], dims: Sequence[int]) -> list[Any]:
    """The placements in which these dimensions are whole, and no sum is pending."""
    return [Replicate() if _divided_dim(each) in (None, *dims) else each for each in placements]


def _without_dim(placements: Sequence[Any], dim: int) -> list[Any]:
    """The placements of an array that lacks this dimension, which is whole."""
    moved = []
    for each in placements:
        divided = _divided_dim(each)
        if divided is None or divided < dim:
            moved.append(each)
        elif hasattr(each, "split_factor"):
            moved.append(type(each)(divided - 1, split_factor=each.split_factor))
        else:
            moved.append(Shard(divided - 1))
    return moved


def _part_count(x: Any, dim: int) -> int:
    """Into how many pieces a dimension is cut. A flattened one may give each rank several."""
    return math.prod(
        [
            x.device_mesh.size(axis) * getattr(each, "split_factor", 1)
            for axis, each in enumerate(x.placements)
            if _divided_dim(each) == dim
        ]
    )


def of_shape(part: Tensor, mesh: Any, placements: list[Any], shape: Sequence[int]) -> Any:
    """The contiguous `DTensor` of this shape."""
    stride = tuple(math.prod(shape[dim + 1 :]) for dim in range(len(shape)))
    return DTensor.from_local(part, mesh, placements, run_check=False, shape=torch.Size(shape), stride=stride)


class Rows:
    """How the rows of `x` along `dim` are divided among the ranks. With `next_n`, no group of so many is divided."""

    def __init__(self, x: Any, dim: int, next_n: int = 1) -> None:
        self.x = x
        self.dim = dim
        other_dims = [each for each in range(x.dim()) if each != dim]
        self.shape = [x.shape[each] for each in other_dims]
        whole_dims = [dim]
        if next_n > 1 and other_dims and self.shape[-1] % (next_n * _part_count(x, other_dims[-1])):
            whole_dims.append(other_dims[-1])
        # For arrays with the dimensions of `x`, and for those that begin with the dimensions of the rows.
        self.of_items = gathering(x.placements, whole_dims)
        self.of_rows = _without_dim(self.of_items, dim)
        self.are_divided = any(not each.is_replicate() for each in self.of_items)
        if has_shards(x, dim):
            shard = self._part(x, gathering(x.placements, whole_dims[1:]))
            self.keys = self._keys_of(shard, Shards(x, dim, shard.shape[dim]))
        else:
            self.keys = self._part(x, self.of_items)

    def _keys_of(self, shard: Tensor, shards: Shards) -> Tensor:
        return shards.whole(shard)

    def _part(self, whole: Any, placements: list[Any]) -> Tensor:
        """This rank's part of an array. A plain tensor counts as replicated."""
        mesh = self.x.device_mesh
        if not isinstance(whole, DTensor):
            whole = DTensor.from_local(whole, mesh, [Replicate() for _ in placements], run_check=False)
        if whole.device_mesh != mesh:
            whole = whole.redistribute(mesh, placements)
        whole = in_default_order(whole)
        if is_strided(self.x.placements):
            return placed_like(whole, placements, self.x).to_local()
        if list(whole.placements) == placements:
            return whole.to_local()
        divided = [_divided_dim(each) for each in placements]
        if gathering(whole.placements, [dim for dim in range(whole.dim()) if dim not in divided]) == placements:
            return whole.redistribute(mesh, placements).to_local()
        # `redistribute` would cut by the coordinate, which on a permuted mesh is not the place of this rank's rows.
        part = whole.full_tensor()
        for axis, dim in enumerate(divided):
            if dim is not None:
                part = part.narrow(dim, *chunk_range(part.shape[dim], mesh.size(axis), place_on_axis(mesh, axis)))
        return part

    def whole(self, value: Any) -> Any:
        """An argument that all rows share."""
        return value.full_tensor() if isinstance(value, DTensor) else value

    # These two check the whole shape. A wrong one could fit on some ranks, which would then wait for the others.
    def own(self, name: str, given: Tensor, next_n: int = 1) -> Tensor:
        """This rank's part of an array with an entry for each row, or for each `next_n` of them."""
        shape = [*self.shape[:-1], self.shape[-1] // next_n]
        if list(given.shape[: len(shape)]) != shape:
            raise ValueError(f"{name} has the shape {list(given.shape)}: it must begin with {shape}")
        return self._part(given, self.of_rows)

    def own_booleans(self, mask: Tensor, placements: Sequence[Any]) -> Tensor:
        """This rank's part of a mask for `x`, if that had these placements."""
        expect_booleans(list(mask.shape), list(self.x.shape), self.dim)
        for _ in range(self.x.dim() - 1 - self.dim if mask.dim() == 1 else 0):
            mask = mask.unsqueeze(1)
        while mask.dim() < self.x.dim():
            mask = mask.unsqueeze(0)
        return self._part(mask, gathering(placements, [dim for dim, size in enumerate(mask.shape) if size == 1]))

    def joined(self, part: Tensor, *, has_items: bool = True) -> Any:
        """A result of all ranks."""
        mesh = self.x.device_mesh
        placements = self.of_items if has_items else self.of_rows
        if all(self.x.shape[dim] % _part_count(self.x, dim) == 0 for dim in range(self.x.dim()) if dim != self.dim):
            result = DTensor.from_local(part, mesh, placements, run_check=False)
        else:
            # torch would take all parts to be as large as this one.
            items = [part.shape[self.dim]] if has_items else []
            result = of_shape(part, mesh, placements, [*self.shape[: self.dim], *items, *self.shape[self.dim :]])
        return placed_like(result, placements, self.x) if is_strided(placements) else result
