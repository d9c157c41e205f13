"""The way of a job to the native module."""

from __future__ import annotations

from typing import Any

from .. import _native
from .._frameworks import direct


def run(job: str, first_name: str, first: Any, arguments: dict[str, Any], written: Any = None) -> Any:
    """Runs a job by the native module, or by torch's operator if the call needs that.

    `first` is the job's first argument, and `first_name` its name in errors. `written` are the arrays that the caller
    has given for results. One of floats comes first, since only that one is asked whether it needs a gradient.
    """
    framework = direct(first_name, first, written)
    if framework is None:
        from .._operators import JOBS

        return JOBS[job](first, **arguments)
    results = getattr(_native, job)(framework, first, arguments)
    if written is not None:
        framework.mark_written(written)
    return results
