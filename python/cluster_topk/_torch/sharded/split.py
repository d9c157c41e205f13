"""Rows that are split over ranks. Each rank sends only its candidates, and then all make the call for these."""

from typing import Any

from torch import Tensor

from ..._arguments.scalars import MOST_K, is_integer
from ..probes import holds
from .rows import Rows
from .shards import Shards, has_shards, shard_lengths

# Those of an id, which is sent as int32.
_ID_BYTES = 4


def are_candidates_less(x: Any, dim: int, k: Any, id_offset: int = 0) -> bool:
    """Whether `k` candidates take fewer bytes than a shard. A call with wrong numbers gathers the shards, so that all
    ranks refuse it alike."""
    if not (has_shards(x, dim) and is_integer(k) and holds(k > 0) and holds(id_offset >= 0)):
        return False
    size = x.dtype.itemsize
    return holds(id_offset + x.shape[dim] <= MOST_K) and holds(k * (size + _ID_BYTES) < shard_lengths(x, dim)[0] * size)


class SplitRows(Rows):
    """Its `keys` are this rank's shard of the rows. `shards` joins what the ranks compute from them."""

    def _keys_of(self, shard: Tensor, shards: Shards) -> Tensor:
        self.shards = shards
        return shard
