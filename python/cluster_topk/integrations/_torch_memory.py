"""Tells the kernel of `topk` which share of a GPU's memory torch may use.

The kernel leaves a call to torch unless its scratch memory is sure to fit. It cannot ask Python, and torch's C
interface does not have the share.
"""

import os
import re
from contextlib import ExitStack
from typing import Any

from .. import _native

# The first that is set counts.
_SETTINGS = ("PYTORCH_CUDA_ALLOC_CONF", "PYTORCH_ALLOC_CONF")


def watch_memory_fraction(torch: Any, undo: ExitStack) -> None:
    """Passes on the share that is set now, and each later one."""
    set_fraction = getattr(torch._C, "_cuda_setMemoryFraction", None)
    if set_fraction is None:
        return
    settings = next((os.environ[name] for name in _SETTINGS if name in os.environ), "")
    found = re.search(r"per_process_memory_fraction\s*:\s*(\d*\.?\d+)", settings)
    _native.aten_limit_memory(float(found[1]) if found else 1.0, None)
    # Another allocator would make a context on each GPU that it is asked about.
    if torch.cuda.is_initialized() and torch.cuda.get_allocator_backend() == "native":
        for index in range(torch.cuda.device_count()):
            _native.aten_limit_memory(torch.cuda.get_per_process_memory_fraction(index), index)

    def watched(fraction: float, index: int) -> None:
        set_fraction(fraction, index)
        _native.aten_limit_memory(fraction, index)

    torch._C._cuda_setMemoryFraction = watched
    undo.callback(setattr, torch._C, "_cuda_setMemoryFraction", set_fraction)
