"""Keeps scalar arguments independent of the thread's floating-point mode."""

from collections.abc import Callable
from typing import Any

from .. import _native
from .._torch.probes import is_compiling


def in_default_float_mode(function: Callable[..., Any], *arguments: Any) -> Any:
    """Calls `function` without flushing subnormal numbers. A compiler cannot trace the change of mode.

    `function` must not run any torch operation. That could start torch's worker threads, which would inherit our mode
    and keep it for the rest of the process.
    """
    if is_compiling():
        return function(*arguments)
    return _native.call_in_default_float_mode(lambda: function(*arguments))


def to_float(value: Any) -> Any:
    """Returns `float(value)`, without flushing a subnormal NumPy scalar. Any other class may call into torch."""
    if not is_compiling() and type(value).__module__ == "numpy":
        return in_default_float_mode(float, value)
    return float(value)
