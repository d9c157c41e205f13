"""The way of a job to the native module."""

from functools import partial
from typing import Any

from .. import _native
from .._frameworks import way_of
from .._frameworks.sparse_calls import run_sparsify, run_topk_packed
from .lazy import gradient
from .numbers import check_filters, check_job, has_list
from .topk import select

# The other jobs are functions of the native module.
_WRAPPED = {"sparsify": run_sparsify, "topk_packed": run_topk_packed}


def run(job: str, first_name: str, first: Any, arguments: dict[str, Any], written: Any = None) -> Any:
    """Runs a job in the way that the call needs.

    `first` is the job's first argument, and `first_name` its name in errors. `written` are the arrays that the caller
    has given for results. One of floats comes first, since only that one is asked whether it needs a gradient.
    """
    way, framework = way_of(first_name, first, written)
    if framework.is_on_gpu(first) and has_list(arguments):
        check_job(job, framework, first, arguments)
    if way == "gradient":
        return getattr(gradient(), job)(first, arguments)
    if way == "sharded":
        if job not in ("route", "sample", "log_softmax_topk"):
            # It refuses a `DTensor`.
            framework.expect_readable(first_name, first)
        from .._torch import sharded

        if job == "route":
            return sharded.route(partial(run, job, first_name), first, arguments)
        check = partial(check_filters, framework, first)
        return getattr(sharded, job)(_run_for_logits, select, check, first, arguments)
    if way == "operator":
        from . import operators

        return getattr(operators, job)(first, **arguments)
    results = (_WRAPPED.get(job) or getattr(_native, job))(framework, first, arguments)
    if written is not None:
        framework.mark_written(written)
    return results


def _run_for_logits(job: str, logits: Any, arguments: dict[str, Any]) -> Any:
    return run(job, "logits", logits, arguments)
