"""What the commands time with torch, and beside it. They import it, and pass it here."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from statistics import median
from typing import Any

# The calls in a CUDA graph.
_CALLS = 10


def gpu_count(torch: Any) -> int:
    """0 if `torch` is None."""
    return int(torch.cuda.device_count()) if torch and torch.cuda.is_available() else 0


def random_keys(torch: Any, shape: tuple[int, int], dtype: str, gpu: int | None) -> Any:
    return torch.randn(shape, dtype=getattr(torch, dtype), device="cpu" if gpu is None else f"cuda:{gpu}")


def free_cache(torch: Any) -> None:
    torch.cuda.empty_cache()


@contextmanager
def compared_calls(
    torch: Any, ours: Any, gpu: int | None, shape: tuple[int, int, int]
) -> Iterator[tuple[list[Any], bool]]:
    """Calls of `ours` and of `torch.topk` with the same random keys, and whether they agree."""
    rows, length, k = shape
    with torch.cuda.device(-1 if gpu is None else gpu):
        x = random_keys(torch, (rows, length), "float32", gpu)
        calls = [partial(function, x, k) for function in (ours, torch.topk)]
        (values, indices), theirs = (call() for call in calls)
        # Of equal keys torch may take any.
        is_inside = bool(((indices >= 0) & (indices < length)).all())
        yield calls, is_inside and values.equal(theirs.values) and x.gather(1, indices).equal(values)


def graph_timer(torch: Any, call: Callable[[], object]) -> Callable[[], float]:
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


def time_topk(torch: Any, x: Any, k: int, *, is_sorted: bool) -> float:
    """The seconds of `torch.topk` on a GPU."""
    with torch.cuda.device(x.device):
        call = partial(torch.topk, x, k, sorted=is_sorted)
        call()
        timer = graph_timer(torch, call)
        # The first launch fills the caches, and the median of the others is what the tuner takes, too.
        timer()
        return median(timer() for _ in range(5))
