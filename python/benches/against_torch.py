"""Times `topk(x, k)` against `torch.topk(x, k)` on normally distributed keys, and prints the times as CSV.

The case `patched` is `torch.topk` itself after `patch()`, which needs torch 2.10.

Three options print a different table. `--training` gives the host time of calls in training and in compiled code.
`--new-shapes` gives the host time with a repeated shape, and with a new shape in each call. `--programs` gives the
times of the complete programs in `programs.py`, with and without the patch.

It needs torch, and the package built with `--release`. It exits with status 1 if the results differ.
"""

import argparse
import csv
import math
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import partial
from itertools import product
from statistics import geometric_mean, median
from typing import Any, NamedTuple

import torch
from origin import print_origin
from programs import PROGRAMS

import cluster_topk
from cluster_topk import filter_logits, route, sample, select, set_cooperative_share, sparsify, topk
from cluster_topk.integrations.torch import counts, patch, unpatch

Call = Callable[[], Any]
# A function that runs a call several times, and returns the time per call in microseconds.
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
# Float32 keys along another dimension than the last: their sizes, that dimension, and k.
ALONG_OTHER_DIMS = [
    ((4096, 4096), 0, 2),
    ((8, 1000, 64, 64), 1, 5),
    ((32, 2048, 2048), 1, 16),
]
EAGER_SHAPES = [
    Shape("float32", 8, 256, 8),
    Shape("float32", 32, 4096, 64),
    Shape("float32", 1, 151_936, 50),
    Shape("float32", 64, 131_072, 2048),
]
# On the CPU it shows what a call itself costs.
TINY = Shape("float32", 1, 64, 4)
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
# A further case: `torch.topk` with our kernel.
PATCHED = "patched"
CALLS_IN_GRAPH = 10
EAGER_CALLS = 100

# With the first, nearly all of the time is overhead. The CPU gets only that one.
TRAINING_SHAPES = [
    Shape("float32", 2, 64, 4),
    Shape("float32", 4096, 64, 2),
    Shape("float32", 16_384, 256, 8),
    Shape("float32", 32, 151_936, 50),
]
FORMS = ("no gradient", "forward", "forward and backward", "compiled")
CALLS_IN_PROGRAM = 10
CALLS_IN_TURN = 20
CALLS_TO_WARM_UP = 4
TRAINING_TURNS = 100
MOST_EXPERTS = 1024
PATCHED_CALL = f"{PATCHED} torch.topk"

PROGRAM_TURNS = 15

# The last takes a cooperative kernel, whose launch a limit changes.
NEW_SHAPES = [*EAGER_SHAPES, Shape("float32", 1, 16_777_216, 1024)]
# More than the library keeps plans for.
SHAPES_IN_TURN = 40
NEW_SHAPE_TURNS = 50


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


def agree(x: Any, dim: int, ours: Any, theirs: Any, *, is_sorted: bool) -> bool:
    """Compares values, since of equal keys torch may take any. Our indices must be distinct, and name our values."""
    ascending = ours.indices.sort(dim).values
    if ascending.min() < 0 or ascending.max() >= x.shape[dim] or (ascending.diff(dim=dim) == 0).any():
        return False
    if not x.gather(dim, ours.indices).equal(ours.values):
        return False
    if is_sorted:
        return bool(ours.values.equal(theirs.values))
    return bool(ours.values.sort(dim).values.equal(theirs.values.sort(dim).values))


def in_graph(call: Call) -> Timer:
    graph = torch.cuda.CUDAGraph()
    with torch.cuda.graph(graph):
        for _ in range(CALLS_IN_GRAPH):
            call()
    return replaying(graph, CALLS_IN_GRAPH)


def replaying(graph: Any, calls: int) -> Timer:
    """Returns a timer that replays a CUDA graph, which must contain `calls` calls."""
    start = torch.cuda.Event(enable_timing=True)
    end = torch.cuda.Event(enable_timing=True)

    def microseconds() -> float:
        # The GPU is busy with this replay while the host enqueues the timed one, so the host's time does not count.
        graph.replay()
        start.record()
        graph.replay()
        end.record()
        end.synchronize()
        return float(start.elapsed_time(end)) * 1e3 / calls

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


def clock_of(device: str) -> tuple[Callable[[], float], str]:
    """The clock for whole calls and programs, and its name."""
    # Other work on the machine adds nothing to the CPU time. But that time would add up those of several threads.
    if device == "cpu" and torch.get_num_threads() == 1:
        return time.process_time, "CPU time"
    return time.perf_counter, "the host's clock"


