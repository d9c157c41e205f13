"""Rows that are split over ranks. Each rank sends only its candidates, and then all make the call for these."""

from typing import Any

import torch
from torch import Tensor
from torch.distributed.tensor import DTensor, Replicate, Shard

from ..._arguments.scalars import MOST_K, is_integer
from ..probes import holds
from .rows import Rows, gathering
from .strided import is_strided

# Those of an id, which is sent as int32.
_ID_BYTES = 4


def _axes(x: Any, dim: int) -> list[int]:
    return [axis for axis, each in enumerate(x.placements) if each.is_shard(dim)]


def _shard_lengths(x: Any, dim: int) -> list[int]:
    """In the order of the shards. Each axis of the mesh cuts those of the axes before it, as `torch.chunk` does."""
    lengths = [x.shape[dim]]
    for axis in _axes(x, dim):
        count = x.device_mesh.size(axis)
        chunks = [(length, (length + count - 1) // count) for length in lengths]
        lengths = [max(0, min(chunk, length - nth * chunk)) for length, chunk in chunks for nth in range(count)]
    return lengths


def are_candidates_less(x: Any, dim: int, k: Any, id_offset: Any = 0) -> bool:
    """Whether `k` candidates take fewer bytes than a shard. A call with wrong numbers gathers the shards, so that all
    ranks refuse it alike."""
    if is_strided(x.placements) or x.device_mesh.get_coordinate() is None or not _axes(x, dim):
        return False
    if not (is_integer(k) and is_integer(id_offset) and holds(k > 0) and holds(id_offset >= 0)):
        return False
    lengths, size = _shard_lengths(x, dim), x.dtype.itemsize
    has_valid_ids = holds(id_offset + x.shape[dim] <= MOST_K)
    return len(lengths) > 1 and has_valid_ids and holds(k * (size + _ID_BYTES) < lengths[0] * size)


class SplitRows(Rows):
    """Its `keys` are this rank's shard of the rows, which begins at the column `start`."""

    def __init__(self, x: Any, dim: int) -> None:
        super().__init__(x, dim)
        self._lengths = _shard_lengths(x, dim)
        own = 0
        for axis in _axes(x, dim):
            own = own * x.device_mesh.size(axis) + x.device_mesh.get_coordinate()[axis]
        self.start = sum(self._lengths[:own])

    def _own_keys(self) -> Tensor:
        return self._part(self.x, gathering(self.x.placements, []))

    def exchanged(self, values: Tensor, ids: Tensor) -> tuple[Tensor, Tensor]:
        """The candidates of all shards along `dim`, in the order of the shards. A short shard's padding is left out."""
        values, ids = (each.movedim(self.dim, -1).unsqueeze(-1) for each in (values, ids))
        if values.requires_grad:
            values, ids = self._of_all_shards(values), self._of_all_shards(ids)
        else:
            # So few bytes take no longer than a collective's latency, so both share one.
            both = self._of_all_shards(torch.cat([_as(ids, torch.uint8), _as(values, torch.uint8)], -1))
            values, ids = _as(both[..., _ID_BYTES:], values.dtype), _as(both[..., :_ID_BYTES], ids.dtype)
        return values.squeeze(-1).movedim(-1, self.dim), ids.squeeze(-1).movedim(-1, self.dim)

    def _of_all_shards(self, own: Tensor) -> Tensor:
        """Joins arrays of the shape `(*rows, k, any)`."""
        # The other axes count as replicated, so that no collective runs along them.
        placements = [Shard(0) if each.is_shard(self.dim) else Replicate() for each in self.x.placements]
        shards = DTensor.from_local(own[None], self.x.device_mesh, placements, run_check=False).full_tensor()
        return torch.cat([shards[nth, ..., :length, :] for nth, length in enumerate(self._lengths)], -2)


def _as(x: Tensor, dtype: torch.dtype) -> Tensor:
    """The same bytes. `view` needs the strides of a new tensor, also for dimensions of one element."""
    return x.clone(memory_format=torch.contiguous_format).view(dtype)
