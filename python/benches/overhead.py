"""Measures the host time that the package adds to a call, by comparing it with the same call in Rust.

The call selects 4 of 64 floats on the CPU engine. Each figure is the best of 300 batches of 1,000 calls. It needs
NumPy, torch, cargo, and the package built with `--release`.
"""

import platform
import subprocess
import timeit
from pathlib import Path

import numpy as np
import torch

from cluster_topk import topk

print(f"Python {platform.python_version()}, NumPy {np.__version__}, torch {torch.__version__}")
command = ["cargo", "bench", "--quiet", "--bench", "rust_call"]
rust = float(subprocess.check_output(command, cwd=Path(__file__).parent))
print(f"{'Rust':40}{rust:6.2f} µs")

keys = (np.arange(64) * 37 % 64).astype(np.float32)[None]
timers: dict[str, timeit.Timer] = {}
for name, x, functions in [("NumPy", keys, ["topk"]), ("torch", torch.tensor(keys), ["topk", "torch.topk"])]:
    names = {"topk": topk, "torch": torch, "x": x, "out": tuple(topk(x, 4))}
    for call in (f"{function}(x, 4{out})" for function in functions for out in (", out=out", "")):
        timers[f"{name}: {call}"] = timeit.Timer(call, globals=names)

# In turns, so that a busy second of the machine spoils no call's figure.
turns = [[timer.timeit(1000) * 1e3 for timer in timers.values()] for _ in range(300)]
for label, time in zip(timers, np.min(turns, axis=0), strict=True):
    print(f"{label:40}{time:6.2f} µs, {time - rust:5.2f} more")
