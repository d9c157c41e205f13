"""The way of a job to the native module."""

from __future__ import annotations

from functools import cache, partial
from typing import Any

from .. import _native
from .._frameworks import way_of


@cache
def training() -> Any:
    """The module for the way "gradient". It imports torch, and an import in every call would show in its time."""
    from .._eager import training

    return training


def run(job: str, first_name: str, first: Any, arguments: dict[str, Any], written: Any = None) -> Any:
    """Runs a job in the way that the call needs.

    `first` is the job's first argument, and `first_name` its name in errors. `written` are the arrays that the caller
    has given for results. One of floats comes first, since only that one is asked whether it needs a gradient.
    """
    way, framework = way_of(first_name, first, written)
    if way == "gradient":
        return training().JOBS[job](first, arguments)
    if way == "sharded" and job == "route":
        from .. import _distributed

        return _distributed.route(partial(run, job, first_name), first, arguments)
    if way != "direct":
        framework.expect_local(first_name, first)
        from .._operators import JOBS

        return JOBS[job](first, **arguments)
    results = getattr(_native, job)(framework, first, arguments)
    if written is not None:
        framework.mark_written(written)
    return results
