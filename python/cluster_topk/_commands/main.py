"""Checks cluster-topk on this machine, and times it beside torch.topk. Exits with 1 on a wrong answer or an error."""

import argparse
import platform
import sys
import time
from dataclasses import dataclass
from typing import Any

from .. import _native
from .._helpers.console import imported, progress, say
from .._torch.timing import gpu_count
from .._torch.variable import report
from .._tuning import tune
from . import timing
from .check import AnyCheck, rounds_of_checks

# The share of the time that checks may take.
_CHECKS_SHARE = 0.6


@dataclass
class _Tally:
    """What has become of the checks. One that turns out not to apply is not counted at all."""

    total: int
    right: int = 0
    wrong: int = 0

    def left_out(self) -> str:
        """A sentence."""
        without_time = self.total - self.right - self.wrong
        if not without_time:
            return "No check was left out."
        return f"Left out of {self.total} checks: {without_time} for lack of time (see --seconds)."


def _checks(gpu: int | None, seconds: float) -> _Tally:
    """The first round runs however long it takes, and only its successes are listed."""
    say(f"\nChecks against {'a sort' if gpu is None else 'the CPU engine'}")
    rounds = list(rounds_of_checks(gpu))
    checks = [check for each in rounds for check in each]
    tally = _Tally(len(checks))
    start = time.monotonic()
    for place, check in enumerate(checks):
        is_first_round = place < len(rounds[0])
        spent = time.monotonic() - start
        if not is_first_round and spent > seconds:
            break
        share_of_time = spent / seconds if seconds else 1
        progress(_CHECKS_SHARE * max(place / len(checks), share_of_time), f"{check.name}, {check.dtype}")

        verdict, what = _verdict(check, gpu)
        if verdict == "right":
            tally.right += 1
        elif verdict == "WRONG":
            tally.wrong += 1
        else:
            # The checks pair every family with every kind of call, and no GPU has all these kernels.
            tally.total -= 1
        if is_first_round or verdict == "WRONG":
            say(f"  {check.name:25} {verdict:6} {what}")
    say(f"  {tally.right} of {tally.right + tally.wrong} are right")
    return tally


def _verdict(check: AnyCheck, gpu: int | None) -> tuple[str, str]:
    """Runs a check. Returns "right", "WRONG" or "-" if it does not apply, and what has happened."""
    try:
        outcome = check.run(gpu)
    except RuntimeError as error:
        return "WRONG", f"{check.dtype}: {error}"
    if outcome is None:
        return "-", "does not apply to this GPU"
    what, is_right = outcome
    return "right" if is_right else "WRONG", what


def _times(torch: Any, numpy: Any, gpu: int | None, seconds: float) -> int:
    """Returns the number of faults."""
    if gpu is not None and not gpu_count(torch):
        say("\nTiming the GPU requires a CUDA build of PyTorch.")
        gpu = None
    if not torch and not numpy:
        say("\nTo time the CPU takes torch or NumPy.")
        return 0
    say(f"\nMicroseconds for float32 {'on the CPU' if gpu is None else 'in a CUDA graph'}")
    heading = f"  {'rows x length, k':26}{'topk':>12}"
    if torch:
        heading += f"{'torch.topk':>12}{'ratio':>8}"
    say(heading)

    seconds_per_shape = seconds / len(timing.SHAPES)
    wrong = 0
    for place, shape in enumerate(timing.SHAPES):
        name = "{:,} x {:,}, {:,}".format(*shape)
        progress(_CHECKS_SHARE + (1 - _CHECKS_SHARE) * place / len(timing.SHAPES), name)
        cells, is_right = _timed_cells(torch, numpy, gpu, shape, seconds_per_shape)
        if not is_right:
            cells += "  WRONG"
            wrong += 1
        say(f"  {name:26}{cells}")
    return wrong


def _timed_cells(
    torch: Any, numpy: Any, gpu: int | None, shape: tuple[int, int, int], seconds: float
) -> tuple[str, bool]:
    """The times of a shape, or its error, as the cells of a line; and whether the answer was right."""
    try:
        if torch:
            times, is_right = timing.beside_torch(torch, gpu, shape, seconds)
        else:
            times, is_right = timing.alone(numpy, shape, seconds)
    except RuntimeError as error:
        return f"  {error}", False
    cells = "".join(f"{1e6 * each:12,.1f}" for each in times)
    if torch:
        ours, theirs = times
        cells += f"{theirs / ours:8.1f}"
    return cells, is_right


def _devices_of(torch: Any, gpu: int | None) -> list[str]:
    """Those on which to try the patch."""
    if not torch:
        return []
    return ["cpu", f"cuda:{gpu}"] if gpu is not None and gpu < gpu_count(torch) else ["cpu"]


def main(arguments: list[str] | None = None, *, variable: str = "") -> int:
    """`variable` is the user's value of `CLUSTER_TOPK`."""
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

    progress(0, "imports")
    modules = {name: imported(name) for name in ("torch", "numpy", "cupy")}
    versions = [f"{name} {module.__version__}" if module else f"no {name}" for name, module in modules.items()]
    say(", ".join([f"cluster-topk {_native.VERSION}", f"Python {platform.python_version()}", *versions]))
    say(platform.platform())
    gpu = None if options.cpu else options.gpu or 0
    # Also a GPU that we refuse, since the patch then has no effect on it.
    devices = _devices_of(modules["torch"], gpu)
    try:
        say("The CPU is used." if gpu is None else f"GPU {gpu}: {_native.describe(gpu)}")
    except (OSError, ValueError) as error:
        say(f"\nFAILED: {error}")
        return 1
    except RuntimeError as error:
        if options.gpu is not None:
            say(f"\nFAILED: GPU {gpu} cannot be used: {error}")
            return 1
        say(f"The CPU is used, since GPU {gpu} cannot be: {error}")
        gpu = None
    progress(0, "CLUSTER_TOPK=topk")
    for line in report(variable, devices):
        say(line)
    tally = _checks(gpu, _CHECKS_SHARE * options.seconds)
    wrong = tally.wrong
    if not options.no_times:
        wrong += _times(modules["torch"], modules["numpy"], gpu, options.seconds / 10)
    if wrong:
        say(f"\nFAILED: wrong answers or errors: {wrong}. {tally.left_out()}")
        return 1
    say(f"\nAll answers are right. {tally.left_out()}" + (" No GPU was checked." if gpu is None else ""))
    return 0
