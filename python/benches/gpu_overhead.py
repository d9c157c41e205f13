"""The host time of a call on a GPU array, without a framework's allocator and with the emulated driver's launches.

Needs the package built with `--release`, NumPy, and that driver as `libcuda.so` in `LD_LIBRARY_PATH`: `ci.sh` shows how
it is made. Each figure is the best of 250 batches of 30 calls.
"""

import ctypes
import functools
import importlib
import os
import sys
import timeit
from pathlib import Path
from typing import Any

from cluster_topk import _frameworks, topk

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


emulated.use(Idle)
for rows, length, k in [(8, 256, 8), (1, 151_936, 20), (64, 131_072, 2048)]:
    for options in ({}, {"lengths": empty((rows,), "int32")}):
        call = functools.partial(topk, empty((rows, length), "float32"), k, **options)
        time = min(timeit.repeat(call, number=30, repeat=250)) / 30
        print(f"{f'{rows} x {length}, {k}':20}{''.join(options):10}{1e6 * time:6.1f} µs", flush=True)
# The kernels run only when something waits for them, which would take hours.
os._exit(0)
