"""Checks cluster-topk on this machine, and times it beside torch.topk. Exits with 1 on a wrong answer or an error."""

import argparse
import platform
import sys
import time
from typing import Any

from . import _check, _native, _timing, _tune_command
from ._console import imported, progress, say

# The share of the time that checks may take.
_OF_CHECKS = 0.6


def _checks(gpu: int | None, seconds: float) -> int:
    """Returns the number of faults."""
    say(f"\nChecks against {'a sort' if gpu is None else 'the CPU engine'}")
    rounds, start, ran, wrong = list(_check.rounds(gpu is not None)), time.monotonic(), 0, 0
    checks = [check for each in rounds for check in each]
    for place, check in enumerate(checks):
        is_needed, spent = place < len(rounds[0]), time.monotonic() - start
        if not is_needed and spent > seconds:
            say(f"  no time for {len(checks) - place} more: see --seconds")
            break
        name = check.family or "as planned"
        progress(_OF_CHECKS * max(place / len(checks), spent / (seconds or spent or 1)), f"{name}, {check.dtype}")
        try:
            outcome = check.run(gpu)
        except RuntimeError as error:
            outcome = f"{check.dtype}: {error}", False
        what, is_right = outcome or ("does not run on this GPU", True)
        ran, wrong = ran + (outcome is not None), wrong + (not is_right)
        if is_needed or not is_right:
            say(f"  {name:22} {'-' if outcome is None else 'right' if is_right else 'WRONG':6} {what}")
    say(f"  {ran - wrong} of {ran} are right")
    return wrong


def _times(torch: Any, numpy: Any, gpu: int | None, seconds: float) -> int:
    """Returns the number of faults."""
    if gpu is not None and not (torch and torch.cuda.is_available()):
        say("\nTo time the GPU takes torch with CUDA.")
        gpu = None
    if not torch and not numpy:
        say("\nTo time the CPU takes torch or NumPy.")
        return 0
    say(f"\nMicroseconds for float32 {'on the CPU' if gpu is None else 'in a CUDA graph'}")
    say(f"  {'rows x length, k':26}{'topk':>12}" + (f"{'torch.topk':>12}{'ratio':>8}" if torch else ""))
    wrong, each = 0, seconds / len(_timing.SHAPES)
    for place, shape in enumerate(_timing.SHAPES):
        name = "{:,} x {:,}, {:,}".format(*shape)
        progress(_OF_CHECKS + (1 - _OF_CHECKS) * place / len(_timing.SHAPES), name)
        try:
            times, is_right = (
                _timing.beside_torch(torch, gpu, shape, each) if torch else _timing.alone(numpy, shape, each)
            )
            cells = "".join(f"{1e6 * one:12,.1f}" for one in times) + (f"{times[1] / times[0]:8.1f}" if torch else "")
        except RuntimeError as error:
            cells, is_right = f"  {error}", False
        say(f"  {name:26}{cells}{'' if is_right else '  WRONG'}")
        wrong += not is_right
    return wrong


def main(arguments: list[str] | None = None) -> int:
    arguments = sys.argv[1:] if arguments is None else arguments
    if arguments[:1] == ["tune"]:
        return _tune_command.main(arguments[1:])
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
    wrong = _checks(gpu, _OF_CHECKS * options.seconds)
    if not options.no_times:
        wrong += _times(modules["torch"], modules["numpy"], gpu, options.seconds / 10)
    success = "All answers are right." + (" No GPU was checked." if gpu is None else "")
    say(f"\nFAILED: wrong answers or errors: {wrong}" if wrong else f"\n{success}")
    return int(wrong > 0)


if __name__ == "__main__":
    sys.exit(main())
