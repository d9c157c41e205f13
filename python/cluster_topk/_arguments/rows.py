"""Computes where rows begin and end, as arrays on the keys' device. The native module validates the options."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .._frameworks import Framework

# Positions are clamped to this value. It exceeds any row length, but a sum of two still fits in int64.
_MAX_POS = 2**61


def to_int64(framework: Framework, like: Any, name: str, value: Any) -> Any:
    """Converts the option `name`, which is a list or an integer array, to an int64 array."""
    if isinstance(value, (list, tuple)):
        return framework.listed(like, name, value, "int64")
    dtype = framework.dtype_name(value.dtype)
    result = framework.plain(value) if dtype == "int64" else framework.converted(value, "int64")
    if dtype != "uint64":
        return result
    # A uint64 of 2^63 or more has become negative, but must still point past the last key.
    with framework.device_context(result):
        return framework.module.where(result < 0, _MAX_POS, result)


def ragged_rows(framework: Framework, like: Any, options: Mapping[str, Any]) -> tuple[Any, Any]:
    """Returns the begins and ends of ragged rows as int64 arrays, from `offsets` or from `begins` and `ends`."""
    if options.get("offsets") is not None:
        offsets = to_int64(framework, like, "offsets", options["offsets"])
        return offsets[:-1], offsets[1:]
    return to_int64(framework, like, "begins", options["begins"]), to_int64(framework, like, "ends", options["ends"])


def expand_group_sizes(framework: Framework, sizes: Any, next_n: int, rows: Sequence[int]) -> Any:
    """Returns the length or end of each row, given the int64 `sizes` of the last row in each group of `next_n`."""
    return (sizes.clip(0, _MAX_POS)[..., None] - (next_n - 1) + framework.arange(sizes, next_n)).reshape(tuple(rows))


def _row_extents(framework: Framework, x: Any, options: Mapping[str, Any], rows: Sequence[int]) -> tuple[Any, Any]:
    """Returns the begin and length of each row, whichever options define them. `rows` is the batch shape.

    The begins are None unless the rows are ragged. A row that no option limits gets the length `_MAX_POS`.
    """
    if options.get("offsets") is not None or options.get("begins") is not None:
        begins, ends = ragged_rows(framework, x, options)
        # The kernels treat a negative begin as 0.
        begins = begins.clip(0, _MAX_POS)
        return begins, ends.clip(0, _MAX_POS) - begins
    name = "ends" if options.get("lengths") is None else "lengths"
    if options.get(name) is None:
        return None, framework.allocate(x, tuple(rows), "int64", _MAX_POS)
    lengths = to_int64(framework, x, name, options[name]).clip(0, _MAX_POS)
    next_n = int(options.get("next_n") or 1)
    if next_n > 1:
        lengths = expand_group_sizes(framework, lengths, next_n, rows)
    if name == "ends":
        lengths = lengths - to_int64(framework, x, "starts", options["starts"]).clip(0, _MAX_POS)
    return None, lengths


def rows_in_pages(
    framework: Framework, x: Any, options: Mapping[str, Any], rows: Sequence[int], slots: int
) -> tuple[Any, Any]:
    """Shortens each row so that its indices, plus the array `index_offsets`, stay within its page table.

    `slots` is the number of keys that the table covers, and `rows` is the batch shape. A row with a negative offset
    becomes empty. Returns `(begins, ends)` for ragged rows, and `(None, lengths)` for other rows.
    """
    with framework.device_context(x):
        begins, lengths = _row_extents(framework, x, options, rows)
        offsets = to_int64(framework, x, "index_offsets", options["index_offsets"])
        lengths = lengths.clip(None, framework.module.where(offsets < 0, 0, slots - offsets.clip(0, None)))
        return begins, lengths if begins is None else begins + lengths


def row_starts(framework: Framework, like: Any, dimensions: Sequence[tuple[int, int]], dtype: str) -> Any:
    """Returns the position of each row's first key in a strided view, in elements.

    `dimensions` has the size (`count`) and stride (`pitch`) of each batch dimension, innermost first.
    """
    shape = tuple(count for count, _ in reversed(dimensions))
    terms = [
        framework.arange(like, count, pitch, dtype).reshape((count, *[1] * inner_dims))
        for inner_dims, (count, pitch) in enumerate(dimensions)
        if pitch > 0
    ]
    with framework.device_context(like):
        return framework.module.broadcast_to(sum(terms[1:], terms[0]), shape)
