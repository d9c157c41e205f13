"""Shifts packed masks for rows that begin in the middle of an array: ragged rows, and rows with `starts`.

A boolean mask has one element for each key of the array, but the engines count a row's bits from the row's first key.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from .rows import ragged_rows, to_int64

if TYPE_CHECKING:
    from .._frameworks import Framework

# The most words or rows that the chunked loops process at once. It limits the size of their int64 temporaries.
_CHUNK_SIZE = 2**18


class Overlapping(NamedTuple):
    """A packed mask in which row `i` is `words[first_words[i] : first_words[i] + width]`. Rows may share words."""

    words: Any
    first_words: Any
    width: int


def from_begins(framework: Framework, packed: Any, length: int, options: Mapping[str, Any]) -> Any:
    """Shifts `packed` so that each row's mask begins at the row's first key, as given by `options`.

    `packed` has one bit for each of the `length` keys of the dimension that contains the rows. The result is a padded
    table with one mask per row. If that table would be large for ragged rows, the result is an `Overlapping` instead:
    either the rows' words back to back, or 32 shifted copies of `packed`.
    """
    with framework.device_context(packed):
        pairs = _word_pairs(framework, packed)
        if "starts" in options:
            starts = to_int64(framework, packed, "starts", options["starts"])
            return _padded_table(framework, pairs, starts, _row_length_bound(framework, starts, length, options))
        begins, ends = ragged_rows(framework, packed, options)
        rows, word_count = begins.shape[0], packed.shape[0]
        # Reading the lengths synchronises with a GPU. `max_length` avoids that, and a CUDA graph capture forbids it.
        uses_max_length = "max_length" in options and framework.is_on_gpu(packed)
        reads_lengths = rows and not uses_max_length and not framework.is_capturing(packed)
        longest = (ends - begins).max().tolist() if reads_lengths else int(options.get("max_length", length))
        longest = max(min(longest, length), 1)
        width = (longest + 31) // 32
        if rows * width <= _CHUNK_SIZE:
            return _padded_table(framework, pairs, begins, longest)
        if "offsets" in options or reads_lengths:
            max_words = 32 * word_count + rows
            first_words, total = _compact_layout(
                framework, begins, ends, longest, "int32" if max_words < 2**31 else "int64"
            )
            # Rows defined by `offsets` do not overlap, so this bound holds without reading the total from the device.
            total = word_count + rows if "offsets" in options else total.tolist()[0]
            if total <= max_words:
                return Overlapping(
                    _compact_words(framework, pairs, begins, first_words, total, width), first_words, width
                )
        return _shifted_copies(framework, pairs, begins.clip(0, length), width)


def slice_words(framework: Framework, packed: Any, start: int, length: int) -> Any:
    """Returns the packed mask for the keys `start` to `start + length - 1` of each row of `packed`."""
    first_word, word_count = start // 32, (length + 31) // 32
    pairs = _word_pairs(framework, packed[..., first_word : first_word + word_count + 1])
    return framework.converted(pairs[..., :word_count] >> (start % 32), "int32")


def _row_length_bound(framework: Framework, starts: Any, length: int, options: Mapping[str, Any]) -> int:
    """Returns an upper bound on the lengths of rows with these `starts`, without synchronising with a GPU."""
    longest = min(length, int(options.get("max_length", length)))
    if not framework.is_on_gpu(starts) and math.prod(starts.shape):
        name = "lengths" if "lengths" in options else "ends"
        sizes = to_int64(framework, starts, name, options[name]).clip(0, length)
        # The shapes differ if `next_n` rows share one end. The end itself is then the bound.
        if name == "ends" and sizes.shape == starts.shape:
            sizes = sizes - starts.clip(0, length)
        longest = min(longest, sizes.max().tolist())
    return max(longest, min(length, 1))


def _word_pairs(framework: Framework, packed: Any) -> Any:
    """Returns an int64 for each word, with the word in the low half and the next word in the high half.

    Shifting a pair to the right yields the 32 bits at any offset. Each row ends with an extra pair of zeros, which
    stands for all bits past its end.
    """
    *rows, count = packed.shape
    wide = framework.allocate(packed, (*rows, count + 2), "int64", 0)
    wide[..., :count] = packed
    return (wide[..., :-1] & 0xFFFFFFFF) | (wide[..., 1:] << 32)


def _words_at(framework: Framework, pairs: Any, bit_offsets: Any, row_offsets: Any = 0) -> Any:
    """Returns the 32 bits at each of `bit_offsets`. `row_offsets` locates each row in the flattened `pairs`."""
    indices = (bit_offsets >> 5).clip(0, pairs.shape[-1] - 1) + row_offsets
    return framework.converted(framework.module.take(pairs, indices) >> (bit_offsets & 31), "int32")


def _padded_table(framework: Framework, pairs: Any, begins: Any, longest: int) -> Any:
    """Returns a table with the mask of each row from its `begins` on, wide enough for `longest` keys."""
    *rows, pair_count = pairs.shape
    bit_offsets = begins.clip(0, 32 * pair_count)[..., None] + (framework.arange(pairs, (longest + 31) // 32) << 5)
    return _words_at(
        framework, pairs, bit_offsets, framework.arange(pairs, math.prod(rows)).reshape((*rows, 1)) * pair_count
    )


def _compact_layout(framework: Framework, begins: Any, ends: Any, longest: int, dtype: str) -> tuple[Any, Any]:
    """Lays out the rows' masks back to back, each with only the words that its row needs.

    Returns the index of each row's first word, and the total number of words as an array of one element.
    """
    rows = begins.shape[0]
    first_words, total = framework.allocate(begins, (rows,), dtype, None), framework.allocate(begins, (1,), "int64", 0)
    for first in range(0, rows, _CHUNK_SIZE):
        chunk = slice(first, first + _CHUNK_SIZE)
        word_counts = ((ends[chunk] - begins[chunk].clip(0, None)).clip(0, longest) + 31) >> 5
        end_words = framework.module.cumsum(word_counts, 0) + total
        first_words[chunk], total = end_words - word_counts, end_words[-1:]
    return first_words, total


def _compact_words(framework: Framework, pairs: Any, begins: Any, first_words: Any, total: int, width: int) -> Any:
    """Returns the `total` words of a `_compact_layout`, plus `width` zeros so that no row reads past the end."""
    module, words = framework.module, framework.allocate(pairs, (total + width,), "int32", 0)
    for first in range(0, total, _CHUNK_SIZE):
        indices = framework.arange(pairs, min(_CHUNK_SIZE, total - first)) + first
        search_keys = framework.converted(indices, framework.dtype_name(first_words.dtype))
        rows = (module.searchsorted(first_words, search_keys, side="right") - 1).clip(0, None)
        bit_offsets = module.take(begins, rows).clip(0, None) + ((indices - module.take(first_words, rows)) << 5)
        words[first : first + indices.shape[0]] = _words_at(framework, pairs, bit_offsets)
    return words


def _shifted_copies(framework: Framework, pairs: Any, begins: Any, width: int) -> Overlapping:
    """Returns 32 copies of the mask, shifted by 0 to 31 bits, so that every row is word-aligned in one of them.

    Unlike the other layouts, this one does not grow when rows overlap.
    """
    count = pairs.shape[0]
    words = framework.allocate(pairs, (32 * count + width,), "int32", 0)
    for shift in range(32):
        words[shift * count : (shift + 1) * count] = pairs >> shift
    return Overlapping(words, (begins & 31) * count + (begins >> 5), width)
