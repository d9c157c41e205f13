"""Reports whether the environment variable `CLUSTER_TOPK=topk` works with the installed torch, and if not, why.

The variable takes effect only during the import of torch, and this process needs torch's own `topk` kernel. The test
therefore runs in a subprocess.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator

from _cluster_topk_autoload import complaint, words_of

# Calls `topk` on each device that its arguments name. It prints, as JSON, whether our kernel handled each call, and the
# log messages and warnings that may explain why not.
_TEST_SCRIPT = """
import contextlib, json, logging, sys, warnings
said = []
handler = logging.Handler()
handler.emit = lambda record: said.append(record.getMessage())
logging.getLogger("cluster_topk").addHandler(handler)

import torch
from cluster_topk.integrations.torch import counts, patch

is_served = []
with warnings.catch_warnings(record=True) as caught:
    warnings.simplefilter("always")
    for device in sys.argv[1:]:
        before = counts().served
        # On a GPU that we do not support, torch's own kernel may fail too.
        with contextlib.suppress(RuntimeError):
            torch.empty(8, device=device).topk(1)
        is_served.append(counts().served > before)
said += [str(each.message) for each in caught if "torch.topk" in str(each.message)]
if not any(counts()) and not said:
    # If torch never called our kernel, an explicit `patch()` may still reveal a reason.
    patch()
print(json.dumps([is_served, said]))
"""
_TIMEOUT_S = 300


def _why_not_autoloaded() -> str:
    if os.environ.get("TORCH_DEVICE_BACKEND_AUTOLOAD", "1") != "1":
        return "TORCH_DEVICE_BACKEND_AUTOLOAD keeps torch from loading the package; unset it"
    return "torch has not found the package's entry point; install the package with pip"


def _test_in_subprocess(devices: list[str]) -> Iterator[str]:
    """Runs `_TEST_SCRIPT` with the variable set, and yields the lines that describe the outcome."""
    command = [sys.executable, "-c", _TEST_SCRIPT, *devices]
    # With `CLUSTER_TOPK_CHECK`, the calls would return torch's results and add log messages.
    env = {**os.environ, "CLUSTER_TOPK": "topk", "CLUSTER_TOPK_CHECK": "0"}
    try:
        run = subprocess.run(command, env=env, capture_output=True, text=True, timeout=_TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        yield f"CLUSTER_TOPK=topk could not be tried: {type(error).__name__}."
        return
    if run.returncode:
        last_line = run.stderr.strip().rpartition("\n")[2]
        yield f"CLUSTER_TOPK=topk could not be tried: a program with it ends with status {run.returncode}. {last_line}"
        return

    is_served, messages = json.loads(run.stdout.splitlines()[-1])
    served = [device for device, verdict in zip(devices, is_served, strict=True) if verdict]
    unserved = [device for device in devices if device not in served]
    if served:
        yield f"CLUSTER_TOPK=topk takes effect with this torch, on {' and '.join(served)}."
    if unserved:
        # torch appends the source location to a warning from C++.
        reasons = [text.removeprefix("cluster_topk: ").partition(" (Triggered internally")[0] for text in messages]
        default_reason = "the call was handed back to torch" if served else _why_not_autoloaded()
        yield f"CLUSTER_TOPK=topk has no effect on {' and '.join(unserved)}: {'; '.join(reasons) or default_reason}."


def report(variable: str, devices: list[str]) -> Iterator[str]:
    """Yields the lines of the report. `variable` is the value of `CLUSTER_TOPK`. `devices` is empty without torch."""
    if devices:
        yield from _test_in_subprocess(devices)
    else:
        yield "CLUSTER_TOPK=topk has no effect: torch cannot be imported."
    words = words_of(variable)
    if text := complaint(words):
        yield f"{text}."
    if "topk" not in words:
        yield "The variable does not list topk at present." if words else "The variable is not set at present."
