"""Times `cluster_topk.jax.top_k` against `jax.lax.top_k` on normally distributed keys, and prints the times as CSV.

With `--programs`, it times the calls within larger programs instead. Each program is timed twice: once with the results
of all runs kept alive, and once with each result dropped immediately (the case `NAME-dropped`). Keeping the results
moves XLA's temporary buffer, which makes XLA trace our calls again in every run.

It needs JAX, and the package built with `--release`. It exits with status 1 if any value or index differs.
"""

import argparse
import sys
import time
from collections.abc import Callable
from functools import cache, partial
from statistics import geometric_mean, median
from typing import Any, NamedTuple

import jax
from origin import print_origin

import cluster_topk
from cluster_topk.jax import top_k


class Shape(NamedTuple):
    dtype: str
    rows: int
    length: int
    k: int


SHAPES = [
    Shape("float32", 8, 256, 8),
    Shape("float32", 16_384, 256, 8),
    Shape("float32", 4096, 1024, 32),
    Shape("float32", 2048, 7168, 64),
    Shape("float32", 1, 151_936, 50),
    Shape("float32", 256, 151_936, 50),
    Shape("bfloat16", 128, 151_936, 50),
    Shape("float32", 64, 131_072, 2048),
    Shape("float32", 1024, 100_000, 10),
    Shape("float32", 100, 1_000_000, 100),
    Shape("float32", 1, 16_777_216, 1024),
]


PROGRAM_SHAPES = [
    Shape("float32", 8, 256, 8),
    Shape("float32", 64, 64, 2),
    Shape("float32", 4096, 128, 8),
    Shape("float32", 16_384, 256, 8),
    Shape("float32", 1024, 1000, 5),
    Shape("float32", 1, 151_936, 50),
    Shape("float32", 32, 151_936, 50),
    Shape("float32", 64, 131_072, 2048),
    Shape("float32", 1, 4_194_304, 1024),
]
LAYERS = 24
TopK = Callable[[Any, int], Any]
Program = Callable[[TopK, int, Any], Any]
Repeat = Callable[[Any, Any, int], None]


def alone(select: TopK, k: int, x: Any) -> Any:
    return select(x, k)


def layer(select: TopK, k: int, state: Any) -> Any:
    """A call, and other work that the next call needs: the selected keys fall behind all others."""
    x, sum_of_values, sum_of_indices = state
    values, indices = select(x, k)
    return jax.numpy.where(x >= values[:, -1:], x - 100, x), sum_of_values + values, sum_of_indices + indices


def start(k: int, x: Any) -> Any:
    return x, jax.numpy.zeros((len(x), k), x.dtype), jax.numpy.zeros((len(x), k), "int32")


def layers(select: TopK, k: int, x: Any) -> Any:
    state = start(k, x)
    for _ in range(LAYERS):
        state = layer(select, k, state)
    return state[1:]


def scan(select: TopK, k: int, x: Any) -> Any:
    state, _ = jax.lax.scan(lambda state, _: (layer(select, k, state), None), start(k, x), length=LAYERS)
    return state[1:]


def results_kept(program: Any, x: Any, calls: int) -> None:
    jax.block_until_ready([program(x) for _ in range(calls)])


def results_dropped(program: Any, x: Any, calls: int) -> None:
    for _ in range(calls - 1):
        program(x)
    # A GPU runs the programs in order, so the others have ended before the last.
    jax.block_until_ready(program(x))


def microseconds(repeat: Repeat, program: Any, x: Any, calls: int) -> float:
    """Of one call, if so many are dispatched before the host waits."""
    start = time.perf_counter()
    repeat(program, x, calls)
    return (time.perf_counter() - start) * 1e6 / calls


@cache
def compiled(program: Program, select: TopK, k: int) -> Any:
    """Both ways of timing a program share its compilation."""
    return jax.jit(partial(program, select, k))


def compare(program: Program, repeat: Repeat, shape: Shape, calls: int, turns: int) -> tuple[float, float, bool]:
    """The median times of the program with our function and with `lax.top_k`, and whether they agree."""
    x = jax.random.normal(jax.random.key(0), (shape.rows, shape.length)).astype(shape.dtype)
    ours = compiled(program, top_k, shape.k)
    theirs = compiled(program, jax.lax.top_k, shape.k)
    # These calls also compile the programs, and load the kernels.
    is_right = all((own == other).all() for own, other in zip(ours(x), theirs(x), strict=True))
    # In turns, so that other work on the machine hits both alike.
    times = [(microseconds(repeat, ours, x, calls), microseconds(repeat, theirs, x, calls)) for _ in range(turns)]
    return median(own for own, _ in times), median(other for _, other in times), is_right


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--device", choices=["cuda", "cpu"], default="cuda")
    parser.add_argument("--programs", action="store_true", help=f"time {LAYERS} layers, and a scan of as many steps")
    arguments = parser.parse_args()
    platform = arguments.device
    device = jax.devices(platform)[0]
    jax.config.update("jax_default_device", device)
    calls, turns = (50, 5) if platform == "cuda" else (1, 3)

    print_origin(device.device_kind if platform == "cuda" else None)
    print(f"# cluster_topk {cluster_topk.__version__} beside JAX {jax.__version__}, {device.device_kind}.")
    cases: list[tuple[str, Program, Repeat, Shape]]
    if arguments.programs:
        print(f"# Microseconds of a layer or step, with its other work: on the host's clock, for {calls} in flight.")
        cases = [
            (program.__name__ + suffix, program, repeat, shape)
            for shape in PROGRAM_SHAPES
            for program in (layers, scan)
            for suffix, repeat in (("", results_kept), ("-dropped", results_dropped))
        ]
        selections = LAYERS
    else:
        print(f"# Microseconds of a call under jit, with its dispatch: on the host's clock, for {calls} in flight.")
        cases, selections = [("jit", alone, results_kept, shape) for shape in SHAPES], 1
    print("section,case,dtype,rows,length,k,ours,lax,verdict")
    ratios, are_right = [], True
    for name, program, repeat, shape in cases:
        ours, theirs, is_right = compare(program, repeat, shape, calls, turns)
        verdict = "right" if is_right else "WRONG"
        print(
            "jax", name, *shape, f"{ours / selections:.2f}", f"{theirs / selections:.2f}", verdict, sep=",", flush=True
        )
        ratios.append(theirs / ours)
        are_right &= is_right
    print(f"# lax / ours: {min(ratios):.2f} to {max(ratios):.2f}, geometric mean {geometric_mean(ratios):.2f}")
    return 0 if are_right else 1


if __name__ == "__main__":
    sys.exit(main())
