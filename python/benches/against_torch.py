"""Times `topk(x, k)` beside `torch.topk(x, k)` on normally distributed keys, and prints a CSV file.

Needs the package built with `--release`, and torch. Exits with 1 if the two disagree.
"""

import argparse
import os
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from statistics import geometric_mean, median
from typing import Any, NamedTuple

import torch

import cluster_topk
from cluster_topk import topk

Call = Callable[[], Any]
# Runs a call some times, and returns the microseconds of one.
Timer = Callable[[], float]


class Shape(NamedTuple):
    dtype: str
    rows: int
    length: int
    k: int


SHAPES = [
    Shape("float32", 8, 256, 8),
    Shape("float32", 16_384, 256, 8),
    Shape("bfloat16", 4096, 128, 6),
    Shape("float32", 4096, 1024, 32),
    Shape("float32", 2048, 7168, 64),
    Shape("float32", 1, 151_936, 20),
    Shape("float32", 32, 151_936, 20),
    Shape("float32", 256, 151_936, 20),
    Shape("bfloat16", 128, 151_936, 50),
    Shape("float32", 8, 32_768, 2048),
    Shape("float32", 64, 131_072, 2048),
    Shape("float32", 1024, 100_000, 10),
    Shape("float32", 100, 1_000_000, 100),
    Shape("float32", 1, 16_777_216, 1024),
    Shape("float32", 16, 131_072, 10_000),
    Shape("float32", 256, 50_257, 1),
    Shape("float32", 1_048_576, 16, 2),
    Shape("float32", 4096, 64, 32),
    Shape("float32", 8, 100_000, 50_000),
    Shape("float64", 64, 100_000, 100),
    Shape("int64", 64, 100_000, 100),
]
EAGER_SHAPES = [
    Shape("float32", 8, 256, 8),
    Shape("float32", 32, 4096, 64),
    Shape("float32", 1, 151_936, 50),
    Shape("float32", 64, 131_072, 2048),
]
# The keywords of `topk` for each case. torch takes only `sorted` of them.
CASES: dict[str, dict[str, Any]] = {
    "default": {},
    "raw-nans": {"nans": "by_sign_and_payload"},
    "raw-nans-free": {
        "nans": "by_sign_and_payload",
        "sorted": False,
        "determinism": "not_guaranteed",
        "tie_break": "unspecified",
    },
}
CALLS_IN_GRAPH = 10
EAGER_CALLS = 100


class Row(NamedTuple):
    section: str
    case: str
    shape: Shape
    ours: float
    torch: float
    is_right: bool

    def __str__(self) -> str:
        times = f"{self.ours:.2f}", f"{self.torch:.2f}"
        verdict = "right" if self.is_right else "WRONG"
        return ",".join([self.section, self.case, *map(str, self.shape), *times, verdict])


def keys(shape: Shape, device: str) -> Any:
    x = torch.randn(shape.rows, shape.length, device=device)
    if shape.dtype == "int64":
        x *= 2**40
    return x.to(getattr(torch, shape.dtype))


def agree(x: Any, ours: Any, theirs: Any, *, is_sorted: bool) -> bool:
    """Compares values, since of equal keys torch may take any. Our indices must be distinct, and name our values."""
    ascending = ours.indices.sort().values
    if ascending.min() < 0 or ascending.max() >= x.shape[-1] or (ascending.diff() == 0).any():
        return False
    if not x.gather(-1, ours.indices).equal(ours.values):
        return False
    if is_sorted:
        return bool(ours.values.equal(theirs.values))
    return bool(ours.values.sort().values.equal(theirs.values.sort().values))


def in_graph(call: Call) -> Timer:
    graph = torch.cuda.CUDAGraph()
    start = torch.cuda.Event(enable_timing=True)
    end = torch.cuda.Event(enable_timing=True)
    with torch.cuda.graph(graph):
        for _ in range(CALLS_IN_GRAPH):
            call()

    def microseconds() -> float:
        # The GPU is busy with this replay while the host enqueues the timed one, so the host's time does not count.
        graph.replay()
        start.record()
        graph.replay()
        end.record()
        end.synchronize()
        return float(start.elapsed_time(end)) * 1e3 / CALLS_IN_GRAPH

    return microseconds


