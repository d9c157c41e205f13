"""Times randomly generated calls against the same work in plain torch, and checks their results.

A seed determines the function, dtype, sizes and `k` of every call. On a GPU, the calls are timed in a CUDA graph. On
the CPU, the time is the CPU time of one thread. A call counts as "lost" if it is more than 5% slower than torch.

It needs torch, and the package built with `--release`. It exits with status 1 if a call fails, hangs or gives a wrong
result; `--first NUMBER --calls 1` repeats such a call. A call that is still running when the time limit ends is
reported, but does not count as a failure.
"""

import argparse
import gc
import itertools
import multiprocessing
import os
import sys
import time
import traceback
from collections.abc import Callable, Iterable, Iterator
from multiprocessing.connection import Connection
from statistics import geometric_mean
from typing import Any, NamedTuple

import torch
from against_torch import CALLS_IN_GRAPH, Timer, replaying
from anywhere_calls import FUNCTIONS, Call, draw, work_of

import cluster_topk
from cluster_topk._commands.timing import min_times

# The most that a call may take of torch's time without being lost. `benches/src/report/anywhere.rs` has it, too.
LOSS = 1.05
# On the CPU, a call that takes torch fewer microseconds shows only the cost of a call from Python.
LEAST_CPU_TIME = 50
WORST_CALLS = 5
# A graph holds fewer calls if they take longer than this together. A launch of the graph is small beside it.
GRAPH_SECONDS = 1e-3
# The seconds after which a call gets no further turn.
TURNS_SECONDS = {"cuda": 1.5e-3, "cpu": 0.05}
# The base-2 logarithm of the most keys of a call. A GPU then needs about 16 GB.
SIZES = {"cuda": 26, "cpu": 21}


class Row(NamedTuple):
    call: Call
    verdict: str
    # Microseconds, if the verdict is "right".
    ours: float = 0
    torch: float = 0

    def __str__(self) -> str:
        call = self.call
        times = (f"{self.ours:.2f}", f"{self.torch:.2f}") if self.verdict == "right" else ("", "")
        cells = call.function, call.whole_case, call.dtype, *call.rows_and_length, call.k, *times, self.verdict
        return ",".join(map(str, (*cells, call.number)))


class Cpu:
    device = "cpu"

    def __init__(self) -> None:
        self.name = "one thread of a CPU"

    def timer(self, call: Callable[[], Any]) -> Timer:
        def microseconds() -> float:
            start = time.thread_time()
            call()
            return (time.thread_time() - start) * 1e6

        return microseconds

    def tidy(self) -> None:
        """The CPU keeps no memory."""


class Gpu:
    """Captures without `torch.cuda.graph`, which frees all cached memory each time, and so takes longer than a call."""

    device = "cuda"

    def __init__(self) -> None:
        self.name = torch.cuda.get_device_name()
        self.most_cached_bytes = torch.cuda.mem_get_info()[0] // 4
        # The default stream cannot capture.
        torch.cuda.set_stream(torch.cuda.Stream())
        # All graphs share the memory of this one, which lasts only as long as some graph has it.
        self.first_graph: Any = None

    def timer(self, call: Callable[[], Any]) -> Timer:
        """The call must have run before, since a capture cannot load kernels."""
        torch.cuda.synchronize()
        start = time.perf_counter()
        call()
        torch.cuda.synchronize()
        calls = min(max(int(GRAPH_SECONDS / (time.perf_counter() - start)), 1), CALLS_IN_GRAPH)

        graph = torch.cuda.CUDAGraph()
        graph.capture_begin(pool=None if self.first_graph is None else self.first_graph.pool())
        try:
            for _ in range(calls):
                call()
        finally:
            graph.capture_end()
        if self.first_graph is None:
            self.first_graph = graph
        return replaying(graph, calls)

    def tidy(self) -> None:
        """Bounds torch's cache, which a capture cannot empty when memory runs out."""
        if torch.cuda.memory_reserved() > self.most_cached_bytes:
            self.first_graph = None
            torch.cuda.empty_cache()


def measure(machine: Cpu | Gpu, call: Call) -> Row:
    machine.tidy()
    work = work_of(call, machine.device)
    if not work.is_right(work.ours(), work.torch()):
        return Row(call, "WRONG")
    timers = [machine.timer(work.ours), machine.timer(work.torch)]
    ours, theirs = min_times(timers, TURNS_SECONDS[machine.device])
    return Row(call, "right", ours, theirs)


def still_works(machine: Cpu | Gpu) -> bool:
    """After a fault of a kernel, or some failures of a capture, all later calls of a process fail."""
    # A graph that the collector freed later would spoil the capture of that time.
    gc.collect()
    try:
        x = torch.randn(4, device=machine.device)
        machine.timer(x.exponential_)()
    except Exception:
        return False
    return True


def serve(device: str, connection: Connection, parents_end: Connection) -> None:
    """Sends the name of the machine, and then for each call its row and whether it can take another."""
    # Otherwise this process would not notice the death of its parent.
    parents_end.close()
    machine = Gpu() if device == "cuda" else Cpu()
    connection.send(machine.name)
    while True:
        call = connection.recv()
        try:
            row = measure(machine, call)
        except Exception:
            traceback.print_exc()
            row = Row(call, "FAILED")
        connection.send((row, row.verdict != "FAILED" or still_works(machine)))


