"""Warnings that point to the user's code."""

import sys
import warnings
from types import FrameType


def warn(text: str, category: type[Warning]) -> None:
    """Issues a warning for the innermost stack frame that belongs to neither this package nor torch."""
    frame: FrameType | None = sys._getframe()
    level = 1
    while frame and str(frame.f_globals.get("__name__")).partition(".")[0] in ("cluster_topk", "torch"):
        frame, level = frame.f_back, level + 1
    warnings.warn(text, category, stacklevel=level)
