"""Describes each job, and runs it on the dispatch path that a call needs. `_torch/__init__.py` explains the paths.

A job is the operation behind a public function, such as `sample`. `topk` and `select` have no `Job` and choose their
path themselves, because building a dictionary of arguments would slow them down.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from .. import _native
from .._arguments import scalars
from .._frameworks import Framework, path_and_framework
from .._frameworks.sparse_calls import run_sparsify, run_topk_packed
from .lazy import paths
from .ranges import check_filters, check_selection, has_list
from .topk import select

if TYPE_CHECKING:
    from .._torch.sharded import LocalCalls

Arguments = dict[str, Any]


class Job(NamedTuple):
    """A job's function for each dispatch path, and the checks of its arguments.

    The field of a path is a lambda that returns the function, so that the path's module is imported only on demand.
    """

    # The name of the first argument, for error messages.
    first_name: str
    parsers: scalars.Parsers
    direct: Callable[[], Callable[[Framework, Any, Arguments], Any]]
    gradient: Callable[[], Callable[[Any, Arguments], Any]]
    # Unlike the other paths, the operator takes the `Arguments` as keywords.
    operator: Callable[[], Callable[..., Any]]
    # None if the job rejects a `DTensor`.
    sharded: Callable[[], Callable[["LocalCalls", Any, Arguments], Any]] | None = None
    # Checks the values in list arguments before they are copied to a GPU.
    check_ranges: Callable[[Framework, Any, Arguments], None] | None = None


SAMPLE = Job(
    "logits",
    scalars.SAMPLE_PARSERS,
    direct=lambda: _native.sample,
    gradient=lambda: paths.gradient.sample,
    operator=lambda: paths.operators.sample,
    sharded=lambda: paths.sharded.sample,
    check_ranges=check_filters,
)
FILTER_LOGITS = Job(
    "logits",
    scalars.FILTER_PARSERS,
    direct=lambda: _native.filter_logits,
    gradient=lambda: paths.gradient.filter_logits,
    operator=lambda: paths.operators.filter_logits,
    check_ranges=check_filters,
)
LOG_SOFTMAX_TOPK = Job(
    "logits",
    scalars.LOG_SOFTMAX_PARSERS,
    direct=lambda: _native.log_softmax_topk,
    gradient=lambda: paths.gradient.log_softmax_topk,
    operator=lambda: paths.operators.log_softmax_topk,
    sharded=lambda: paths.sharded.log_softmax_topk,
    check_ranges=check_filters,
)
ROUTE = Job(
    "logits",
    scalars.ROUTE_PARSERS,
    direct=lambda: _native.route,
    gradient=lambda: paths.gradient.route,
    operator=lambda: paths.operators.route,
    sharded=lambda: paths.sharded.route,
)
MERGE = Job(
    "values",
    scalars.MERGE_PARSERS,
    direct=lambda: _native.merge,
    gradient=lambda: paths.gradient.merge,
    operator=lambda: paths.operators.merge,
)
SPARSIFY = Job(
    "x",
    scalars.SPARSIFY_PARSERS,
    direct=lambda: run_sparsify,
    gradient=lambda: paths.gradient.sparsify,
    operator=lambda: paths.operators.sparsify,
    check_ranges=check_selection,
)
TOPK_PACKED = Job(
    "x",
    scalars.PACKED_PARSERS,
    direct=lambda: run_topk_packed,
    gradient=lambda: paths.gradient.topk_packed,
    operator=lambda: paths.operators.topk_packed,
    check_ranges=check_selection,
)


def run(job: Job, first: Any, arguments: Arguments, outputs: Any = None) -> Any:
    """Runs `job` on its first argument, the array `first`.

    `outputs` holds the arrays that the caller has passed for the results. A floating-point array must come first,
    because only the first is checked for a gradient.
    """
    path, framework = path_and_framework(job.first_name, first, outputs)
    if framework.is_on_gpu(first) and job.check_ranges is not None and has_list(arguments):
        job.check_ranges(framework, first, arguments)
    if path == "direct":
        results = job.direct()(framework, first, arguments)
        if outputs is not None:
            framework.mark_written(outputs)
        return results
    if path == "gradient":
        return job.gradient()(first, arguments)
    if path == "operator":
        return job.operator()(first, **scalars.parse_for_operator(job.parsers, arguments))
    if job.sharded is None:
        raise scalars.unsupported_dtensor(job.first_name)
    calls = partial(run, SAMPLE), partial(run, LOG_SOFTMAX_TOPK), partial(run, ROUTE), select, check_filters
    return job.sharded()(paths.sharded.LocalCalls(*calls), first, scalars.parse(job.parsers, arguments))
