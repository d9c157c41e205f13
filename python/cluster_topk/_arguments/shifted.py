"""Words for rows that begin elsewhere than their array does. The engines count a row's bits from its first key."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from .rows import ragged_rows, to_int64

if TYPE_CHECKING:
    from .._frameworks import Framework

# So many words or rows are computed at once, in several arrays of int64.
_PIECE = 2**18


class Overlapping(NamedTuple):
    """A mask whose rows have `width` words each, and begin at their `first_words` in one array of `words`."""

    words: Any
    first_words: Any
    width: int


def from_begins(framework: Framework, packed: Any, length: int, options: Mapping[str, Any]) -> Any:
    """The mask for the rows that the options name. `packed` has a bit for each of the `length` keys they lie in."""
    with framework.device_context(packed):
        pairs = _pairs(framework, packed)
        if "starts" in options:
            starts = to_int64(framework, packed, "starts", options["starts"])
            return _padded(framework, pairs, starts, _longest_window(framework, starts, length, options))
        begins, ends = ragged_rows(framework, packed, options)
        rows, count = begins.shape[0], packed.shape[0]
        # A capture cannot wait for the lengths.
        is_bounded = "max_length" in options and framework.is_on_gpu(packed)
        waits = rows and not is_bounded and not framework.is_capturing(packed)
        longest = (ends - begins).max().tolist() if waits else int(options.get("max_length", length))
        longest = max(min(longest, length), 1)
        width = (longest + 31) // 32
        if rows * width <= _PIECE:
            return _padded(framework, pairs, begins, longest)
        if "offsets" in options or waits:
            most = 32 * count + rows
            first_words, total = _first_words(framework, begins, ends, longest, "int32" if most < 2**31 else "int64")
            # Rows between offsets do not overlap.
            total = count + rows if "offsets" in options else total.tolist()[0]
            if total <= most:
                return Overlapping(
                    _consecutive(framework, pairs, begins, first_words, total, width), first_words, width
                )
        return _in_copies(framework, pairs, begins.clip(0, length), width)


def slice_words(framework: Framework, packed: Any, start: int, length: int) -> Any:
    """The words for the `length` keys from `start` on in each row."""
    first, count = start // 32, (length + 31) // 32
    pairs = _pairs(framework, packed[..., first : first + count + 1])
    return framework.converted(pairs[..., :count] >> (start % 32), "int32")


def _longest_window(framework: Framework, starts: Any, length: int, options: Mapping[str, Any]) -> int:
    """A bound of the lengths of rows with these `starts`. It does not wait for a GPU."""
    longest = min(length, int(options.get("max_length", length)))
    if not framework.is_on_gpu(starts) and math.prod(starts.shape):
        name = "lengths" if "lengths" in options else "ends"
        sizes = to_int64(framework, starts, name, options[name]).clip(0, length)
        # With `next_n` several rows share an end.
        if name == "ends" and sizes.shape == starts.shape:
            sizes = sizes - starts.clip(0, length)
        longest = min(longest, sizes.max().tolist())
    return max(longest, min(length, 1))


def _pairs(framework: Framework, packed: Any) -> Any:
    """Each word with the next one above it, as int64. A last pair of zeros serves all bits beyond the end."""
    *rows, count = packed.shape
    wide = framework.allocate(packed, (*rows, count + 2), "int64", 0)
    wide[..., :count] = packed
    return (wide[..., :-1] & 0xFFFFFFFF) | (wide[..., 1:] << 32)


def _words_at(framework: Framework, pairs: Any, bits: Any, first_pairs: Any = 0) -> Any:
    """The words that begin at these `bits` of the rows of `pairs` that begin at the `first_pairs`."""
    places = (bits >> 5).clip(0, pairs.shape[-1] - 1) + first_pairs
    return framework.converted(framework.module.take(pairs, places) >> (bits & 31), "int32")


def _padded(framework: Framework, pairs: Any, begins: Any, longest: int) -> Any:
    """Each row has the words of the `longest`."""
    *rows, count = pairs.shape
    bits = begins.clip(0, 32 * count)[..., None] + (framework.arange(pairs, (longest + 31) // 32) << 5)
    return _words_at(framework, pairs, bits, framework.arange(pairs, math.prod(rows)).reshape((*rows, 1)) * count)


def _first_words(framework: Framework, begins: Any, ends: Any, longest: int, dtype: str) -> tuple[Any, Any]:
    """Where the words of each row begin if it has only those that it needs, and in an array how many all have."""
    rows = begins.shape[0]
    first_words, total = framework.allocate(begins, (rows,), dtype, None), framework.allocate(begins, (1,), "int64", 0)
    for first in range(0, rows, _PIECE):
        piece = slice(first, first + _PIECE)
        counts = ((ends[piece] - begins[piece].clip(0, None)).clip(0, longest) + 31) >> 5
        behind = framework.module.cumsum(counts, 0) + total
        first_words[piece], total = behind - counts, behind[-1:]
    return first_words, total


def _consecutive(framework: Framework, pairs: Any, begins: Any, first_words: Any, total: int, width: int) -> Any:
    """The `total` words of such rows, and room for the `width` of the last."""
    module, words = framework.module, framework.allocate(pairs, (total + width,), "int32", 0)
    for first in range(0, total, _PIECE):
        places = framework.arange(pairs, min(_PIECE, total - first)) + first
        numbers = framework.converted(places, framework.dtype_name(first_words.dtype))
        rows = (module.searchsorted(first_words, numbers, side="right") - 1).clip(0, None)
        bits = module.take(begins, rows).clip(0, None) + ((places - module.take(first_words, rows)) << 5)
        words[first : first + places.shape[0]] = _words_at(framework, pairs, bits)
    return words


def _in_copies(framework: Framework, pairs: Any, begins: Any, width: int) -> Overlapping:
    """For rows that may overlap. Each begins at one of the 32 bits of a word, so all lie in 32 shifted copies."""
    count = pairs.shape[0]
    words = framework.allocate(pairs, (32 * count + width,), "int32", 0)
    for shift in range(32):
        words[shift * count : (shift + 1) * count] = pairs >> shift
    return Overlapping(words, (begins & 31) * count + (begins >> 5), width)
