"""What the native module asks of a tuner, and the tuner of a `with` block."""

import os
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from .. import _native
from .._helpers.warn import warn


class Terms(NamedTuple):
    """How a call is tuned."""

    # No variant is begun later.
    seconds: float
    # The variants that compete with the planner's choice, or None for all.
    rivals: list[str] | None


class Tuner(ABC):
    """While a thread has one, it is asked about each call of that thread on a GPU."""

    def __init__(self, path: str) -> None:
        self.path = path

    @abstractmethod
    def terms(self, status: _native.Status) -> Terms | None:
        """None if the call is not to be tuned."""

    @abstractmethod
    def keep(self, status: _native.Status, report: _native.Report) -> None:
        """Gets the report of a call that was tuned, and has written its results."""

    @contextmanager
    def at_work(self) -> Iterator[None]:
        outer = _native.set_tuner(self)
        try:
            yield
        finally:
            _native.set_tuner(outer)
            if outer is not None:
                _native.follow_table(outer.path, None)


class _TunerOfBlock(Tuner):
    def __init__(self, path: str, seconds: float) -> None:
        super().__init__(path)
        self.seconds = seconds
        self.reports: list[str] = []
        # One that runs out of time is resumed by a later block, and not by each call.
        self.tuned_classes: set[str] = set()

    def terms(self, status: _native.Status) -> Terms | None:
        if status.is_finished or status.class_name in self.tuned_classes:
            return None
        return Terms(self.seconds, status.left_to_try)

    def keep(self, status: _native.Status, report: _native.Report) -> None:
        self.tuned_classes.add(status.class_name)
        self.reports.append(str(report))
        # The call has written its results, so it must not fail any more.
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
    tuner = _TunerOfBlock(os.path.abspath(path), seconds)
    _native.follow_table(tuner.path, None)
    with tuner.at_work():
        yield tuner.reports
