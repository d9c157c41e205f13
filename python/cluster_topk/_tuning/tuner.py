"""`Tuner`, the interface through which the native module tunes calls, and the public context manager `tuning`."""

import os
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from .. import _native
from .._helpers.warn import warn


class TuningRequest(NamedTuple):
    """Tells the native module how to tune a call. The native module reads it as a plain tuple."""

    # After this time, no further variant is tried.
    seconds: float
    # The variants (kernels with a launch configuration) that compete with the planner's choice, or None for all.
    variants: list[str] | None


class Tuner(ABC):
    """Decides which calls are tuned, and receives their reports. `path` is the file of the tuning table.

    While a tuner is active in a thread, the native module consults it for each GPU selection of that thread.
    """

    def __init__(self, path: str) -> None:
        self.path = path

    @abstractmethod
    def terms(self, status: _native.Status) -> TuningRequest | None:
        """Returns how to tune a call, or None to run it without tuning. `status` describes the call's table entry."""

    @abstractmethod
    def keep(self, status: _native.Status, report: _native.Report) -> None:
        """Receives the report of a tuned call, after the call has written its results."""

    @contextmanager
    def activate(self) -> Iterator[None]:
        """Makes this the current thread's tuner. On exit, restores any outer tuner and reloads that tuner's table."""
        outer_tuner = _native.set_tuner(self)
        try:
            yield
        finally:
            _native.set_tuner(outer_tuner)
            if outer_tuner is not None:
                _native.follow_table(outer_tuner.path, None)


class _ContextTuner(Tuner):
    """The tuner of a `with tuning(…)` block. It tunes the first call of each class that is not yet fully tuned."""

    def __init__(self, path: str, seconds: float) -> None:
        super().__init__(path)
        self.seconds = seconds
        self.reports: list[str] = []
        # Each class is tuned at most once per block. If the time runs out, a later block resumes the class.
        self.tuned_classes: set[str] = set()

    def terms(self, status: _native.Status) -> TuningRequest | None:
        if status.is_finished or status.class_name in self.tuned_classes:
            return None
        return TuningRequest(self.seconds, status.left_to_try)

    def keep(self, status: _native.Status, report: _native.Report) -> None:
        self.tuned_classes.add(status.class_name)
        self.reports.append(str(report))
        # Save the winner in the table. The call has already written its results, so an error becomes a warning.
        try:
            _native.follow_table(self.path, report)
        except (OSError, ValueError) as error:
            _native.set_tuner(None)
            warn(f"no further call is tuned: {error}", RuntimeWarning)
        if report.has_wrong_result():
            warn(f"a launch has written a wrong result:\n{report}", RuntimeWarning)


@contextmanager
def tuning(path: str | os.PathLike[str], *, seconds: float = 30) -> Iterator[list[str]]:
    """A context manager that tunes the GPU calls of `topk` and `select`, and saves the fastest kernels in a table.

    Inside the block, the first call of each class of similar calls times its alternatives. That call synchronizes, so
    the GPU should be otherwise idle, and the input should be typical. Only calls from this thread are tuned, and never
    during a CUDA graph capture. `docs/tuning.md` explains the classes.

    ```python
    with cluster_topk.tuning("topk.json") as reports:
        cluster_topk.topk(scores, 50)
    print(*reports)
    ```

    All later calls in the process use the table, even after the block ends. It replaces any table that
    `CLUSTER_TOPK_TUNING` names.

    Args:
        path: The file that holds the table. It is created if it is missing, and written only after a call was tuned.
            Several processes may share it.
        seconds: The time after which a call stops trying alternatives. A later block continues with the rest.

    Yields:
        A list, to which a text report is appended for each tuned call.

    Raises:
        ValueError: The file is corrupt, or was written by a newer version.
        OSError: The file cannot be read or created.
    """
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)):
        raise TypeError(f"seconds is of {type(seconds)}: it must be a number")
    if not seconds >= 0:
        raise ValueError(f"seconds is {seconds}: it must not be negative")
    if not isinstance(path, (str, os.PathLike)):
        raise TypeError(f"path is of {type(path)}: it must be a str or a path")
    tuner = _ContextTuner(os.path.abspath(path), seconds)
    # Without a report, this only creates the file if it is missing, and loads the table.
    _native.follow_table(tuner.path, None)
    with tuner.activate():
        yield tuner.reports
