"""Choosing each launch by measuring it on the GPU at hand."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from . import _native
from ._warn import warn


@dataclass(frozen=True)
class Tuner:
    """While a thread has one, its calls on a GPU are tuned if their class has no entry, or if `again`."""

    path: str
    seconds: float
    again: bool
    keep: Callable[[_native.Report], None]

    @contextmanager
    def at_work(self) -> Iterator[None]:
        outer = _native.set_tuner(self)
        try:
            yield
        finally:
            _native.set_tuner(outer)
            if outer is not None:
                _native.follow_table(outer.path, None)


@contextmanager
def tuning(path: str | os.PathLike[str], *, seconds: float = 30) -> Iterator[list[str]]:
    """In this block the first `topk` or `select` of each class on a GPU times its launches, and saves the fastest.

    Such a call waits for the GPU, which should have no other work. Give it typical keys and lengths. Only calls of
    this thread are tuned, and none during the capture of a CUDA graph. All later calls of the process follow the
    file, also behind the block, in place of the one that `CLUSTER_TOPK_TUNING` names.

    Args:
        path: The table. It is made if it is missing, and several processes may share it.
        seconds: After so long, a call tries no further launch. Most of the time goes into compiling kernels.

    Yields:
        A list that gets the text of a report for each call that is tuned.

    Raises:
        ValueError: The file is damaged, or of a later version.
        OSError: It cannot be read or written.
    """
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)):
        raise TypeError(f"seconds is of {type(seconds)}: it must be a number")
    if not seconds >= 0:
        raise ValueError(f"seconds is {seconds}: it must not be negative")
    if not isinstance(path, (str, os.PathLike)):
        raise TypeError(f"path is of {type(path)}: it must be a str or a path")
    file, reports = os.path.abspath(path), list[str]()

    def keep(report: _native.Report) -> None:
        # The call has written its results, so it must not fail any more.
        reports.append(str(report))
        try:
            _native.follow_table(file, report)
        except (OSError, ValueError) as error:
            _native.set_tuner(None)
            warn(f"no further call is tuned: {error}", RuntimeWarning)
        if report.has_wrong_result():
            warn(f"two launches differ in their results:\n{report}", RuntimeWarning)

    _native.follow_table(file, None)
    with Tuner(file, seconds, False, keep).at_work():
        yield reports
