"""Keeps the arithmetic that surrounds an engine's call independent of the thread's floating-point mode."""

from collections.abc import Callable
from typing import Any

from .. import _native
from .._torch.probes import is_compiling


def in_default_float_mode(function: Callable[..., Any], *arguments: Any) -> Any:
    """Calls `function` without flushing subnormal numbers. A compiler cannot trace the change of mode."""
    if is_compiling():
        return function(*arguments)
    return _native.call_in_default_float_mode(lambda: function(*arguments))