def on_cpu(call: Call) -> Timer:
    clock, _ = clock_of("cpu")

    def microseconds() -> float:
        # The CPU time takes too long to read after every call.
        end = time.perf_counter() + 0.02
        start = clock()
        calls = 0
        while time.perf_counter() < end or calls == 0:
            call()
            calls += 1
        return (clock() - start) * 1e6 / calls

    return microseconds


def within(call: Call, *, is_patched: bool) -> Any:
    with patch() if is_patched else nullcontext():
        return call()


def can_patch() -> bool:
    """If not, `patch` has logged why."""
    before = counts()
    within(lambda: torch.zeros(1).topk(1), is_patched=True)
    return counts() != before


def compare(
    x: Any, k: int, case: str, timer: Callable[[Call], Timer], turns: int, dim: int = -1
) -> tuple[float, float, bool]:
    """The median times of `topk` and of `torch.topk`, and whether they agree."""
    is_sorted = CASES.get(case, {}).get("sorted", True)
    theirs = partial(torch.topk, x, k, dim, sorted=is_sorted)
    ours = theirs if case == PATCHED else partial(topk, x, k, dim, **CASES[case])
    as_ours = partial(within, is_patched=case == PATCHED)
    # These calls also load the kernels, which a capture cannot.
    is_right = agree(x, dim, as_ours(ours), theirs(), is_sorted=is_sorted)
    time_ours, time_theirs = as_ours(partial(timer, ours)), timer(theirs)
    # In turns, so that other work on the machine hits both alike.
    times = [(as_ours(time_ours), time_theirs()) for _ in range(turns)]
    return median(own for own, _ in times), median(other for _, other in times), is_right


