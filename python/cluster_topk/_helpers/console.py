"""Terminal output and optional imports for the commands of `python -m cluster_topk`."""

import importlib
import sys
from typing import Any


def show_progress(fraction: float, text: str) -> None:
    """Redraws the progress bar, if stderr is a terminal. `fraction` is the part of the work that is done."""
    if sys.stderr.isatty():
        print(f"\r\033[K[{'#' * round(30 * min(fraction, 1)):30}] {text}", end="", file=sys.stderr, flush=True)


def print_line(line: str) -> None:
    """Erases the progress bar, and prints a line to stdout."""
    if sys.stderr.isatty():
        print("\r\033[K", end="", file=sys.stderr, flush=True)
    print(line, flush=True)


def import_or_none(name: str) -> Any:
    try:
        return importlib.import_module(name)
    except (ImportError, OSError):
        return None
