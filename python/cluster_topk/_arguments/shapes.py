"""Which shapes broadcast to another, and what a program can write if its array has a similar one."""

from collections.abc import Sequence


def broadcasts(given: Sequence[int], shape: Sequence[int]) -> bool:
    """As in torch and NumPy, the last dimensions line up."""
    pairs = zip(reversed(given), reversed(shape), strict=False)
    return len(given) <= len(shape) and all(one in (1, other) for one, other in pairs)


def readings(given: Sequence[int], shape: Sequence[int], last_place: int) -> list[tuple[int, ...]]:
    """The shapes that broadcast to `shape`, and differ from `given` by one run of 1s up to the `last_place`."""
    missing = len(shape) - len(given)
    found = []
    for place in range(last_place + 1):
        before, behind = tuple(given[:place]), tuple(given[place:])
        if missing >= 0:
            reading = (*before, *[1] * missing, *behind)
        elif behind[:-missing] == (1,) * -missing:
            reading = (*before, *behind[-missing:])
        else:
            continue
        if broadcasts(reading, shape) and reading not in found:
            found.append(reading)
    return found
