"""Checks cluster-topk on this machine, and times it beside torch.topk. Exits with 1 on a wrong answer or an error."""

import argparse
import platform
import sys
import time
from dataclasses import dataclass
from typing import Any

from .. import _native
from .._helpers.console import import_or_none, print_line, show_progress
from .._torch.timing import gpu_count
from .._torch.variable import report
from .._tuning import tune
from . import timing
from .check import AnyCheck, rounds_of_checks

# The fraction of `--seconds` that the checks may take.
_CHECK_TIME_FRACTION = 0.6


@dataclass
class _Tally:
    """Counts the results of the checks. A check that does not apply to the GPU is removed from `total`."""

    total: int
    right: int = 0
    wrong: int = 0

    def describe_skipped(self) -> str:
        """Returns a sentence that says how many checks were skipped for lack of time."""
        skipped = self.total - self.right - self.wrong
        if not skipped:
            return "No check was left out."
        return f"Left out of {self.total} checks: {skipped} for lack of time (see --seconds)."


def _run_checks(gpu: int | None, seconds: float) -> _Tally:
    """Runs the first round of checks in full, and further checks until `seconds` have passed.

    Prints every result of the first round, but only the failures of later rounds.
    """
    print_line(f"\nChecks against {'a sort' if gpu is None else 'the CPU engine'}")
    rounds = list(rounds_of_checks(gpu))
    checks = [check for check_round in rounds for check in check_round]
    tally = _Tally(len(checks))
    start = time.monotonic()
    for i, check in enumerate(checks):
        is_first_round = i < len(rounds[0])
        elapsed = time.monotonic() - start
        if not is_first_round and elapsed > seconds:
            break
        time_fraction = elapsed / seconds if seconds else 1
        show_progress(_CHECK_TIME_FRACTION * max(i / len(checks), time_fraction), f"{check.name}, {check.dtype}")

        verdict, description = _run_check(check, gpu)
        if verdict == "right":
            tally.right += 1
        elif verdict == "WRONG":
            tally.wrong += 1
        else:
            # The checks pair every kernel family with every kind of call, but no GPU supports all combinations.
            tally.total -= 1
        if is_first_round or verdict == "WRONG":
            print_line(f"  {check.name:25} {verdict:6} {description}")
    print_line(f"  {tally.right} of {tally.right + tally.wrong} are right")
    return tally


def _run_check(check: AnyCheck, gpu: int | None) -> tuple[str, str]:
    """Returns the check's verdict ("right", "WRONG", or "-" if it does not apply), and a description of the call."""
    try:
        outcome = check.run(gpu)
    except RuntimeError as error:
        return "WRONG", f"{check.dtype}: {error}"
    if outcome is None:
        return "-", "does not apply to this GPU"
    description, is_right = outcome
    return "right" if is_right else "WRONG", description


def _run_benchmarks(torch: Any, numpy: Any, gpu: int | None, seconds: float) -> int:
    """Prints a table of times. Returns the number of shapes that gave a wrong result or an error."""
    if gpu is not None and not gpu_count(torch):
        print_line("\nTiming the GPU requires a CUDA build of PyTorch.")
        gpu = None
    if not torch and not numpy:
        print_line("\nTo time the CPU takes torch or NumPy.")
        return 0
    print_line(f"\nMicroseconds for float32 {'on the CPU' if gpu is None else 'in a CUDA graph'}")
    heading = f"  {'rows x length, k':26}{'topk':>12}"
    if torch:
        heading += f"{'torch.topk':>12}{'ratio':>8}"
    print_line(heading)

    seconds_per_shape = seconds / len(timing.SHAPES)
    wrong = 0
    for i, shape in enumerate(timing.SHAPES):
        name = "{:,} x {:,}, {:,}".format(*shape)
        show_progress(_CHECK_TIME_FRACTION + (1 - _CHECK_TIME_FRACTION) * i / len(timing.SHAPES), name)
        cells, is_right = _timed_cells(torch, numpy, gpu, shape, seconds_per_shape)
        if not is_right:
            cells += "  WRONG"
            wrong += 1
        print_line(f"  {name:26}{cells}")
    return wrong


