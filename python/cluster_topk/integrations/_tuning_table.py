"""Loads the tuning table for an adapter, and logs whether the table covers the indexer's calls.

A missing or damaged table must not stop a server, but the log must make clear that the server runs without it.
"""

import os
import shlex
from collections.abc import Hashable
from typing import Any

from .. import _native
from . import _log

# The fingerprints of the calls that `log_table_entry` has already looked up.
_seen_calls: set[Hashable] = set()


def load() -> None:
    """Loads the table in `CLUSTER_TOPK_TUNING` now, so that a bad file causes a warning and not a failed call."""
    if error := _native.load_table_or_go_without():
        _log.warn_once(f"{error}. The planner chooses all launches")


def log_table_entry(edition: int, kind: Hashable, native_args: tuple[Any, Any, Any]) -> None:
    """Logs, once for each class of indexer calls, which variant the table chooses, or how to tune the class.

    A *class* is a set of similar calls that share a table entry, and a *variant* is a kernel with a launch
    configuration. `edition` changes whenever the table does. `kind` is everything that determines the call's class,
    except its shape. `native_args` holds the arguments of `_native.select`.
    """
    scores, k, *_, options = native_args[1]
    rows, width = scores.shape
    max_length = options.get("max_length") or width
    # A lookup takes as long as the call itself, so do it once per fingerprint. Equal fingerprints imply the same class.
    size_classes = (rows - 1).bit_length(), (max_length - 1).bit_length(), max_length <= k
    # Whether the row width is a multiple of 16 bytes, for 32-bit and for 16-bit keys.
    alignment = width % 4 == 0, width % 8 == 0
    fingerprint = edition, kind, size_classes, alignment
    if fingerprint in _seen_calls:
        return
    _seen_calls.add(fingerprint)
    status = _native.tuning_status(*native_args)
    if status is None or not _log.is_first_time((status.class_name, status.verdict, status.is_finished)):
        return
    line = f"{status.class_name}: {status.verdict}"
    # `is_followed` means that the call uses a table entry, and `is_finished` that the tuner has tried all variants.
    if status.is_followed and status.is_finished:
        _log.info(line)
        return
    order = "ascending" if "order" in options else "any"
    command = _tuning_command(status, str(scores.dtype).removeprefix("torch."), order, rows, max_length, k)
    if status.is_followed:
        _log.info(f"{line}, but the tuner ran out of time. To go on: {command}")
    else:
        _log.warn(f"{line}. To tune it: {command}")


def _tuning_command(status: _native.Status, dtype: str, order: str, rows: int, max_length: int, k: int) -> str:
    """Returns the instruction for tuning the class of an indexer call, which is normally a shell command."""
    # "usual" is the table's name for the fast path. No server is known to make calls that need another path, so the
    # command `tune` has no `--form` for them.
    if status.path != "usual":
        return "make the call within `with cluster_topk.tuning(path):`"
    # "mapped_indices" means only a page table or index offsets. "in_kernel" means further options, such as raw indices.
    if "in_kernel" in status.options:
        form = "raw"
    elif "mapped_indices" in status.options:
        form = "paged"
    else:
        form = "plain"
    flags = f"--indexer {k},{max(max_length, k)} --batches {rows} --form {form} --order {order} --dtype {dtype} --exact"
    if status.is_finished:
        flags += " --again"
    return f"python -m cluster_topk tune {shlex.quote(os.path.abspath(_native.table_path() or ''))} {flags}"