def rows_along_other_dims(device: str, timer: Callable[[Call], Timer], turns: int) -> Iterator[Row]:
    for sizes, dim, k in ALONG_OTHER_DIMS:
        shape = Shape("float32", math.prod(sizes) // sizes[dim], sizes[dim], k)
        case = f"dim {dim} of {' x '.join(map(str, sizes))}"
        yield Row("other-dim", case, shape, *compare(keys(shape, device).view(sizes), k, "default", timer, turns, dim))


def gpu_rows() -> Iterator[Row]:
    patched = [PATCHED] if can_patch() else []
    for shape in SHAPES:
        x = keys(shape, "cuda")
        for case in [*CASES, *patched]:
            yield Row("dropin", case, shape, *compare(x, shape.k, case, in_graph, turns=9))
    yield from rows_along_other_dims("cuda", in_graph, turns=9)
    for shape in EAGER_SHAPES:
        x = keys(shape, "cuda")
        for case in ("host", "whole"):
            timer = partial(eagerly, waits=case == "whole")
            yield Row("eager", case, shape, *compare(x, shape.k, "default", timer, turns=9))
            for each in patched:
                yield Row("eager", f"{each}-{case}", shape, *compare(x, shape.k, each, timer, turns=9))


def cpu_rows() -> Iterator[Row]:
    cases = ["default", PATCHED] if can_patch() else ["default"]
    for shape in SHAPES:
        x = keys(shape, "cpu")
        for case in cases:
            yield Row("dropin", case, shape, *compare(x, shape.k, case, on_cpu, turns=3))
    yield Row("eager", "tiny", TINY, *compare(keys(TINY, "cpu"), TINY.k, "default", on_cpu, turns=15))
    yield from rows_along_other_dims("cpu", on_cpu, turns=3)


class Pair(NamedTuple):
    """A function of the keys, by this package and by torch alone. Its first result has the gradient, if any has."""

    ours: Callable[[Any], Any]
    torch: Callable[[Any], Any]
    has_gradient: bool = True
    # Whether it takes the rows as columns.
    is_transposed: bool = False
    # Whether `ours` runs with our kernel in torch.
    is_patched: bool = False


def training_pairs(shape: Shape, device: str) -> dict[str, Pair]:
    k = shape.k
    lengths = torch.randint(k, shape.length + 1, (shape.rows,), device=device)
    is_beyond = torch.arange(shape.length, device=device) >= lengths[:, None]
    bias = torch.randn(shape.length, device=device) / 10

    def our_router(x: Any) -> Any:
        experts, weights = route(x, k, activation="sigmoid", bias=bias, weight_sum=2.5)
        return weights, experts

    def torchs_router(x: Any) -> Any:
        scores = x.sigmoid()
        experts = (scores + bias).topk(k).indices
        weights = scores.gather(-1, experts)
        return weights / weights.sum(-1, keepdim=True) * 2.5, experts

    def only_best(x: Any, otherwise: float) -> Any:
        values, indices = x.topk(k)
        return (torch.full_like(x, otherwise).scatter(-1, indices, values),)

    def torchs_draw(x: Any) -> Any:
        values, indices = x.topk(k)
        return (indices.gather(-1, values.softmax(-1).multinomial(1)),)

    pairs = {}
    # It is the first, so that a run that is cut short has it.
    if can_patch():
        pairs[PATCHED_CALL] = Pair(lambda x: torch.topk(x, k), lambda x: torch.topk(x, k), is_patched=True)
    pairs |= {
        "topk": Pair(lambda x: topk(x, k), lambda x: torch.topk(x, k)),
        "topk along dim 0": Pair(lambda x: topk(x, k, 0), lambda x: torch.topk(x, k, 0), is_transposed=True),
        "topk with lengths": Pair(
            lambda x: topk(x, k, lengths=lengths), lambda x: torch.topk(x.masked_fill(is_beyond, -torch.inf), k)
        ),
        "select": Pair(lambda x: select(x, k), lambda x: torch.topk(x, k)),
        "sparsify": Pair(lambda x: (sparsify(x, k),), partial(only_best, otherwise=0.0)),
        "filter_logits": Pair(lambda x: (filter_logits(x, k),), partial(only_best, otherwise=-torch.inf)),
        "sample": Pair(lambda x: sample(x, k, seed=1, position=2), torchs_draw, has_gradient=False),
    }
    if shape.length <= MOST_EXPERTS:
        pairs["route"] = Pair(our_router, torchs_router)
    return pairs


def in_each_form(function: Callable[[Any], Any], x: Any, *, has_gradient: bool) -> dict[str, Call]:
    # Distinct tensors, since the compiler would merge equal calls.
    copies = [x.clone() for _ in range(CALLS_IN_PROGRAM)]
    program = torch.compile(lambda *all_keys: [function(each) for each in all_keys], fullgraph=True, dynamic=False)
    calls: dict[str, Call] = {"no gradient": lambda: function(x), "compiled": lambda: program(*copies)}
    if has_gradient:
        trained, of_result = x.clone().requires_grad_(), torch.ones_like(function(x)[0])
        calls["forward"] = lambda: function(trained)
        calls["forward and backward"] = lambda: torch.autograd.grad(function(trained)[0], trained, of_result)
    return calls


def agree_in_training(pair: Pair, x: Any) -> bool:
    """Compares the results and a gradient. Both are sorted, since of equal keys torch may take any."""

    def summary(function: Callable[[Any], Any]) -> Any:
        trained = x.clone().requires_grad_()
        result = function(trained)[0]
        (gradient,) = torch.autograd.grad(result, trained, result.detach().nan_to_num(neginf=0))
        return torch.cat([each.flatten().sort().values for each in (result.detach(), gradient)])

    ours = within(partial(summary, pair.ours), is_patched=pair.is_patched)
    return bool(torch.allclose(ours, summary(pair.torch), rtol=1e-3, atol=1e-4))


def best_times(calls: dict[tuple[str, str], Call], device: str, *, is_patched: bool) -> dict[tuple[str, str], float]:
    """The microseconds of each call in the best of many short turns, which other work on the machine rarely hits."""

    def run(call: Call, times: int) -> None:
        for _ in range(times):
            call()
        if device == "cuda":
            torch.cuda.synchronize()

    def microseconds(call: Call) -> float:
        # `patch`, or the call before, has filled the caches with other code.
        run(call, CALLS_TO_WARM_UP)
        start = time.perf_counter()
        run(call, CALLS_IN_TURN)
        return (time.perf_counter() - start) * 1e6 / CALLS_IN_TURN

    def of_library(library: str) -> dict[tuple[str, str], float]:
        return {name: microseconds(call) for name, call in calls.items() if name[0] == library}

    ours = partial(of_library, "ours")
    turns = [within(ours, is_patched=is_patched) | of_library("torch") for _ in range(TRAINING_TURNS)]
    return {name: min(turn[name] for turn in turns) for name in calls}


def print_training(device: str) -> bool:
    """Returns whether the two libraries agree."""
    print(f"# Microseconds of a call on the host's clock. compiled: one of {CALLS_IN_PROGRAM}, without a gradient.")
    print(f"call,library,rows,length,k,{','.join(FORMS)},verdict")
    are_all_right = True
    for shape in TRAINING_SHAPES if device == "cuda" else TRAINING_SHAPES[:1]:
        rows = keys(shape, device)
        for name, pair in training_pairs(shape, device).items():
            x = rows.T.contiguous() if pair.is_transposed else rows
            # All programs have the same code, which torch compiles only a few times.
            torch.compiler.reset()
            functions = {"ours": pair.ours, "torch": pair.torch}
            calls = {
                (library, form): call
                for library, function in functions.items()
                for form, call in in_each_form(function, x, has_gradient=pair.has_gradient).items()
            }
            times = best_times(calls, device, is_patched=pair.is_patched)
            verdict = "not compared"
            if pair.has_gradient:
                verdict = "right" if agree_in_training(pair, x) else "WRONG"
            are_all_right &= verdict != "WRONG"
            for library in functions:
                times[library, "compiled"] /= CALLS_IN_PROGRAM
                cells = [f"{times[library, form]:.1f}" if (library, form) in times else "" for form in FORMS]
                print(name, library, shape.rows, shape.length, shape.k, *cells, verdict, sep=",", flush=True)
            if name == PATCHED_CALL and shape == TRAINING_SHAPES[0]:
                multiple = times["ours", "forward and backward"] / times["torch", "forward and backward"]
                print(f"# A small training step with the {name} takes {multiple:.2f} of torch's time.", flush=True)
    return are_all_right


def repeated_and_new(function: Callable[[Any], Any], x: Any) -> tuple[float, float]:
    """The host's least microseconds for a call with the shape of `x`, and with shorter rows in each call."""
    rows, length = x.shape

    def with_length(length: int) -> Any:
        return x.flatten()[: rows * length].view(rows, length)

    def microseconds(all_keys: list[Any]) -> float:
        torch.cuda.synchronize()
        start = time.perf_counter()
        for each in all_keys:
            function(each)
        return (time.perf_counter() - start) * 1e6 / len(all_keys)

    repeated = [with_length(length) for _ in range(SHAPES_IN_TURN)]
    new = [with_length(length - 1 - nth) for nth in range(SHAPES_IN_TURN)]
    turns = [(microseconds(repeated), microseconds(new)) for _ in range(NEW_SHAPE_TURNS)]
    return min(first for first, _ in turns), min(second for _, second in turns)


def print_new_shapes() -> None:
    print("# Microseconds on the host's clock, without the wait for the GPU. The share 0.5 is that of two ranks.")
    print("call,share,rows,length,k,repeated,new,new / repeated")
    for shape in NEW_SHAPES:
        x, k = keys(shape, "cpu").cuda(), shape.k
        lengths = torch.full((shape.rows,), shape.length // 2).cuda()
        functions = {
            # The emulated driver runs none of torch's kernels.
            **({} if "EMULATED_CUDA" in os.environ else {"torch.topk": partial(torch.topk, k=k)}),
            **({PATCHED_CALL: partial(torch.topk, k=k)} if can_patch() else {}),
            "topk": partial(topk, k=k),
            "topk with lengths": partial(topk, k=k, lengths=lengths),
            "select": partial(select, k=k),
            "sparsify": partial(sparsify, k=k),
            "sample": partial(sample, k=k, seed=1, position=2),
        }
        for (name, function), share in product(functions.items(), (1, 0.5)):
            set_cooperative_share(share)
            repeated, new = within(partial(repeated_and_new, function, x), is_patched=name == PATCHED_CALL)
            times = f"{repeated:.1f}", f"{new:.1f}", f"{new / repeated:.2f}"
            print(name, share, shape.rows, shape.length, k, *times, sep=",", flush=True)


def calls_of_topk(run: Call) -> list[partial[Any]]:
    """Runs a program, and returns its calls of `topk`, each with its keys as the first argument."""
    calls = []

    class Recording(torch.overrides.TorchFunctionMode):  # type: ignore[misc]
        def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
            call = partial(function, *args, **(kwargs or {}))
            if function in (torch.topk, torch.Tensor.topk):
                calls.append(call)
            return call()

    with Recording():
        run()
    return calls


def verdict_on(calls: list[partial[Any]]) -> str:
    """Judges a program by its calls: its own results may rightly differ, where keys tie."""
    before = counts()
    with patch():
        results = [call() for call in calls]
    if not all(
        agree(call.args[0], -1, ours, call(), is_sorted=True) for call, ours in zip(calls, results, strict=True)
    ):
        return "WRONG"
    return "right" if counts().served - before.served == len(calls) else "handed back"


def time_program(run: Call, device: str, clock: Callable[[], float]) -> tuple[list[float], str]:
    """The median milliseconds with the patch, without it, and of torch's `topk` calls alone; and the verdict."""
    calls = calls_of_topk(run)
    # This also loads the kernels.
    verdict = verdict_on(calls)

    def only_topk() -> None:
        for call in calls:
            call()

    def now() -> float:
        if device == "cuda":
            torch.cuda.synchronize()
        return clock()

    def milliseconds(work: Call) -> float:
        start = now()
        work()
        return (now() - start) * 1e3

    of_program = partial(milliseconds, run)
    ours: list[float] = []
    theirs: list[float] = []
    alone: list[float] = []
    for turn in range(PROGRAM_TURNS):
        # The second run finds the data in the caches, so they take turns at being first.
        for is_patched in (True, False) if turn % 2 else (False, True):
            (ours if is_patched else theirs).append(within(of_program, is_patched=is_patched))
        alone.append(milliseconds(only_topk))
    return [median(times) for times in (ours, theirs, alone)], verdict


def print_programs(device: str) -> bool:
    """Returns whether the two libraries agree."""
    clock, by = clock_of(device)
    print(f"# Milliseconds by {by}: medians of {PROGRAM_TURNS} turns with the patch (ours) and without (torch).")
    print("# topk: the program's calls of torch's own topk, repeated alone.")
    table = csv.writer(sys.stdout, lineterminator="\n")
    table.writerow(["program", "size", "ours", "torch", "topk", "verdict"])
    are_all_right = True
    for program in PROGRAMS:
        size = program.cuda if device == "cuda" else program.cpu
        times, verdict = time_program(program.make(device, **size), device, clock)
        are_all_right &= verdict != "WRONG"
        words = " ".join(f"{name}={number}" for name, number in size.items())
        table.writerow([program.name, words, *(f"{each:.3f}" for each in times), verdict])
        sys.stdout.flush()
    return are_all_right


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--device", choices=["cuda", "cpu"], default="cuda")
    parser.add_argument("--threads", type=int, default=1, help="of both libraries, on the CPU (default: 1)")
    modes = parser.add_mutually_exclusive_group()
    modes.add_argument("--training", action="store_true", help="time calls with a gradient, and compiled ones")
    modes.add_argument("--programs", action="store_true", help="time whole programs, with and without the patch")
    modes.add_argument("--new-shapes", action="store_true", help="time calls on a GPU whose shapes differ")
    arguments = parser.parse_args()
    # `CLUSTER_TOPK` may have replaced the kernel that we are compared with.
    unpatch()
    torch.manual_seed(0)
    if arguments.device == "cpu":
        os.environ["RAYON_NUM_THREADS"] = str(arguments.threads)
        torch.set_num_threads(arguments.threads)

    if arguments.programs and not can_patch():
        parser.error("--programs needs a torch that can be patched")
    if arguments.new_shapes and arguments.device != "cuda":
        parser.error("--new-shapes needs a GPU")

    print_origin(torch.cuda.get_device_name() if arguments.device == "cuda" else None)
    versions = f"cluster_topk {cluster_topk.__version__} beside torch {torch.__version__}"
    if arguments.training or arguments.programs or arguments.new_shapes:
        machine = torch.cuda.get_device_name() if arguments.device == "cuda" else f"CPU, threads: {arguments.threads}"
        print(f"# {versions}, {machine}.")
        if arguments.new_shapes:
            print_new_shapes()
            return 0
        if arguments.programs:
            return 0 if print_programs(arguments.device) else 1
        return 0 if print_training(arguments.device) else 1
    if arguments.device == "cuda":
        print(f"# {versions}, {torch.cuda.get_device_name()}: microseconds in a CUDA graph.")
        print("# eager: on the host's clock, without (host) and with (whole) the wait for the GPU.")
        print('# default: topk(x, k). raw-nans: nans="by_sign_and_payload". free: unsorted, any ties.')
        measured = gpu_rows()
    else:
        print(f"# {versions}, CPU, threads: {arguments.threads}.")
        print(f"# Microseconds of topk(x, k) by {clock_of('cpu')[1]}.")
        measured = cpu_rows()

    print("section,case,dtype,rows,length,k,ours,torch,verdict")
    rows = []
    for row in measured:
        print(row, flush=True)
        rows.append(row)
    ratios = [row.torch / row.ours for row in rows if row.case == "default"]
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}, geometric mean {geometric_mean(ratios):.2f}"
    print(f"# torch / ours over the {len(ratios)} default cases: {spread}")
    print(f"# patched: {counts().served} calls were served, and {counts().handed_back} handed back to torch")
    return 0 if all(row.is_right for row in rows) else 1


if __name__ == "__main__":
    sys.exit(main())
