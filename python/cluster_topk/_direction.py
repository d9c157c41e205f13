"""Which arrays hold the smallest of something, so that their largest are not merged by mistake.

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
ADVICE = "pass largest=False, or largest=True for the largest among them"
_has_seen_smallest = False


@run_by_tracer
def _see_smallest() -> None:
    global _has_seen_smallest
    _has_seen_smallest = True


def _state(values: Any) -> object:
    """What changes if the array is written. None if only a wait for a GPU could tell."""
    if hasattr(values, "__array_interface__"):
        return values.flat[:64].tobytes()
    return values._version if hasattr(values, "is_inference") and not values.is_inference() else None


def remember(values: Any, largest: bool) -> None:
    if not largest:
        _see_smallest()
    if values is None or is_compiling():
        return
    if largest:
        # An array may be written again.
        SMALLEST.pop(id(values), None)
    else:
        SMALLEST[id(values)] = ref(values, partial(SMALLEST.pop, id(values))), _state(values)


@run_by_tracer
def _doubt() -> None:
    if _has_seen_smallest:
        warn(f"compiled code cannot tell whether it merges results of largest=False: {ADVICE}")


def are_smallest(parts: Sequence[Any]) -> bool:
    """Whether any of these arrays is known to be the values of a call with `largest=False`."""
    if is_compiling():
        _doubt()
        return False
    states = [state for part in parts if id(part) in SMALLEST and (state := _state(part)) == SMALLEST[id(part)][1]]
    if states and all(state is None for state in states):
        warn(f"these are results of largest=False, unless they have been written since: {ADVICE}")
        return False
    return bool(states)
