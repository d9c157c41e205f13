"""Prints the two header lines of a benchmark's output, which the manual cites as the source of its figures."""

import platform
import re
import subprocess
from contextlib import suppress
from pathlib import Path


def _cpu() -> str:
    with suppress(OSError):
        if model := re.search(r"^model name\s*: (.+)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE):
            return model[1]
    return platform.machine()


def _with_driver(gpu: str) -> str:
    """As `gpu-bench` names a machine, so that a table with figures of both names it once."""
    command = ["nvidia-smi", "--query-gpu=driver_version", "--format=csv,noheader"]
    with suppress(OSError, subprocess.SubprocessError, IndexError):
        return f"{gpu}, driver {subprocess.check_output(command, text=True, timeout=20).split()[0]}"
    return gpu


def print_origin(gpu: str | None) -> None:
    """Prints the machine, and an empty line for the commit. `gpu` is the GPU's name, or None for the CPU.

    A wheel does not know its commit, so whoever publishes the results must fill it in.
    """
    print(f"# machine: {_cpu() if gpu is None else _with_driver(gpu)}")
    print("# commit:")
