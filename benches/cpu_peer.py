"""Benchmarks the CPU engine against ONNX Runtime's TopK and NumPy's top_k on the same input.

    pip install onnx onnxruntime 'numpy>=2.6'
    python3 benches/cpu_peer.py [OPTION ...] [SEGMENTSxKEYSxK ...]

By default, each library allocates and writes the k largest keys and their 64-bit indices.
The script fails if the libraries select different keys.
Each time is the fastest of 3 to 30 calls. After the third call, no new call starts once 0.2 s have passed.
The ratio is the speedup: the faster baseline's time divided by cluster-topk's time.
"""

import argparse
import os
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import onnxruntime
from onnx import TensorProto, helper

SHAPES = [
    (65536, 8, 1),
    (65536, 16, 4),
    (16384, 64, 8),
    (4096, 128, 1),
    (4096, 128, 32),
    (65536, 256, 8),
    (4096, 1000, 5),
    (1024, 1024, 100),
    (256, 32000, 1),
    (64, 131072, 64),
    (1, 151936, 50),
    (64, 131072, 4096),
    (1024, 1024, 512),
    (8, 131072, 32768),
    (1, 2000000, 100000),
    (1, 2000000, 1000000),
    (2048, 512, 512),
    (16, 65536, 65536),
    (1, 1048576, 1048576),
]
# Not `uniform-bits`, which has NaNs: ONNX does not define their order.
DISTRIBUTIONS = ["normal", "sorted", "reversed", "all-equal", "clustered", "few-distinct"]
COMMAND = ["cargo", "run", "--quiet", "--release", "--package", "cluster-topk-benches", "--bin", "cpu_rows", "--"]
TIMES = "\N{MULTIPLICATION SIGN}"

# `cpu_rows` uses the same limits to time the engine.
MIN_CALLS = 3
MAX_CALLS = 30
BUDGET_SECONDS = 0.2


@dataclass(frozen=True)
class Case:
    distribution: str
    rows: int
    length: int
    k: int
    columns: bool
    f64: bool
    unsorted: bool
    indices: bool
    threads: int

    @property
    def axis(self) -> int:
        return 0 if self.columns else 1

    def shape(self, length: int) -> tuple[int, int]:
        """Returns the shape of an array with `length` elements per segment."""
        return (length, self.rows) if self.columns else (self.rows, length)


class Result(NamedTuple):
    milliseconds: float
    best: np.ndarray | None
    indices: np.ndarray


def milliseconds(call: Callable[[], object]) -> float:
    fastest = float("inf")
    deadline = time.perf_counter() + BUDGET_SECONDS
    for calls in range(1, MAX_CALLS + 1):
        started = time.perf_counter()
        call()
        fastest = min(fastest, time.perf_counter() - started)
        if calls >= MIN_CALLS and time.perf_counter() > deadline:
            break
    return fastest * 1e3


def time_ours(case: Case, command: list[str]) -> tuple[np.ndarray, float, Result]:
    """Runs `cpu_rows`. Returns its input keys, the milliseconds it takes just to read them, and the engine's result."""
    flags = [f"--{word}" for word in ("columns", "f64", "unsorted", "indices") if getattr(case, word)]
    output = subprocess.run(
        [*command, case.distribution, *map(str, (case.rows, case.length, case.k)), *flags],
        env={**os.environ, "RAYON_NUM_THREADS": str(case.threads)},
        check=True,
        stdout=subprocess.PIPE,
    ).stdout
    times, _, data = output.partition(b"\n")
    ours, read = map(float, times.split())

    def array(dtype: type, length: int, offset: int) -> np.ndarray:
        # Copy, so that the baselines get an array that NumPy allocated, not a view of the output bytes.
        return np.frombuffer(data, dtype, case.rows * length, offset).reshape(case.shape(length)).copy()

    dtype = np.float64 if case.f64 else np.float32
    keys = array(dtype, case.length, 0)
    indices = array(np.int64, case.k, keys.nbytes)
    best = None if case.indices else array(dtype, case.k, keys.nbytes + indices.nbytes)
    return keys, read, Result(ours, best, indices)


def session(case: Case) -> onnxruntime.InferenceSession:
    kind = TensorProto.DOUBLE if case.f64 else TensorProto.FLOAT
    tensor = helper.make_tensor_value_info
    node = helper.make_node(
        "TopK", ["keys", "k"], ["best", "places"], axis=case.axis, largest=1, sorted=int(not case.unsorted)
    )
    graph = helper.make_graph(
        [node],
        "topk",
        [tensor("keys", kind, case.shape(case.length))],
        [tensor("best", kind, case.shape(case.k)), tensor("places", TensorProto.INT64, case.shape(case.k))],
        [helper.make_tensor("k", TensorProto.INT64, [1], [case.k])],
    )
    model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)], ir_version=8)
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = case.threads
    return onnxruntime.InferenceSession(model.SerializeToString(), options, providers=["CPUExecutionProvider"])


