"""Benchmarking helpers for the command-line tools and the tuner. The caller imports `torch` and passes it in."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from statistics import median
from typing import Any

_CALLS_PER_GRAPH = 10


def gpu_count(torch: Any) -> int:
    """Returns the number of GPUs that torch can use, or 0 if `torch` is None."""
    return int(torch.cuda.device_count()) if torch and torch.cuda.is_available() else 0


def random_keys(torch: Any, shape: tuple[int, int], dtype: str, gpu: int | None) -> Any:
    return torch.randn(shape, dtype=getattr(torch, dtype), device="cpu" if gpu is None else f"cuda:{gpu}")


def free_cache(torch: Any) -> None:
    torch.cuda.empty_cache()


@contextmanager
def compared_calls(
    torch: Any, our_topk: Any, gpu: int | None, shape: tuple[int, int, int]
) -> Iterator[tuple[list[Any], bool]]:
    """Yields calls of `our_topk` and `torch.topk` on the same random keys, and whether their results agree.

    `shape` is `(rows, length, k)`. The context makes `gpu` the current device. If `gpu` is None, the calls use the CPU.
    """
    rows, length, k = shape
    # With a negative index, `torch.cuda.device` does nothing.
    with torch.cuda.device(-1 if gpu is None else gpu):
        x = random_keys(torch, (rows, length), "float32", gpu)
        calls = [partial(function, x, k) for function in (our_topk, torch.topk)]
        (values, indices), expected = (call() for call in calls)
        # torch breaks ties arbitrarily, so our indices are checked against `x` and not against torch's indices.
        are_in_range = bool(((indices >= 0) & (indices < length)).all())
        yield calls, are_in_range and values.equal(expected.values) and x.gather(1, indices).equal(values)


def graph_timer(torch: Any, call: Callable[[], object]) -> Callable[[], float]:
    """Captures `call` in a CUDA graph, and returns a function that measures seconds per call without host overhead."""
    graph = torch.cuda.CUDAGraph()
    start = torch.cuda.Event(enable_timing=True)
    end = torch.cuda.Event(enable_timing=True)
    with torch.cuda.graph(graph):
        for _ in range(_CALLS_PER_GRAPH):
            call()

    def seconds() -> float:
        start.record()
        graph.replay()
        end.record()
        end.synchronize()
        return float(start.elapsed_time(end)) / 1e3 / _CALLS_PER_GRAPH

    return seconds


def time_topk(torch: Any, x: Any, k: int, *, is_sorted: bool) -> float:
    """Returns the time of one `torch.topk` on a GPU, in seconds."""
    with torch.cuda.device(x.device):
        call = partial(torch.topk, x, k, sorted=is_sorted)
        call()
        timer = graph_timer(torch, call)
        # The first replay warms the caches. We take the median of the others, as the tuner does.
        timer()
        return median(timer() for _ in range(5))
