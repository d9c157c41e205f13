"""Notices if results of `largest=False` or `by_magnitude=True` are merged without that keyword.

A result cannot carry this itself: programs unpack it, and torch traces no subclass of a named tuple. So this module
keeps a record of each such array of values. Compiled code has no real arrays to record. There it only notes that the
keyword has been used at all, and warns.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple
from weakref import ref

from ._frameworks import is_compiling
from ._warn import run_by_tracer, warn

ADVICE = "pass largest=False, or largest=True for the largest among them"
_ADVICE_ON_MAGNITUDES = "pass by_magnitude=True, or by_magnitude=False to compare them with their signs"


class _Record(NamedTuple):
    # A weak reference, whose callback removes the record when the array is freed.
    reference: object
    # The `_state` of the array when it was returned.
    state: object
    is_packed: bool


# By the `id` of an array of values.
SMALLEST: dict[int, _Record] = {}
MAGNITUDES: dict[int, _Record] = {}
# Which of "largest=False" and "by_magnitude=True" any call of this process has had.
_used_keywords: set[str] = set()


@run_by_tracer
def _note_use(keyword: str) -> None:
    _used_keywords.add(keyword)


@run_by_tracer
def _warn_if_ever_used(keyword: str, advice: str) -> None:
    if keyword in _used_keywords:
        warn(f"compiled code cannot tell whether it merges results of {keyword}: {advice}")


def _state(values: Any) -> object:
    """Something that changes if the array is written. None if only a wait for a GPU could tell."""
    if hasattr(values, "__array_interface__"):
        return values.flat[:64].tobytes()
    if hasattr(values, "is_inference") and not values.is_inference():
        return values._version
    return None


def _add_record(records: dict[int, _Record], values: Any, is_packed: bool) -> None:
    remove_record = partial(records.pop, id(values))
    records[id(values)] = _Record(ref(values, remove_record), _state(values), is_packed)


def remember(values: Any, largest: bool, by_magnitude: bool | None = False, *, is_packed: bool = False) -> None:
    """Records how the `values` that a call returns were selected."""
    if not largest:
        _note_use("largest=False")
    if by_magnitude:
        _note_use("by_magnitude=True")
    if values is None or is_compiling():
        return
    # As `out`, the array may have a record of an earlier call.
    if largest:
        SMALLEST.pop(id(values), None)
    else:
        _add_record(SMALLEST, values, is_packed)
    if by_magnitude:
        _add_record(MAGNITUDES, values, is_packed)
    else:
        MAGNITUDES.pop(id(values), None)


def _current_records(records: dict[int, _Record], parts: Sequence[Any]) -> list[_Record]:
    """The records of these arrays, except of those that are known to have been written since."""
    current = []
    for part in parts:
        record = records.get(id(part))
        if record is not None and record.state == _state(part):
            current.append(record)
    return current


def check_for_smallest(parts: Sequence[Any]) -> bool:
    """Whether any of these arrays is certain to hold rows of a call with `largest=False`. Warns of weaker signs."""
    if is_compiling():
        _warn_if_ever_used("largest=False", ADVICE)
        return False
    records = _current_records(SMALLEST, parts)
    if not records:
        return False
    unchanged = [record for record in records if record.state is not None]
    if not unchanged:
        warn(f"these are results of largest=False, unless they have been written since: {ADVICE}")
        return False
    if all(record.is_packed for record in unchanged):
        # Released versions merge these without complaint, so a program may mean it.
        warn(f"these are results of largest=False: {ADVICE}")
        return False
    return True


def check_for_magnitudes(parts: Sequence[Any]) -> None:
    """Warns if any of these arrays, which are to be compared with their signs, was selected by magnitude."""
    if is_compiling():
        _warn_if_ever_used("by_magnitude=True", _ADVICE_ON_MAGNITUDES)
    elif _current_records(MAGNITUDES, parts):
        warn(f"these are results of by_magnitude=True: {_ADVICE_ON_MAGNITUDES}")
