"""Rows that are split over ranks. Each rank sends only its candidates, and then all make the call for these."""

from typing import Any

import torch
from torch import Tensor

from ..._arguments.masks import expect_words, has_words
from ..._arguments.scalars import MOST_K, is_integer
from ..._arguments.shifted import words_of_slice
from ..framework import TORCH
from ..probes import holds
from .rows import Rows
from .shards import Shards, has_shards, resized, shard_lengths

# Those of an id, which is sent as int32.
_ID_BYTES = 4


def are_candidates_less(x: Any, dim: int, k: Any, id_offset: int = 0) -> bool:
    """Whether `k` candidates take fewer bytes than a shard. A call with wrong numbers gathers the shards, so that all
    ranks refuse it alike."""
    if not (has_shards(x, dim) and is_integer(k) and holds(k > 0) and holds(id_offset >= 0)):
        return False
    size = x.dtype.itemsize
    return holds(id_offset + x.shape[dim] <= MOST_K) and holds(k * (size + _ID_BYTES) < shard_lengths(x, dim)[0] * size)


def logits_at(shard: Tensor, columns: Tensor) -> Tensor:
    """Those in these columns of the last dimension. A negative column gives any number."""
    if shard.shape[-1] == 0:
        shard = shard.sum(-1, keepdim=True)
    return shard.gather(-1, columns.clamp(min=0))


class SplitRows(Rows):
    """Its `keys` are this rank's shard of the rows. `shards` joins what the ranks compute from them."""

    def _keys_of(self, shard: Tensor, shards: Shards) -> Tensor:
        self.shards = shards
        return shard

    def mask_of_shard(self, mask: Tensor) -> Tensor:
        """The part of a mask for `keys`. It fits a shard of any size, so that all ranks get to the check of sizes."""
        shards = self.shards
        if mask.dtype == torch.bool:
            own = self.own_booleans(mask, self.x.placements)
            return own if own.shape[self.dim] == 1 else resized(own, self.dim, shards.own_length)
        if not has_words(TORCH, mask):
            # The local call refuses it on every rank.
            return self.whole(mask)
        expect_words(list(mask.shape), list(self.x.shape), self.dim, None)
        words = self.own("mask", mask) if self.are_divided and mask.dim() > 1 else self.whole(mask)
        words = words_of_slice(TORCH, words, shards.start, shards.own_length)
        return resized(words, words.dim() - 1, (shards.own_length + 31) // 32)
