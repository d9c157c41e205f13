"""Measures the host time of a call on a GPU array, using the emulated driver and no framework's allocator.

Each figure is the best of 250 batches of 40 calls, either with a repeated shape or with a new shape in each call. The
column `share` is the argument of `set_cooperative_share`, where 0.5 represents a job with two ranks.

It needs NumPy, the package built with `--release`, and the emulated driver as `libcuda.so` in `LD_LIBRARY_PATH`.
`ci.sh` shows how to build that driver.
"""

import ctypes
import functools
import importlib
import itertools
import os
import sys
import timeit
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cluster_topk import _frameworks, sample, select, set_cooperative_share, topk

# The driver reads these. Launches are only checked.
os.environ.setdefault("EMULATED_GPU", "H200")
os.environ["EMULATED_RUNS_KERNELS"] = "0"
sys.path.append(str(Path(__file__).parents[1] / "tests"))
emulated = importlib.import_module("emulated")
empty = functools.cache(emulated.empty)


class Idle(_frameworks.CuPy):
    """As little Python as can be: the emulated arrays would take most of the time."""

    def export(self, x: Any) -> object:
        return emulated.capsule(ctypes.addressof(x.tensor), emulated.TENSOR, None)

    def stream(self, x: Any) -> int:
        return 0

    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        return empty(shape, dtype)


# More than the library keeps plans for.
BATCH = 40
SHAPES = [(8, 256, 8), (1, 151_936, 20), (64, 131_072, 2048), (1, 16_777_216, 1024)]
FUNCTIONS: dict[str, Callable[[Any, int], Any]] = {
    "topk": topk,
    "topk with lengths": lambda x, k: topk(x, k, lengths=empty(x.shape[:1], "int32")),
    "select": select,
    "sample": lambda x, k: sample(x, k, seed=1, position=2),
}


def microseconds(function: Callable[[Any, int], Any], all_keys: list[Any], k: int) -> float:
    return 1e6 * min(timeit.repeat(lambda: [function(x, k) for x in all_keys], number=1, repeat=250)) / len(all_keys)


emulated.use(Idle)
print(f"{'call':20}{'shape':24}{'share':>6}{'repeated':>10}{'new':>8}  (µs)")
for (rows, length, k), (name, function), share in itertools.product(SHAPES, FUNCTIONS.items(), (1, 0.5)):
    set_cooperative_share(share)
    keys = empty((rows * length,), "float32")
    of_new_shapes = [keys[: rows * (length - nth)].reshape((rows, -1)) for nth in range(BATCH)]
    repeated, new = (microseconds(function, each, k) for each in (of_new_shapes[:1] * BATCH, of_new_shapes))
    print(f"{name:20}{f'{rows} x {length}, {k}':24}{share:6}{repeated:10.1f}{new:8.1f}", flush=True)
