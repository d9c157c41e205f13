"""Rows that are sharded along `dim` and never gathered: the ranks exchange only each shard's best items."""

from typing import Any

import torch
from torch import Tensor

from ..._arguments.masks import has_words
from ..._arguments.scalars import MAX_K
from ..._arguments.shifted import slice_words
from ..framework import TORCH
from ..probes import guard_or_false, is_compiling
from .rows import Rows
from .shards import Shards, chunk_lengths, has_shards, resized

# Up to this `k`, ranks send candidates even if their shards would take fewer bytes. The choice is then independent of
# the tensor's shape, on which the ranks may disagree (see `Shards`). For a larger `k`, CPU ranks compare their choices.
MAX_K_FOR_ANY_SHARDS = 2048
# A candidate's column is sent as int32.
_COLUMN_BYTES = 4


def sends_candidates(x: Any, dim: int, k: Any, id_offset: int = 0) -> bool:
    """Returns whether the ranks exchange `k` candidates per row instead of their shards.

    A call with an invalid `k` or `id_offset` gathers the shards, so that every rank raises the plain call's error.
    """
    if not (has_shards(x, dim) and k is not None and guard_or_false(k > 0) and guard_or_false(id_offset >= 0)):
        return False
    if not guard_or_false(id_offset + x.shape[dim] <= MAX_K):
        return False
    key_bytes = x.dtype.itemsize
    return guard_or_false(k <= MAX_K_FOR_ANY_SHARDS) or guard_or_false(
        k * (key_bytes + _COLUMN_BYTES) < chunk_lengths(x, dim, x.shape[dim])[0] * key_bytes
    )


def logits_at(shard: Tensor, columns: Tensor) -> Tensor:
    """Returns the logits in these columns of the last dimension. A negative column gives -inf."""
    if shard.shape[-1] == 0:
        shard = shard.sum(-1, keepdim=True)
    return shard.gather(-1, columns.clamp(min=0)).masked_fill(columns < 0, -torch.inf)


class SplitRows(Rows):
    """`Rows` whose `keys` hold only this rank's shard of each row. The candidates are exchanged through `shards`."""

    def __init__(self, x: Any, dim: int, *ks: Any) -> None:
        """Takes in `ks` the values of `k` that led the call to send candidates. None stands for no top-k."""
        super().__init__(x, dim)
        if any(k is not None and not guard_or_false(k <= MAX_K_FOR_ANY_SHARDS) for k in ks):
            self.shards.expect_all_to_send_candidates()

    def _keys_from_shard(self, shard: Tensor, shards: Shards) -> Tensor:
        self.shards = shards
        return shard

    def assume_chunks(self, dim: int) -> None:
        if dim == self.dim:
            self.shards.assume_chunks()
        else:
            super().assume_chunks(dim)

    def local_mask(self, mask: Tensor, max_length: Any = None) -> Any:
        """Returns the mask for this rank's shard. Eager calls defer errors, so that all ranks reach the exchange."""
        try:
            return self._slice_mask(mask, max_length)
        except (TypeError, ValueError) as error:
            if is_compiling():
                raise
            # If the ranks disagree about the tensor's shape, the mask may fit on some of them.
            self.shards.raise_after_exchange(error)
            return None

    def _slice_mask(self, mask: Tensor, max_length: Any) -> Tensor:
        shards = self.shards
        if mask.dtype == torch.bool:
            mask = self._align_boolean_mask(mask)
            shard_mask = self._local_boolean_mask(mask, self.x.placements)
            if mask.shape[self.dim] == 1 and shards.total != 1:
                return shard_mask
            shards.assume_length(shard_mask.shape[self.dim])
            return resized(shard_mask, self.dim, shards.local_length)
        words = super().local_mask(mask, max_length)
        if not has_words(TORCH, words):
            # The local call rejects it on every rank.
            return words
        words = slice_words(TORCH, words, shards.assume_chunks(), shards.local_length)
        return resized(words, words.dim() - 1, (shards.local_length + 31) // 32)