def time_onnx_runtime(case: Case, keys: np.ndarray) -> Result:
    run = session(case)
    binding = run.io_binding()
    binding.bind_cpu_input("keys", keys)

    def call() -> None:
        binding.bind_output("best")
        binding.bind_output("places")
        run.run_with_iobinding(binding)

    return Result(milliseconds(call), *binding.copy_outputs_to_cpu())


def time_numpy(case: Case, keys: np.ndarray) -> Result:
    def top_k() -> tuple[np.ndarray, np.ndarray]:
        return np.top_k(keys, case.k, axis=case.axis, sorted=not case.unsorted)

    def argpartition() -> tuple[None, np.ndarray]:
        order = np.argpartition(keys, case.k - 1, axis=case.axis, descending=True)
        return None, order[: case.k] if case.columns else order[:, : case.k]

    # For unsorted indices NumPy needs only the first step of `top_k`.
    call = argpartition if case.indices and case.unsorted else top_k
    return Result(milliseconds(call), *call())


def selected_keys(case: Case, keys: np.ndarray, result: Result) -> np.ndarray:
    """Validates `result` and returns the keys at its indices, sorted if the case allows any output order.

    Results are compared by key and not by index, because the libraries may break ties differently.
    """
    assert np.diff(np.sort(result.indices, case.axis), axis=case.axis).all(), f"an index is repeated: {case}"
    selected = np.take_along_axis(keys, result.indices, case.axis)
    if result.best is not None:
        np.testing.assert_array_equal(result.best, selected, err_msg=str(case))
    return np.sort(selected, case.axis) if case.unsorted else selected


def measure(case: Case, command: list[str]) -> list[float]:
    """Returns the times, in milliseconds, of a plain read of the keys, cluster-topk, ONNX Runtime and NumPy.

    Raises if the libraries select different keys.
    """
    keys, read, ours = time_ours(case, command)
    peers = [time_onnx_runtime(case, keys), time_numpy(case, keys)]
    selected = selected_keys(case, keys, ours)
    for peer in peers:
        np.testing.assert_array_equal(selected, selected_keys(case, keys, peer), err_msg=str(case))
    return [read, ours.milliseconds, *(peer.milliseconds for peer in peers)]


def print_row(cells: list[str]) -> None:
    print("| " + " | ".join(cells) + " |", flush=True)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("shapes", nargs="*", default=SHAPES, type=lambda shape: tuple(map(int, shape.split("x"))))
    parser.add_argument("--columns", action="store_true", help="the segments are a matrix's columns, not its rows")
    parser.add_argument("--f64", action="store_true", help="the keys are f64, not f32")
    parser.add_argument("--unsorted", action="store_true", help="the items may be in any order")
    parser.add_argument("--indices", action="store_true", help="only indices are needed")
    parser.add_argument(
        "--threads",
        type=int,
        default=len(os.sched_getaffinity(0)),
        help="of cluster-topk and ONNX Runtime (default: all cores); NumPy always uses one",
    )
    parser.add_argument("--distributions", type=lambda names: names.split(","), default=DISTRIBUTIONS, metavar="A,B")
    parser.add_argument("--program", help="a build of `cpu_rows` to run in place of cargo's")
    arguments = parser.parse_args()
    if not hasattr(np, "top_k"):
        parser.error(f"NumPy {np.__version__} has no top_k: install 2.6 or newer")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    command = [arguments.program] if arguments.program else COMMAND
    options = {name: getattr(arguments, name) for name in ("columns", "f64", "unsorted", "indices", "threads")}
    timed = ["read", "cluster-topk", f"ONNX Runtime {onnxruntime.__version__}", f"NumPy {np.__version__}"]
    header = [f"segments {TIMES} keys, k", "distribution", *(f"{name}, ms" for name in timed), "ratio"]
    print_row(header)
    print_row(["---"] * len(header))
    for rows, length, k in arguments.shapes:
        shape = f"{rows:,} {TIMES} {length:,}, {k:,}"
        for distribution in arguments.distributions:
            times = measure(Case(distribution, rows, length, k, **options), command)
            _, ours, *peers = times
            print_row([shape, distribution, *(f"{one:.3f}" for one in times), f"{min(peers) / ours:.2f}"])


if __name__ == "__main__":
    main()
