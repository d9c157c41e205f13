"""Which arrays hold the smallest of something, so that their largest are not merged by mistake.

A result cannot say so itself: programs unpack it, and torch traces no subclass of a named tuple.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any
from weakref import ref

from ._frameworks import is_compiling
from ._warn import run_by_tracer, warn

# By the id of the array, for as long as it lives.
SMALLEST: dict[int, object] = {}
ADVICE = "pass largest=False, or largest=True for the largest among them"
_has_seen_smallest = False


@run_by_tracer
def _see_smallest() -> None:
    global _has_seen_smallest
    _has_seen_smallest = True


def remember(values: Any, largest: bool) -> None:
    if not largest:
        _see_smallest()
    if values is None or is_compiling():
        return
    if largest:
        # An array may be written again.
        SMALLEST.pop(id(values), None)
    else:
        SMALLEST[id(values)] = ref(values, partial(SMALLEST.pop, id(values)))


@run_by_tracer
def _doubt() -> None:
    if _has_seen_smallest:
        warn(f"compiled code cannot tell whether it merges results of largest=False: {ADVICE}")


def are_smallest(parts: Sequence[Any]) -> bool:
    """Whether any of these arrays is known to be the values of a call with `largest=False`."""
    if is_compiling():
        _doubt()
        return False
    return any(id(part) in SMALLEST for part in parts)
