"""`CLUSTER_TOPK_CHECK`: whether ours and the original select the same, and how long each takes."""

from collections import defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from statistics import median
from time import perf_counter
from typing import Any, NamedTuple

import torch
from torch import Tensor

from . import _log

# Some routers round their scores to bfloat16.
_TOLERANCE = 1e-2


class Keys(NamedTuple):
    """What a result has selected, in rows that do not depend on its order or on its choice among ties."""

    exact: Tensor
    rounded: Tensor | None = None


@dataclass
class _Tally:
    checked: int = 0
    differed: int = 0
    # Those of ours and of the original, in the latest calls.
    seconds: deque[tuple[float, float]] = field(default_factory=lambda: deque(maxlen=1000))


_tallies: defaultdict[str, _Tally] = defaultdict(_Tally)


def _now(tensors: list[Tensor]) -> float:
    # The current GPU may be another one, and to wait for it would end the capture of a graph there.
    for gpu in {tensor.device for tensor in tensors if tensor.is_cuda}:
        torch.cuda.synchronize(gpu)
    return perf_counter()


def timed(tensors: list[Tensor], function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> tuple[Any, float]:
    """The result of a call, and the seconds until the GPUs of its `tensors` have done their work."""
    began = _now(tensors)
    return function(*args, **kwargs), _now(tensors) - began


def compare(name: str, ours: Keys, theirs: Keys, seconds: tuple[float, float]) -> None:
    """Logs a difference, and the sum of all calls after 1, 10, 100 and so on."""
    tally = _tallies[name]
    tally.checked += 1
    for one, other, tolerance in zip(ours, theirs, (0.0, _TOLERANCE), strict=True):
        if one is None or other is None:
            continue
        differs = ~torch.isclose(one, other, rtol=tolerance, atol=0.0, equal_nan=True)
        if differs.any():
            tally.differed += 1
            row, column = differs.nonzero()[0].tolist()
            _log.logger.warning(
                "cluster_topk: %s differs in %d of %d rows. Row %d has %d other keys, first %r for the original's %r",
                *(name, differs.any(-1).sum(), len(differs), row, differs[row].sum()),
                *(one[row, column].item(), other[row, column].item()),
            )
            break
    # In the first call both compile their kernels.
    if tally.checked > 1:
        tally.seconds.append(seconds)
    if str(tally.checked).rstrip("0") == "1":
        text = f"{name}: {tally.differed} of {tally.checked} checked calls have differed"
        if tally.seconds:
            own, original = (1e6 * median(each) for each in zip(*tally.seconds, strict=True))
            text += f". The median call takes {own:.0f} us, and the original's {original:.0f} us"
        _log.inform(text)
