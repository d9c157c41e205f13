"""Times the launches of calls on a GPU, and adds the fastest to a table for CLUSTER_TOPK_TUNING. Needs torch or CuPy.

What is done is saved at once, and a later run goes on from there. Exits with 1 on a wrong answer or an error.
"""

import argparse
import multiprocessing
import os
import random
import signal
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from functools import cache
from typing import Any

from . import _native, _timing
from ._console import imported, progress, say
from ._frameworks import looked_up
from ._options import Options
from ._topk import select
from ._tuning import Tuner

_BATCHES = [2**power for power in range(9)]
# The forms of an indexer's call, each of which is a class. The last is also that of `next_n` and of `ends`.
_FORMS = ["plain", "paged", "raw"]
_PAGE_SIZE = 64
# Each has a context and keys of its own on the GPU.
_MOST_PROCESSES = 8


@cache
def _torch() -> Any:
    torch = imported("torch")
    return torch if torch and torch.cuda.is_available() else None


@dataclass(frozen=True)
class _Case:
    gpu: int
    dtype: str
    rows: int
    length: int
    k: int
    is_sorted: bool
    # That of an indexer, or None for a call of `topk`.
    form: str | None

    def __str__(self) -> str:
        return f"{self.rows:,} x {self.length:,}, {self.k:,}" + (f", {self.form}" if self.form else "")

    @property
    def wanted(self) -> tuple[bool, bool, bool]:
        """Values, indices and raw indices."""
        return self.form is None, True, self.form == "raw"

    def keys(self) -> Any:
        shape = self.rows, self.length
        if torch := _torch():
            return torch.randn(shape, dtype=getattr(torch, self.dtype), device=f"cuda:{self.gpu}")
        if not (cupy := imported("cupy")) or self.dtype == "bfloat16":
            raise RuntimeError("to tune takes torch with CUDA, or for other keys than bfloat16 CuPy")
        with cupy.cuda.Device(self.gpu):
            return cupy.asarray(imported("numpy").random.default_rng(0).standard_normal(shape).astype(self.dtype))

    def inputs(self, keys: Any) -> dict[str, Options]:
        """The options for each kind of lengths."""
        if self.form is None:
            return {"known": {}}
        framework, rng = looked_up("x", keys), random.Random(0)
        options: Options = {"index_dtype": framework.module.int32}
        if self.form != "plain":
            pages = framework.allocate(keys, (self.rows, -(-self.length // _PAGE_SIZE)), "int32", 0)
            options |= {"page_table": pages, "page_size": _PAGE_SIZE}
        # A few long sequences among many that have just begun.
        mixed = [self.length if row % 10 == 1 else rng.randint(self.k // 2, 4 * self.k) for row in range(self.rows)]
        kinds = {"full": [self.length] * self.rows, "mixed": [min(one, self.length) for one in mixed]}
        return {
            name: {**options, "lengths": framework.listed(keys, "lengths", each, "int32")}
            for name, each in kinds.items()
        }

    def kernels(self, to_load: str | None = None) -> list[str]:
        keys = self.keys()
        arguments = keys, self.k, -1, True, self.is_sorted, next(iter(self.inputs(keys).values()))
        return _native.variants(looked_up("x", keys), arguments, (*self.wanted, *[False] * 4), to_load)


def _begin_worker() -> None:
    # The parent answers an interrupt, and names the table.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    os.environ.pop("CLUSTER_TOPK_TUNING", None)


def _compile(cases: list[_Case], processes: int) -> None:
    """Fills the driver's cache on disk, from which the tuner then loads the kernels."""
    kernels = {kernel: case for case in cases for kernel in case.kernels()}
    say(f"Compiling {len(kernels)} kernels in {processes} processes")
    # CUDA does not survive a fork.
    pool = ProcessPoolExecutor(processes, multiprocessing.get_context("spawn"), _begin_worker)
    try:
        loads = {kernel: pool.submit(case.kernels, kernel) for kernel, case in kernels.items()}
        for place, (kernel, load) in enumerate(loads.items()):
            progress(place / len(loads), kernel)
            if error := load.exception():
                say(f"  {kernel} is left to the tuner: {error}")
    finally:
        pool.shutdown(cancel_futures=True)


def _tune(case: _Case, path: str, seconds: float, again: bool) -> bool:
    """Returns whether all launches agree."""
    keys, reports = case.keys(), list[_native.Report]()
    inputs, (values, _, raw_indices) = case.inputs(keys), case.wanted
    with Tuner(path, seconds / len(inputs), again, reports.append).at_work():
        for options in inputs.values():
            select(keys, case.k, sorted=case.is_sorted, values=values, raw_indices=raw_indices, **options)
    if not reports:
        say(f"  {case!s:30}has an entry: see --again")
        return True
    # Both kinds of lengths are of one class, and so get one launch.
    whole = reports[0].combined(reports[-1]) or reports[0]
    _native.follow_table(path, whole)
    of_torch = f"{1e6 * _timing.of_torch(_torch(), keys, case.k, case.is_sorted):,.1f}" if _torch() else "-"
    for name, report in zip(inputs, reports, strict=True):
        planned, tuned = report.times()[0][1], dict(report.times())[whole.winner()]
        say(f"  {case!s:30}{name:8}{planned:10,.1f}{tuned:10,.1f}{of_torch:>12}  {whole.winner()}")
    if whole.has_wrong_result():
        say(str(whole))
    return not whole.has_wrong_result()


def _options(arguments: list[str]) -> tuple[argparse.Namespace, list[_Case]]:
    def numbers(text: str) -> list[int]:
        return [int(word) for word in text.split(",")]

    parser = argparse.ArgumentParser(prog="python -m cluster_topk tune", description=__doc__)
    add, many = parser.add_argument, dict[str, Any](type=numbers, action="append", default=[])
    add("table", help="the file, which is made if it is missing")
    add("--indexer", **many, metavar="K,LENGTH", help="a server's, with this bound, on full and on mixed rows")
    add("--batches", type=numbers, default=_BATCHES, metavar="N,...", help="its rows (default: 1,2,4,...,256)")
    forms = "only this form of its call: plain, with a page table, or with raw indices, next_n or ends (default: all)"
    add("--form", choices=_FORMS, action="append", help=forms)
    add("--shape", **many, metavar="ROWS,LENGTH,K", help="a call of topk; this and --indexer may be repeated")
    add("--unsorted", action="store_true", help="these calls have sorted=False")
    add("--dtype", default="float32", choices=["float16", "bfloat16", "float32", "float64"], help="default: float32")
    add("--gpu", type=int, default=0, metavar="N", help="default: 0")
    add("--seconds", type=float, default=30, help="after so long a shape tries no further launch (default: 30)")
    add("--processes", type=int, default=min(os.cpu_count() or 1, _MOST_PROCESSES), metavar="N", help="that compile")
    add("--again", action="store_true", help="also tune what has an entry")
    given = parser.parse_args(arguments)
    if any(len(one) != 2 for one in given.indexer) or any(len(one) != 3 for one in given.shape):
        parser.error("--indexer takes K,LENGTH, and --shape takes ROWS,LENGTH,K")
    sizes = [(rows, length, k) for k, length in given.indexer for rows in given.batches]
    shapes = [(*size, False, form) for size in sizes for form in given.form or _FORMS]
    shapes += [(rows, length, k, not given.unsorted, None) for rows, length, k in given.shape]
    if not shapes:
        parser.error("give --indexer or --shape")
    if not all(0 < rows < 2**31 and 0 < k <= length < 2**31 for rows, length, k, _, _ in shapes):
        parser.error("rows, length and k must lie within 1..=2147483647, and k must not exceed the length")
    if given.gpu not in range(2**31) or not given.seconds >= 0 or given.processes < 1:
        parser.error("--gpu and --seconds must not be negative, and --processes must be at least 1")
    return given, [_Case(given.gpu, given.dtype, *shape) for shape in shapes]


def main(arguments: list[str]) -> int:
    given, cases = _options(arguments)
    # Or the processes that compile would be left behind.
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        _native.follow_table(given.table, None)
        say(f"GPU {given.gpu}: {_native.describe(given.gpu)}")
        if given.processes > 1:
            _compile(cases, given.processes)
        say(f"\nMicroseconds for {given.dtype} in a CUDA graph. torch.topk takes no lengths, and gets full rows.")
        say(f"  {'rows x length, k':30}{'lengths':8}{'planner':>10}{'tuned':>10}{'torch.topk':>12}  launch")
        wrong = 0
        for place, case in enumerate(cases):
            progress(place / len(cases), str(case))
            wrong += not _tune(case, given.table, given.seconds, given.again)
    except KeyboardInterrupt:
        say(f"\nInterrupted. {given.table} has what is done, and the same command goes on from there.")
        return 130
    except (RuntimeError, ValueError, OSError, MemoryError) as error:
        say(f"\nFAILED: {error}")
        return 1
    finally:
        signal.signal(signal.SIGTERM, before)
    say(f"\nFAILED: shapes with a wrong answer: {wrong}" if wrong else f"\nSet CLUSTER_TOPK_TUNING={given.table}")
    return int(wrong > 0)
