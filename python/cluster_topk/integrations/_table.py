"""What the operator learns of the tuning table. A server must run without one, and not seem to have one."""

import os
import shlex
from collections.abc import Hashable
from typing import Any

from .. import _native
from . import _log

# What has been looked up, for which edition of the table.
_seen: set[Hashable] = set()


def load() -> None:
    """Reads `CLUSTER_TOPK_TUNING` ahead of the first call, which would raise for a file that cannot be loaded."""
    if error := _native.load_table_or_go_without():
        _log.warn_once(f"{error}. The planner chooses all launches")


def report_class(edition: int, kind: Hashable, call: tuple[Any, Any, Any]) -> None:
    """Logs what the table does to the class of an indexer's call, unless that has been said.

    `call` has the arguments of the native `select`, and `kind` all that decides about its class except the shape.
    """
    scores, k, *_, options = call[1]
    rows, width = scores.shape
    bound = options.get("max_length") or width
    # To look a call up takes as long as to make it. Calls that agree in all this are of one class.
    ranges = (rows - 1).bit_length(), (bound - 1).bit_length(), bound <= k
    # Whether rows are whole vectors, for keys of 32 and of 16 bits.
    alignment = width % 4 == 0, width % 8 == 0
    likeness = edition, kind, ranges, alignment
    if likeness in _seen:
        return
    _seen.add(likeness)
    status = _native.tuning_status(*call)
    if status is None or not _log.is_new((status.class_name, status.verdict, status.is_finished)):
        return
    line = f"{status.class_name}: {status.verdict}"
    if status.is_followed and status.is_finished:
        _log.inform(line)
        return
    order = "ascending" if "order" in options else "any"
    command = _command_for(status, str(scores.dtype).removeprefix("torch."), order, rows, bound, k)
    if status.is_followed:
        _log.inform(f"{line}, but the tuner ran out of time. To go on: {command}")
    else:
        _log.warn(f"{line}. To tune it: {command}")


def _command_for(status: _native.Status, dtype: str, order: str, rows: int, bound: int, k: int) -> str:
    """The command that tunes the class of an indexer's call."""
    if status.path != "usual":
        # No server is known to make such calls, so the command has no form for them.
        return "make the call within `with cluster_topk.tuning(path):`"
    if "in_kernel" in status.options:
        form = "raw"
    elif "mapped_indices" in status.options:
        form = "paged"
    else:
        form = "plain"
    call = f"--indexer {k},{max(bound, k)} --batches {rows} --form {form} --order {order} --dtype {dtype} --exact"
    if status.is_finished:
        call += " --again"
    return f"python -m cluster_topk tune {shlex.quote(os.path.abspath(_native.table_path() or ''))} {call}"
