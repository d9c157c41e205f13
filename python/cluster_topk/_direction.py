"""Which arrays hold the smallest or a selection by magnitude, so that they are not merged in another order by mistake.

A result cannot say so itself: programs unpack it, and torch traces no subclass of a named tuple.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any
from weakref import ref

from ._frameworks import is_compiling
from ._warn import run_by_tracer, warn

# By the id of the array, for as long as it lives: a weak reference, and its `_state`.
SMALLEST: dict[int, tuple[object, object]] = {}
MAGNITUDES: dict[int, tuple[object, object]] = {}
ADVICE = "pass largest=False, or largest=True for the largest among them"
_OF_MAGNITUDES = "pass by_magnitude=True, or by_magnitude=False to compare them with their signs"
_has_seen_smallest = False
_has_seen_magnitudes = False


@run_by_tracer
def _see_smallest() -> None:
    global _has_seen_smallest
    _has_seen_smallest = True


@run_by_tracer
def _see_magnitudes() -> None:
    global _has_seen_magnitudes
    _has_seen_magnitudes = True


def _state(values: Any) -> object:
    """What changes if the array is written. None if only a wait for a GPU could tell."""
    if hasattr(values, "__array_interface__"):
        return values.flat[:64].tobytes()
    return values._version if hasattr(values, "is_inference") and not values.is_inference() else None


def remember(values: Any, largest: bool, by_magnitude: bool | None = False) -> None:
    if not largest:
        _see_smallest()
    if by_magnitude:
        _see_magnitudes()
    if values is None or is_compiling():
        return
    for known, belongs in ((SMALLEST, not largest), (MAGNITUDES, by_magnitude)):
        if belongs:
            known[id(values)] = ref(values, partial(known.pop, id(values))), _state(values)
        else:
            # An array may be written again.
            known.pop(id(values), None)


def _unchanged(known: dict[int, tuple[object, object]], parts: Sequence[Any]) -> list[object]:
    """The states of the known ones among these arrays, unless they are known to have been written since."""
    return [state for part in parts if id(part) in known and (state := _state(part)) == known[id(part)][1]]


@run_by_tracer
def _doubt() -> None:
    if _has_seen_smallest:
        warn(f"compiled code cannot tell whether it merges results of largest=False: {ADVICE}")


def are_smallest(parts: Sequence[Any]) -> bool:
    """Whether any of these arrays is known to be the values of a call with `largest=False`."""
    if is_compiling():
        _doubt()
        return False
    states = _unchanged(SMALLEST, parts)
    if states and all(state is None for state in states):
        warn(f"these are results of largest=False, unless they have been written since: {ADVICE}")
        return False
    return bool(states)


@run_by_tracer
def _doubt_magnitudes() -> None:
    if _has_seen_magnitudes:
        warn(f"compiled code cannot tell whether it merges results of by_magnitude=True: {_OF_MAGNITUDES}")


def check_for_magnitudes(parts: Sequence[Any]) -> None:
    """Warns if any of these arrays, which are to be compared with their signs, was selected by magnitude."""
    if is_compiling():
        _doubt_magnitudes()
    elif _unchanged(MAGNITUDES, parts):
        warn(f"these are results of by_magnitude=True: {_OF_MAGNITUDES}")
