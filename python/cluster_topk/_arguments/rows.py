"""Where rows begin and end, as arrays on the device of the keys. The native module has checked the options."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .._frameworks import Framework

# Beyond all keys, and far from an overflow.
_FAR = 2**61


def to_int64(framework: Framework, like: Any, name: str, given: Any) -> Any:
    """An option as int64."""
    if isinstance(given, (list, tuple)):
        return framework.listed(like, name, given, "int64")
    dtype = framework.dtype_name(given.dtype)
    wide = framework.plain(given) if dtype == "int64" else framework.converted(given, "int64")
    if dtype != "uint64":
        return wide
    # A number that has wrapped around stays beyond all keys.
    with framework.device_context(wide):
        return framework.module.where(wide < 0, _FAR, wide)


def ragged_rows(framework: Framework, like: Any, options: Mapping[str, Any]) -> tuple[Any, Any]:
    """Where they begin and end."""
    if options.get("offsets") is not None:
        offsets = to_int64(framework, like, "offsets", options["offsets"])
        return offsets[:-1], offsets[1:]
    return to_int64(framework, like, "begins", options["begins"]), to_int64(framework, like, "ends", options["ends"])


def expand_group_sizes(framework: Framework, sizes: Any, next_n: int, rows: Sequence[int]) -> Any:
    """Returns the length or end of each row, given the int64 `sizes` of the last row in each group of `next_n`."""
    return (sizes.clip(0, _FAR)[..., None] - (next_n - 1) + framework.arange(sizes, next_n)).reshape(tuple(rows))


def _windows(framework: Framework, x: Any, options: Mapping[str, Any], rows: Sequence[int]) -> tuple[Any, Any]:
    """The begin and the length of each row, in whichever form the call has them. Only ragged rows need the first."""
    if options.get("offsets") is not None or options.get("begins") is not None:
        begins, ends = ragged_rows(framework, x, options)
        # A kernel takes a negative begin for 0.
        begins = begins.clip(0, _FAR)
        return begins, ends.clip(0, _FAR) - begins
    name = "ends" if options.get("lengths") is None else "lengths"
    if options.get(name) is None:
        return None, framework.allocate(x, tuple(rows), "int64", _FAR)
    lengths = to_int64(framework, x, name, options[name]).clip(0, _FAR)
    next_n = int(options.get("next_n") or 1)
    if next_n > 1:
        lengths = expand_group_sizes(framework, lengths, next_n, rows)
    if name == "ends":
        lengths = lengths - to_int64(framework, x, "starts", options["starts"]).clip(0, _FAR)
    return None, lengths


def rows_in_pages(
    framework: Framework, x: Any, options: Mapping[str, Any], rows: Sequence[int], slots: int
) -> tuple[Any, Any]:
    """Ends each row before its first key without one of the `slots` of its page table, behind an array of offsets.

    Returns the begins and the ends of ragged rows, and for others None and their lengths.
    """
    with framework.device_context(x):
        begins, lengths = _windows(framework, x, options, rows)
        offsets = to_int64(framework, x, "index_offsets", options["index_offsets"])
        lengths = lengths.clip(None, framework.module.where(offsets < 0, 0, slots - offsets.clip(0, None)))
        return begins, lengths if begins is None else begins + lengths


def row_starts(framework: Framework, like: Any, dimensions: Sequence[tuple[int, int]], dtype: str) -> Any:
    """The key with which each row of a view begins. `dimensions` has the count and the pitch of those that number its
    rows, the innermost first."""
    shape = tuple(count for count, _ in reversed(dimensions))
    terms = [
        framework.arange(like, count, pitch, dtype).reshape((count, *[1] * place))
        for place, (count, pitch) in enumerate(dimensions)
        if pitch > 0
    ]
    with framework.device_context(like):
        return framework.module.broadcast_to(sum(terms[1:], terms[0]), shape)
