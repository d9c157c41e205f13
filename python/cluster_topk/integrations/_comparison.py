"""Implements `CLUSTER_TOPK_CHECK`, which compares the results and times of our function and the original."""

from collections import defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from statistics import median
from time import perf_counter
from typing import Any, NamedTuple

import torch
from torch import Tensor

from . import _log

# The relative tolerance for `ComparableKeys.approximate`. Some routers round their scores to bfloat16.
_TOLERANCE = 1e-2


class ComparableKeys(NamedTuple):
    """The values that a call has selected, as one sorted row for each input row.

    Two correct results give the same rows, even if they differ in their output order or their choice among ties.
    """

    # Values that must be equal.
    exact: Tensor
    # Values that may differ by rounding, such as a router's weights.
    approximate: Tensor | None = None


@dataclass
class _Tally:
    """The statistics of one replaced function."""

    checked: int = 0
    differed: int = 0
    # The times of our function and of the original, for the most recent calls.
    seconds: deque[tuple[float, float]] = field(default_factory=lambda: deque(maxlen=1000))


_tallies: defaultdict[str, _Tally] = defaultdict(_Tally)


def _synchronized_time(tensors: list[Tensor]) -> float:
    # Synchronise only the tensors' GPUs. The current GPU may be a different one that is capturing a CUDA graph, and
    # synchronising it would abort the capture.
    for gpu in {tensor.device for tensor in tensors if tensor.is_cuda}:
        torch.cuda.synchronize(gpu)
    return perf_counter()


def timed_call(tensors: list[Tensor], function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> tuple[Any, float]:
    """Calls `function`, and returns its result and the seconds until the GPUs of `tensors` have finished."""
    start = _synchronized_time(tensors)
    return function(*args, **kwargs), _synchronized_time(tensors) - start


def compare(name: str, ours: ComparableKeys, original: ComparableKeys, seconds: tuple[float, float]) -> None:
    """Logs a warning if the keys differ, and a summary after 1, 10, 100, … calls.

    `seconds` holds the time of our function, followed by the time of the original.
    """
    tally = _tallies[name]
    tally.checked += 1
    for our_keys, original_keys, tolerance in zip(ours, original, (0.0, _TOLERANCE), strict=True):
        if our_keys is None or original_keys is None:
            continue
        differs = ~torch.isclose(our_keys, original_keys, rtol=tolerance, atol=0.0, equal_nan=True)
        if differs.any():
            tally.differed += 1
            row, column = differs.nonzero()[0].tolist()
            _log.logger.warning(
                "cluster_topk: %s differs in %d of %d rows. Row %d has %d other keys, first %r for the original's %r",
                *(name, differs.any(-1).sum(), len(differs), row, differs[row].sum()),
                *(our_keys[row, column].item(), original_keys[row, column].item()),
            )
            break
    # Ignore the times of the first call, in which both functions compile their kernels.
    if tally.checked > 1:
        tally.seconds.append(seconds)
    # True if the count is a power of ten.
    if str(tally.checked).rstrip("0") == "1":
        text = f"{name}: {tally.differed} of {tally.checked} checked calls have differed"
        if tally.seconds:
            our_median, original_median = (1e6 * median(times) for times in zip(*tally.seconds, strict=True))
            text += f". The median call takes {our_median:.0f} us, and the original's {original_median:.0f} us"
        _log.info(text)