def eagerly(call: Call, *, waits: bool) -> Timer:
    def microseconds() -> float:
        torch.cuda.synchronize()
        start = time.perf_counter()
        for _ in range(EAGER_CALLS):
            call()
        if waits:
            torch.cuda.synchronize()
        return (time.perf_counter() - start) * 1e6 / EAGER_CALLS

    return microseconds


def on_cpu(call: Call) -> Timer:
    def microseconds() -> float:
        start = time.perf_counter()
        calls = 0
        while time.perf_counter() - start < 0.02 or calls == 0:
            call()
            calls += 1
        return (time.perf_counter() - start) * 1e6 / calls

    return microseconds


def compare(x: Any, k: int, case: str, timer: Callable[[Call], Timer], turns: int) -> tuple[float, float, bool]:
    """The median times of `topk` and of `torch.topk`, and whether they agree."""
    is_sorted = CASES[case].get("sorted", True)
    ours = partial(topk, x, k, **CASES[case])
    theirs = partial(torch.topk, x, k, sorted=is_sorted)
    # These calls also load the kernels, which a capture cannot.
    is_right = agree(x, ours(), theirs(), is_sorted=is_sorted)
    time_ours, time_theirs = timer(ours), timer(theirs)
    # In turns, so that other work on the machine hits both alike.
    times = [(time_ours(), time_theirs()) for _ in range(turns)]
    return median(own for own, _ in times), median(other for _, other in times), is_right


def gpu_rows() -> Iterator[Row]:
    for shape in SHAPES:
        x = keys(shape, "cuda")
        for case in CASES:
            yield Row("dropin", case, shape, *compare(x, shape.k, case, in_graph, turns=9))
    for shape in EAGER_SHAPES:
        x = keys(shape, "cuda")
        for case in ("host", "whole"):
            timer = partial(eagerly, waits=case == "whole")
            yield Row("eager", case, shape, *compare(x, shape.k, "default", timer, turns=9))


def cpu_rows() -> Iterator[Row]:
    for shape in SHAPES:
        yield Row("dropin", "default", shape, *compare(keys(shape, "cpu"), shape.k, "default", on_cpu, turns=3))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--device", choices=["cuda", "cpu"], default="cuda")
    parser.add_argument("--threads", type=int, default=1, help="of both libraries, on the CPU (default: 1)")
    arguments = parser.parse_args()
    torch.manual_seed(0)

    versions = f"cluster_topk {cluster_topk.__version__} beside torch {torch.__version__}"
    if arguments.device == "cuda":
        print(f"# {versions}, {torch.cuda.get_device_name()}: microseconds in a CUDA graph.")
        print("# eager: on the host's clock, without (host) and with (whole) the wait for the GPU.")
        print('# default: topk(x, k). raw-nans: nans="by_sign_and_payload". free: unsorted, any ties.')
        measured = gpu_rows()
    else:
        os.environ["RAYON_NUM_THREADS"] = str(arguments.threads)
        torch.set_num_threads(arguments.threads)
        print(f"# {versions}, CPU, threads: {arguments.threads}. Microseconds of topk(x, k).")
        measured = cpu_rows()

    print("section,case,dtype,rows,length,k,ours,torch,verdict")
    rows = []
    for row in measured:
        print(row, flush=True)
        rows.append(row)
    ratios = [row.torch / row.ours for row in rows if row.case == "default"]
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}, geometric mean {geometric_mean(ratios):.2f}"
    print(f"# torch / ours over the {len(ratios)} default cases: {spread}")
    return 0 if all(row.is_right for row in rows) else 1


if __name__ == "__main__":
    sys.exit(main())