class Worker:
    """The process that makes the calls, so that a crash or a hang costs only one of them."""

    def __init__(self, device: str, deadline: float) -> None:
        # A fork need not import torch again. It can use CUDA as long as this process never does.
        context = multiprocessing.get_context("fork")
        self.connection, other_end = context.Pipe()
        self.process = context.Process(target=serve, args=(device, other_end, self.connection), daemon=True)
        self.process.start()
        other_end.close()
        self.machine = self.receive(deadline)

    def receive(self, deadline: float) -> Any:
        """Raises `EOFError` if the process has died."""
        if not self.connection.poll(max(deadline - time.monotonic(), 0)):
            raise TimeoutError
        return self.connection.recv()

    def end(self) -> None:
        self.process.kill()
        self.process.join(timeout=5)
        self.connection.close()


def measure_all(worker: Worker, calls: Iterable[Call], options: argparse.Namespace, deadline: float) -> Iterator[Row]:
    for call in calls:
        start = time.monotonic()
        limit = start + options.call_seconds
        worker.connection.send(call)
        try:
            row, can_go_on = worker.receive(min(limit, deadline))
        except TimeoutError:
            if limit > deadline:
                print(f"The time has run out after {time.monotonic() - start:.2f} s of {call}")
                break
            row, can_go_on = Row(call, "HUNG"), False
        except (EOFError, ConnectionError):
            row, can_go_on = Row(call, "CRASHED"), False
        yield row
        if not can_go_on:
            worker.end()
            try:
                worker = Worker(options.device, deadline)
            except (TimeoutError, EOFError):
                print("No new process has started, so the run ends here.")
                break
    worker.end()


def print_summary(rows: list[Row], device: str) -> None:
    timed = [row for row in rows if row.verdict == "right"]
    print(f"\n{len(timed)} of {len(rows)} calls were right.")
    if device == "cpu":
        print(f"Those that take torch under {LEAST_CPU_TIME} microseconds are left out.")
        timed = [row for row in timed if row.torch >= LEAST_CPU_TIME]
    for function in FUNCTIONS:
        own = [row for row in timed if row.call.function == function]
        if not own:
            continue
        mean = geometric_mean(row.torch / row.ours for row in own)
        lost = sum(row.ours > LOSS * row.torch for row in own)
        print(f"\n{function}: {len(own)} calls, torch / ours {mean:.2f}, lost {lost} ({lost / len(own):.1%})")
        for row in sorted(own, key=lambda row: row.torch / row.ours)[:WORST_CALLS]:
            print(f"  {row.torch / row.ours:5.2f} = {row.torch:.1f} / {row.ours:.1f} microseconds, {row.call}")
    for row in rows:
        if row.verdict != "right":
            print(f"{row.verdict}: {row.call}")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--device", choices=["cuda", "cpu"], default="cuda")
    add("--csv", default="anywhere.csv", help="the file that gets a row for each call (default: %(default)s)")
    add("--seconds", type=float, default=60, help="of the whole run, once torch is imported (default: %(default)s)")
    add("--call-seconds", type=float, default=20, help="after which a call counts as hung (default: %(default)s)")
    add("--functions", nargs="+", choices=list(FUNCTIONS), default=list(FUNCTIONS), help="skips the other calls")
    add("--seed", type=int, default=0)
    add("--first", type=int, default=0, help="the number of the first call")
    add("--calls", type=int, help="ends after so many")
    add(
        "--size",
        type=int,
        choices=range(10, 29),
        metavar="N",
        help=f"a call has at most 2^N keys (default: {SIZES['cuda']} on a GPU, {SIZES['cpu']} on the CPU)",
    )
    options = parser.parse_args()
    options.size = options.size or SIZES[options.device]
    return options


def main() -> int:
    options = parse_options()
    deadline = time.monotonic() + options.seconds
    os.environ["RAYON_NUM_THREADS"] = "1"
    torch.set_num_threads(1)
    # Otherwise the collector would go through all of torch's objects, in the middle of some call.
    gc.freeze()
    drawn = (draw(options.seed, number, 2**options.size) for number in itertools.count(options.first))
    calls = itertools.islice((call for call in drawn if call.function in options.functions), options.calls)
    try:
        worker = Worker(options.device, deadline)
    except (TimeoutError, EOFError):
        print(f"The device {options.device} has failed to start, or to start in time.", file=sys.stderr)
        return 1

    rows = []
    with open(options.csv, "w", buffering=1, encoding="utf-8") as file:
        print(f"# machine: {worker.machine}, torch {torch.__version__}", file=file)
        print("# commit:", file=file)
        print(f"# cluster_topk {cluster_topk.__version__}, seed {options.seed}, size {options.size}", file=file)
        print("function,case,dtype,rows,length,k,ours,torch,verdict,number", file=file)
        for row in measure_all(worker, calls, options, deadline):
            print(row, file=file)
            if row.verdict != "right":
                print(f"{row.verdict}: {row.call}", file=sys.stderr)
            rows.append(row)
    print_summary(rows, options.device)
    return 0 if rows and all(row.verdict == "right" for row in rows) else 1


if __name__ == "__main__":
    sys.exit(main())