def _timed_cells(
    torch: Any, numpy: Any, gpu: int | None, shape: tuple[int, int, int], seconds: float
) -> tuple[str, bool]:
    """Times one shape. Returns its formatted times or its error message, and whether the result was correct."""
    try:
        if torch:
            times, is_right = timing.time_with_torch(torch, gpu, shape, seconds)
        else:
            times, is_right = timing.time_with_numpy(numpy, shape, seconds)
    except RuntimeError as error:
        return f"  {error}", False
    cells = "".join(f"{1e6 * time_taken:12,.1f}" for time_taken in times)
    if torch:
        our_seconds, torch_seconds = times
        cells += f"{torch_seconds / our_seconds:8.1f}"
    return cells, is_right


def _torch_devices(torch: Any, gpu: int | None) -> list[str]:
    """Returns the torch devices on which to try the patch of `torch.topk`."""
    if not torch:
        return []
    return ["cpu", f"cuda:{gpu}"] if gpu is not None and gpu < gpu_count(torch) else ["cpu"]


def main(arguments: list[str] | None = None, *, cluster_topk_variable: str = "") -> int:
    """Runs the command, and returns its exit status.

    `cluster_topk_variable` is the value of `CLUSTER_TOPK`, which `__main__` has removed from the environment.
    """
    arguments = sys.argv[1:] if arguments is None else arguments
    if arguments[:1] == ["tune"]:
        return tune.main(arguments[1:])
    epilog = "To make a tuning table, see: python -m cluster_topk tune --help"
    parser = argparse.ArgumentParser(prog="python -m cluster_topk", description=__doc__, epilog=epilog)
    parser.add_argument(
        "--gpu", type=int, metavar="N", help="the GPU to check (default: 0, or the CPU if that is unusable)"
    )
    parser.add_argument("--cpu", action="store_true", help="use the CPU even if there is a GPU")
    parser.add_argument("--seconds", type=float, default=60, help="about how long it may take (default: 60)")
    parser.add_argument("--no-times", action="store_true", help="only check")
    options = parser.parse_args(arguments)
    if (options.gpu or 0) not in range(2**31) or not options.seconds >= 0:
        parser.error("--gpu and --seconds must not be negative")

    show_progress(0, "imports")
    modules = {name: import_or_none(name) for name in ("torch", "numpy", "cupy")}
    versions = [f"{name} {module.__version__}" if module else f"no {name}" for name, module in modules.items()]
    print_line(", ".join([f"cluster-topk {_native.VERSION}", f"Python {platform.python_version()}", *versions]))
    print_line(platform.platform())
    gpu = None if options.cpu else options.gpu or 0
    # Choose the devices before `gpu` is reset below, so that the patch is also tried on a GPU that we cannot use.
    devices = _torch_devices(modules["torch"], gpu)
    try:
        print_line("The CPU is used." if gpu is None else f"GPU {gpu}: {_native.describe(gpu)}")
    except (OSError, ValueError) as error:
        print_line(f"\nFAILED: {error}")
        return 1
    except RuntimeError as error:
        if options.gpu is not None:
            print_line(f"\nFAILED: GPU {gpu} cannot be used: {error}")
            return 1
        print_line(f"The CPU is used, since GPU {gpu} cannot be: {error}")
        gpu = None
    show_progress(0, "CLUSTER_TOPK=topk")
    # `report` tries the patch of `torch.topk` in another process, and says whether it takes effect.
    for line in report(cluster_topk_variable, devices):
        print_line(line)
    tally = _run_checks(gpu, _CHECK_TIME_FRACTION * options.seconds)
    wrong = tally.wrong
    if not options.no_times:
        # This budget covers only the timed calls. Generating the keys and loading the kernels take additional time.
        wrong += _run_benchmarks(modules["torch"], modules["numpy"], gpu, options.seconds / 10)
    if wrong:
        print_line(f"\nFAILED: wrong answers or errors: {wrong}. {tally.describe_skipped()}")
        return 1
    print_line(f"\nAll answers are right. {tally.describe_skipped()}" + (" No GPU was checked." if gpu is None else ""))
    return 0
