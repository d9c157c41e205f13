"""The top-k of sparse attention: indices of each row's best scores, in any order, and -1 behind them."""

from typing import Any

import torch
from torch import Tensor

from .. import _native, select
from .._frameworks import looked_up
from ._log import compile_once
from ._replacement import Keys, expect

# The rows whose page tables a check searches at once.
_CHECKED_ROWS = 256


def select_into(out: Tensor, scores: Tensor, *, max_length: int | None = None, **options: Any) -> None:
    """`select` with as many items as `out` has columns, in the form that a GPU serves with one launch."""
    expect(scores.dim() == 2 and out.dim() == 2, "scores and indices must have two dimensions")
    options = {name: value for name, value in options.items() if value is not None}
    max_length = min(max_length or scores.shape[1], scores.shape[1])
    if "page_table" in options:
        table = options["page_table"]
        expect(table.dim() == 2, "the page table must have two dimensions")
        if "page_rows" not in options and len(table) > len(scores):
            table = table[: len(scores)]
        max_length = min(max_length, table.shape[1] * options["page_size"])
        # A table with gaps would be copied.
        options["page_table"] = _widened(table, table.stride(0))
    if "starts" not in options:
        # The fastest path reads 16 bytes at a time, also at the end of the last row.
        scores = _widened(scores, scores.shape[1] + -scores.shape[1] % (16 // scores.element_size()))
    prepared_select(out, scores, max_length=max_length, **options)


def _widened(x: Tensor, width: int) -> Tensor:
    """The rows with the columns that follow them up to `width`, if the storage has these."""
    if width <= x.shape[1] or width > x.stride(0) or x.stride(1) != 1 or torch.compiler.is_compiling():
        return x
    end = x.storage_offset() + (len(x) - 1) * x.stride(0) + width
    return x.as_strided((len(x), width), x.stride()) if end * x.element_size() <= x.untyped_storage().nbytes() else x


def prepared_select(out: Any, scores: Any, *, raw_indices: Any = False, **options: Any) -> None:
    """The first call of a kind loads the kernels for all shapes: a server meets new ones while it answers."""
    k, names = out.shape[1], [name for name in options if name not in ("max_length", "page_size")]

    def prepare() -> None:
        shapes = [(rows, length) for rows in _steps(2**16) for length in _steps(max(scores.shape[1], 2**20))]
        given: Any = options
        outputs = False, out, raw_indices, False, False, False, False
        _native.prepare_select(looked_up("scores", scores), (scores, k, -1, True, False, given), outputs, shapes)

    what = "the indexer", scores.dtype, f"k={k}", *names, *(() if raw_indices is False else ("raw_indices",))
    compile_once(what, scores, prepare)
    select(scores, k, sorted=False, values=False, indices=out, raw_indices=raw_indices, **options)


def _steps(most: int) -> list[int]:
    """Four numbers in each power of two."""
    return sorted(
        {most, *(min(step << shift >> 2, most) for shift in range(most.bit_length()) for step in range(4, 8))}
    )


def keys_at(scores: Tensor, out: Tensor, places: Tensor, starts: Tensor | None = None) -> Keys:
    """The number of items in each row of `out`, and their scores. `places` are theirs from the start of the row."""
    columns, is_item = places.long() if starts is None else places.long() + starts[:, None], out != -1
    is_within = (columns >= 0) & (columns < scores.shape[1])
    keys = scores.gather(1, columns.where(is_within, 0)).double().where(is_within, torch.nan)
    keys = keys.where(is_item, -torch.inf).sort(descending=True).values
    return Keys(torch.cat([is_item.sum(1, keepdim=True).double(), keys], 1))


def unpaged(slots: Tensor, table: Tensor, page_size: int, lengths: Tensor, page_rows: Tensor | None = None) -> Tensor:
    """The places that a page table has translated to `slots`; -1 for a slot in no page of its row."""
    places = torch.empty_like(slots, dtype=torch.int64)
    for first in range(0, len(slots), _CHECKED_ROWS):
        rows = slice(first, min(first + _CHECKED_ROWS, len(slots)))
        entries = table[rows if page_rows is None else page_rows[rows].long()].long()
        # Entries behind the length are stale, and may repeat the others.
        is_used = torch.arange(table.shape[1], device=table.device) * page_size < lengths[rows, None]
        entries, pages = entries.where(is_used, 2**62).sort()
        wanted = slots[rows].long() // page_size
        at = torch.searchsorted(entries, wanted.contiguous()).clamp(max=table.shape[1] - 1)
        found = pages.gather(1, at) * page_size + slots[rows] % page_size
        places[rows] = found.where(entries.gather(1, at) == wanted, -1)
    return places
