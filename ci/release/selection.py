"""Compares a selection with a stable sort, on the engine that the argument names: `cpu` or `gpu`.

With the argument `code` it loads the kernels for such keys on the GPU, and prints in which form they came.

`cargo xtask release` runs it away from the checkout, beside the tests' `emulated.py`, which stands in for CuPy.
"""

import io
import os
import platform
import sys

import cluster_topk
import numpy as np

ROWS, LENGTH, K = 2, 20_011, 50


def main(engine: str) -> None:
    # Each key occurs about 20 times in a row, so the tie-break decides which are the last to be selected.
    keys = (np.arange(ROWS * LENGTH) * 7919 % 1009 - 500).astype(np.float32).reshape(ROWS, LENGTH)
    if engine != "cpu":
        import emulated

        if engine == "code":
            on_device = emulated.empty(keys.shape, "float32")
            cluster_topk.prepare("float32", 0)
            plan = cluster_topk.plan(on_device, K, file=io.StringIO())
            print(str(plan).partition("\ncode")[2].splitlines()[0].strip())
            return
        values, indices = (array.get() for array in cluster_topk.topk(emulated.asarray(keys), K))
    else:
        values, indices = cluster_topk.topk(keys, K)
    best = np.argsort(-keys, kind="stable")[:, :K]
    np.testing.assert_array_equal(indices, best)
    np.testing.assert_array_equal(values, np.take_along_axis(keys, best, axis=1))
    libc = os.confstr("CS_GNU_LIBC_VERSION")
    print(f"as a stable sort, with Python {platform.python_version()} and {libc} on {platform.machine()}")


if __name__ == "__main__":
    main(sys.argv[1])
