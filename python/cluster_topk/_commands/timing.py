"""The benchmark of `python -m cluster_topk`, which times `topk` and, if torch is installed, `torch.topk`."""

import time
from collections.abc import Callable
from functools import partial
from typing import Any

from .. import topk
from .._torch.timing import compared_calls, graph_timer

# Shapes as (rows, length, k), typical of expert routing, vocabularies, sparse attention and vector search.
SHAPES = [
    *[(8, 256, 8), (16_384, 256, 8), (262_144, 16, 2), (1024, 4096, 16)],
    *[(1, 151_936, 20), (128, 151_936, 50), (1, 131_072, 2048), (64, 131_072, 2048)],
    *[(256, 32_000, 1), (16, 1_000_000, 100), (1, 16_000_000, 1000), (8, 100_000, 50_000)],
]


def _time_on_cpu(call: Callable[[], object]) -> float:
    start = time.perf_counter()
    call()
    return time.perf_counter() - start


def min_times(timers: list[Callable[[], float]], seconds: float) -> list[float]:
    """Returns each timer's shortest time. The timers alternate, so that other load on the machine affects all alike."""
    deadline = time.monotonic() + seconds
    rounds = [[timer() for timer in timers]]
    while time.monotonic() < deadline and len(rounds) < 100:
        rounds.append([timer() for timer in timers])
    return list(map(min, zip(*rounds, strict=True)))


def time_with_torch(
    torch: Any, gpu: int | None, shape: tuple[int, int, int], seconds: float
) -> tuple[list[float], bool]:
    """Returns the times of `topk` and `torch.topk` in seconds, and whether their results agree."""
    with compared_calls(torch, topk, gpu, shape) as (calls, is_right):
        timers = [partial(_time_on_cpu, call) if gpu is None else graph_timer(torch, call) for call in calls]
        return min_times(timers, seconds), is_right


def time_with_numpy(numpy: Any, shape: tuple[int, int, int], seconds: float) -> tuple[list[float], bool]:
    """Returns the time of `topk` on the CPU in seconds, and whether its values agree with NumPy's."""
    *size, k = shape
    x = numpy.random.default_rng(0).random(size, "float32")
    expected = numpy.sort(numpy.partition(x, -k)[:, -k:])[:, ::-1]
    return min_times([partial(_time_on_cpu, partial(topk, x, k))], seconds), bool((topk(x, k).values == expected).all())
