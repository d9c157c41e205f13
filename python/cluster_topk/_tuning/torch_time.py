"""Times in a CUDA graph of torch."""

from collections.abc import Callable
from functools import partial
from statistics import median
from typing import Any

# The calls in a CUDA graph.
_CALLS = 10


def in_graph(torch: Any, call: Callable[[], object]) -> Callable[[], float]:
    """Times the call in a graph, and so without the host."""
    graph = torch.cuda.CUDAGraph()
    start = torch.cuda.Event(enable_timing=True)
    end = torch.cuda.Event(enable_timing=True)
    with torch.cuda.graph(graph):
        for _ in range(_CALLS):
            call()

    def seconds() -> float:
        start.record()
        graph.replay()
        end.record()
        end.synchronize()
        return float(start.elapsed_time(end)) / 1e3 / _CALLS

    return seconds


def of_topk(torch: Any, x: Any, k: int, *, is_sorted: bool) -> float:
    """The seconds of `torch.topk` on a GPU."""
    with torch.cuda.device(x.device):
        call = partial(torch.topk, x, k, sorted=is_sorted)
        call()
        timer = in_graph(torch, call)
        # The first launch fills the caches, and the median of the others is what the tuner takes, too.
        timer()
        return median(timer() for _ in range(5))
