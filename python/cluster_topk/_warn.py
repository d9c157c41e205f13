"""Warnings that name the caller's line, and that `torch.compile` gives while it traces."""

import sys
import warnings
from collections.abc import Callable
from types import FrameType
from typing import TypeVar

_Function = TypeVar("_Function", bound=Callable[..., None])


def run_by_tracer(function: _Function) -> _Function:
    """`torch.compiler.assume_constant_result`, without an import of torch. The function stays out of the graph."""
    vars(function)["_dynamo_marked_constant"] = True
    return function


@run_by_tracer
def warn(text: str, category: type[Warning] = UserWarning) -> None:
    frame: FrameType | None = sys._getframe()
    level = 1
    while frame and str(frame.f_globals.get("__name__")).partition(".")[0] in ("cluster_topk", "torch"):
        frame, level = frame.f_back, level + 1
    warnings.warn(text, category, stacklevel=level)
