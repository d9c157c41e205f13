"""Times the launches of calls on a GPU, and adds the fastest to a table for CLUSTER_TOPK_TUNING. Needs torch or CuPy.

What is done is saved at once, and a later run goes on from there. Exits with 1 on a wrong answer or an error.
"""

import argparse
import math
import multiprocessing
import os
import random
import signal
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache
from typing import Any

from .. import _native
from .._frameworks import cached_framework
from .._functions.prepare import set_dependent_launches
from .._functions.topk import select
from .._helpers.console import import_or_none, print_line, show_progress
from .._options import Options
from .._torch import timing
from .bookmark import Bookmark
from .cases import FORMS, PAGE_SIZE, Case, exact_bound_cases, indexer_cases
from .indexer_orders import DEFAULT_ORDER, ORDERS, order_from_environment
from .tuner import Tuner, TuningRequest

# The default limit on compiling processes. Each has its own CUDA context and its own keys on the GPU.
_MAX_PROCESSES = 8
# Indexer calls with more keys than this are not precompiled, because they need few additional kernels. They are not
# timed with `torch.topk` either, which would take longer than the tuning itself.
_MAX_SMALL_CASE_KEYS = 2**24
# Without torch, NumPy generates at most this many keys, which are then repeated. The count is odd, so that rows differ.
_MAX_RANDOM_KEYS = 2**22 + 1


class _Outcome(Enum):
    """How the tuning of one case has ended."""

    DONE = auto()
    OUT_OF_TIME = auto()
    OUT_OF_MEMORY = auto()
    WRONG = auto()


@cache
def _cuda_torch() -> Any:
    """Returns the module `torch` if it is installed and has a GPU, and None otherwise."""
    torch = import_or_none("torch")
    return torch if timing.gpu_count(torch) else None


def _random_keys(shape: tuple[int, int], dtype: str, gpu: int) -> Any:
    if torch := _cuda_torch():
        return timing.random_keys(torch, shape, dtype, gpu)
    cupy = import_or_none("cupy")
    if not cupy or dtype == "bfloat16":
        raise RuntimeError("to tune takes torch with CUDA, or for other keys than bfloat16 CuPy")
    numpy = import_or_none("numpy")
    values = numpy.random.default_rng(0).standard_normal(min(math.prod(shape), _MAX_RANDOM_KEYS)).astype(dtype)
    with cupy.cuda.Device(gpu):
        return cupy.asarray(numpy.resize(values, shape))


@dataclass(frozen=True)
class _Call:
    """A case with the dtype, GPU and order to tune it for. See `Bookmark` before you rename a field.

    `cases.py` defines *class*, *form* and *bound*. A case without a form is a plain `topk` call from `--shape`.
    """

    case: Case
    dtype: str
    gpu: int
    # The order of an indexer's indices, which is a key of `ORDERS`.
    order: str

    @property
    def is_sorted(self) -> bool:
        return self.case.is_sorted if self.case.form is None else bool(ORDERS[self.order])

    @property
    def is_small_or_topk(self) -> bool:
        return self.case.form is None or self.case.key_count <= _MAX_SMALL_CASE_KEYS

    @property
    def outputs(self) -> dict[str, Any]:
        """The flags for the first three outputs of `select`, in the order that the native module expects."""
        return {"values": self.case.form is None, "indices": True, "raw_indices": self.case.form == "raw"}

    def make_keys(self) -> Any:
        width = self.case.length
        if self.case.form is not None:
            # Pad each row to a multiple of 16 keys, so that all rows are aligned.
            width += -width % 16
        return _random_keys((self.case.rows, width), self.dtype, self.gpu)

    def options_by_batch(self, keys: Any) -> dict[str, Options]:
        """Returns the options of `select` for each *batch*, or set of row lengths, by its label in the output.

        A `topk` call has one batch, in which the lengths are "known" because every row is full.
        """
        if self.case.form is None:
            return {"known": {}}
        bound = min(self.case.length, keys.shape[1])
        common: Options = {"index_dtype": cached_framework("x", keys).module.int32, "max_length": bound}
        common |= ORDERS[self.order]
        if self.case.form in ("paged", "raw"):
            common |= {"page_table": self._page_table(keys), "page_size": PAGE_SIZE}
        return {
            name: common | self._row_options(keys, [min(length, bound) for length in lengths], bound)
            for name, lengths in self.case.lengths_by_batch().items()
        }

    def _page_table(self, keys: Any) -> Any:
        framework = cached_framework("x", keys)
        shape = self.case.rows, math.ceil(self.case.length / PAGE_SIZE)
        return framework.converted(framework.arange(keys, math.prod(shape)), "int32").reshape(shape)

    def _row_options(self, keys: Any, lengths: list[int], bound: int) -> Options:
        """Returns the options that give the rows these `lengths`, and random starts if the case's form has starts."""

        def on_gpu(name: str, values: list[int]) -> Any:
            return cached_framework("x", keys).listed(keys, name, values, "int32")

        if self.case.form not in ("starts", "ends"):
            return {"lengths": on_gpu("lengths", lengths)}
        generator = random.Random(0)
        starts = [generator.randint(0, bound - length) for length in lengths]
        if self.case.form == "ends":
            ends = [start + length for start, length in zip(starts, lengths, strict=True)]
            return {"starts": on_gpu("starts", starts), "ends": on_gpu("ends", ends)}
        gpu_starts = on_gpu("starts", starts)
        return {"starts": gpu_starts, "lengths": on_gpu("lengths", lengths), "index_offsets": gpu_starts}

    @contextmanager
    def launch_mode(self) -> Iterator[None]:
        """Turns on dependent launches for an indexer call, as the adapters do, and turns them off for other calls."""
        previous = set_dependent_launches(self.case.form is not None)
        try:
            yield
        finally:
            set_dependent_launches(previous)

    def kernels(self, kernel_to_load: str | None = None) -> list[str]:
        """Returns the name of each variant's selection kernel, and loads the variants that use `kernel_to_load`."""
        keys = self.make_keys()
        options = next(iter(self.options_by_batch(keys).values()))
        # The native module takes `(x, k, dim, largest, sorted, options)`, and a flag for each output of `select`.
        arguments = keys, self.case.k, -1, True, self.is_sorted, options
        outputs = *self.outputs.values(), False, False, False, False
        with self.launch_mode():
            return _native.variants(cached_framework("x", keys), arguments, outputs, kernel_to_load)


class _CaseTuner(Tuner):
    """Tunes one case, with one call for each batch of row lengths.

    All variants compete on the first batch. On later batches, only the variants that can still win are timed.
    """

    def __init__(self, args: argparse.Namespace, seen_classes: set[str], must_retune: bool) -> None:
        super().__init__(args.table)
        self.args = args
        # The classes of the earlier cases of this run. With the ascending order, several forms share a class.
        self.seen_classes = seen_classes
        # Whether to retune the class even if the table has an entry for it.
        self.must_retune = must_retune
        # Whether an earlier case of this run has the same class.
        self.is_duplicate = False
        self.reports: list[_native.Report] = []
        # The combined report of all batches so far. They are in the same class, so they must share one winner.
        self.total_report: _native.Report | None = None

    def terms(self, status: _native.Status) -> TuningRequest | None:
        """Returns the time limit and the variants to try for the next batch, or None to skip its class."""
        if self.total_report is not None:
            return TuningRequest(math.inf, self.total_report.contenders())
        self.is_duplicate = status.class_name in self.seen_classes
        self.seen_classes.add(status.class_name)
        if self.is_duplicate:
            return None
        if self.must_retune:
            return TuningRequest(self.args.seconds, None)
        return None if status.is_finished else TuningRequest(self.args.seconds, status.left_to_try)

    def keep(self, status: _native.Status, report: _native.Report) -> None:
        """Adds the report of one batch to the total."""
        self.reports.append(report)
        previous = self.total_report
        # `combined` returns None if the two batches differ in their class or in the planner's choice.
        self.total_report = report if previous is None else previous.combined(report) or previous


def _init_worker() -> None:
    # The parent process handles interrupts. Compiling needs no table, so a bad `CLUSTER_TOPK_TUNING` must not stop it.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    os.environ.pop("CLUSTER_TOPK_TUNING", None)


def _compile_kernels(calls: list[_Call], processes: int) -> None:
    """Compiles the kernels in parallel into the driver's disk cache, from which the tuner then loads them."""
    # For each kernel, one call that uses it.
    call_by_kernel: dict[str, _Call] = {}
    for call in calls:
        for kernel in call.kernels() if call.is_small_or_topk else []:
            call_by_kernel.setdefault(kernel, call)
    print_line(f"Compiling {len(call_by_kernel)} kernels in {processes} processes")
    # CUDA does not survive a fork.
    pool = ProcessPoolExecutor(processes, multiprocessing.get_context("spawn"), _init_worker)
    try:
        loads = [(kernel, pool.submit(call.kernels, kernel)) for kernel, call in call_by_kernel.items()]
        for i, (kernel, load) in enumerate(loads):
            show_progress(i / len(loads), kernel)
            if error := load.exception():
                print_line(f"  {kernel} is left to the tuner: {error}")
    finally:
        pool.shutdown(cancel_futures=True)


def _tune(call: _Call, tuner: _CaseTuner) -> _Outcome:
    """Tunes one call, saves the winner in the table, and prints the times."""
    case = call.case
    keys = call.make_keys()
    batches = call.options_by_batch(keys)
    with call.launch_mode(), tuner.activate():
        for options in batches.values():
            select(keys, case.k, sorted=call.is_sorted, **call.outputs, **options)
            # If there is no report, the tuner has skipped this class.
            if tuner.total_report is None:
                break
    if tuner.total_report is None:
        reason = "has an entry" if tuner.args.again else "has an entry: see --again"
        print_line(f"  {case!s:36}{'is in the class of an earlier shape' if tuner.is_duplicate else reason}")
        return _Outcome.DONE
    # This saves the winner, and reloads the table.
    _native.follow_table(tuner.path, tuner.total_report)

    torch_micros = None
    if _cuda_torch() and call.is_small_or_topk:
        rows = keys[:, : case.length]
        torch_micros = 1e6 * timing.time_topk(_cuda_torch(), rows, min(case.k, rows.shape[1]), is_sorted=case.is_sorted)
    planned = tuner.total_report.planned()
    winner = tuner.total_report.winner()
    launch = f"{winner}, as planned" if winner == planned else winner or "-"
    for name, report in zip(batches, tuner.reports, strict=True):
        times = [report.microseconds(planned), report.microseconds(winner), torch_micros]
        cells = "".join(f"{'-':>12}" if value is None else f"{value:12,.1f}" for value in times)
        print_line(f"  {case!s:36}{name:8}{cells}  {launch}")
    if tuner.total_report.has_wrong_result():
        print_line(str(tuner.total_report))
        return _Outcome.WRONG
    if tuner.total_report.has_untimed_end():
        # To win, a variant must also be timed at the smallest and largest shapes of its class. The report says why
        # some variant could not be timed there. The cause may be temporary.
        print_line(f"{tuner.total_report}\nTo try these again: --again")
    return _Outcome.OUT_OF_TIME if tuner.reports[0].ran_out_of_time() else _Outcome.DONE


def _tune_if_it_fits(call: _Call, tuner: _CaseTuner) -> _Outcome:
    """Tunes a call, but skips an indexer call that runs out of GPU memory, since a server could not make it either."""
    try:
        return _tune(call, tuner)
    except (MemoryError, RuntimeError) as error:
        is_out_of_memory = isinstance(error, MemoryError) or "out of memory" in str(error).lower().replace("_", " ")
        if call.case.form is None or not is_out_of_memory:
            raise
        print_line(f"  {call.case!s:36}is left out: the GPU has too little free memory")
        return _Outcome.OUT_OF_MEMORY
    finally:
        # The caching allocator of torch or CuPy would hold on to the memory of large cases, which the tuner needs.
        if not call.is_small_or_topk:
            _free_cached_memory()


def _free_cached_memory() -> None:
    if torch := _cuda_torch():
        timing.free_cache(torch)
    elif pool := getattr(import_or_none("cupy"), "get_default_memory_pool", None):
        pool().free_all_blocks()


def _tune_all(calls: list[_Call], args: argparse.Namespace) -> Counter[_Outcome]:
    """Tunes the calls in order until `--minutes` have passed. Returns how many calls had each outcome."""
    deadline = time.monotonic() + 60 * args.minutes
    _native.follow_table(args.table, None)
    print_line(f"GPU {args.gpu}: {_native.describe(args.gpu)}")
    if args.indexer:
        print_line(f"The order of an indexer's indices: {args.order}")
    bookmark = Bookmark(args.table, calls) if args.again else None
    if bookmark and bookmark.retuned_calls:
        print_line(f"This goes on with an earlier run of --again. To start over, delete {bookmark.path}")
    if args.processes > 1 and _native.falls_back_to_ptx(args.gpu):
        _compile_kernels(calls, args.processes)
    print_line(f"\nMicroseconds for {args.dtype} in a CUDA graph. torch.topk takes no lengths, and gets full rows.")
    print_line(f"  {'rows x length, k':36}{'lengths':8}{'planner':>12}{'tuned':>12}{'torch.topk':>12}  launch")
    outcomes = Counter[_Outcome]()
    seen_classes: set[str] = set()
    for i, call in enumerate(calls):
        if time.monotonic() >= deadline:
            outcomes[_Outcome.OUT_OF_TIME] += len(calls) - i
            break
        show_progress(i / len(calls), str(call.case))
        must_retune = bookmark is not None and i >= bookmark.retuned_calls
        outcomes[_tune_if_it_fits(call, _CaseTuner(args, seen_classes, must_retune))] += 1
        if bookmark:
            bookmark.advance(i + 1)
    if bookmark and not outcomes[_Outcome.OUT_OF_TIME]:
        bookmark.remove()
    return outcomes


def _parser() -> argparse.ArgumentParser:
    # argparse shows the name of this function in its error messages.
    def numbers(text: str) -> list[int]:
        return [int(word) for word in text.split(",")]

    parser = argparse.ArgumentParser(prog="python -m cluster_topk tune", description=__doc__)
    add = parser.add_argument
    repeated: dict[str, Any] = {"type": numbers, "action": "append", "default": []}
    forms = "; ".join(f"{form}: {meaning}" for form, meaning in FORMS.items())
    add("table", help="the file, which is made if it is missing")
    add("--indexer", **repeated, metavar="K,LENGTH", help="the calls of a server whose context has this length")
    add("--batches", type=numbers, metavar="N,...", help="only these rows (default: 1,2,4,...,16384)")
    add("--form", choices=FORMS, action="append", help=f"only this form (default: all). {forms}")
    order_help = f"of an indexer's indices (default: CLUSTER_TOPK_ORDER, or {DEFAULT_ORDER})"
    add("--order", choices=ORDERS, default=order_from_environment() or DEFAULT_ORDER, help=order_help)
    add("--exact", action="store_true", help="only the maximum length LENGTH, with the rows of --batches or one")
    add("--shape", **repeated, metavar="ROWS,LENGTH,K", help="a call of topk; this and --indexer may be repeated")
    add("--unsorted", action="store_true", help="these calls have sorted=False")
    add("--dtype", default="float32", choices=["float16", "bfloat16", "float32", "float64"], help="default: float32")
    add("--gpu", type=int, default=0, metavar="N", help="default: 0")
    add("--minutes", type=float, default=15, help="after so long no further shape is begun (default: 15)")
    add("--seconds", type=float, default=30, help="after so long a shape tries no further launch (default: 30)")
    add("--processes", type=int, default=min(os.cpu_count() or 1, _MAX_PROCESSES), metavar="N", help="that compile PTX")
    add("--again", action="store_true", help="also tune what has an entry; PATH.again-... keeps the progress")
    return parser


def _parse_arguments(arguments: list[str]) -> argparse.Namespace:
    parser = _parser()
    args = parser.parse_args(arguments)
    if any(len(sizes) != 2 for sizes in args.indexer) or any(len(sizes) != 3 for sizes in args.shape):
        parser.error("--indexer takes K,LENGTH, and --shape takes ROWS,LENGTH,K")
    # argparse does not check a default value against `choices`.
    if args.order not in ORDERS:
        parser.error(f"CLUSTER_TOPK_ORDER is '{args.order}': it must be {' or '.join(ORDERS)}")
    shapes = args.shape + [(rows, length, k) for k, length in args.indexer for rows in args.batches or [1]]
    if not shapes:
        parser.error("give --indexer or --shape")
    if not all(0 < rows < 2**31 and 0 < k <= length < 2**31 for rows, length, k in shapes):
        parser.error("rows, length and k must be from 1 to 2147483647, and k must not exceed the length")
    if args.gpu not in range(2**31) or not args.seconds >= 0 or not args.minutes >= 0 or args.processes < 1:
        parser.error("--gpu, --minutes and --seconds must not be negative, and --processes must be at least 1")
    return args


def _cases(args: argparse.Namespace) -> list[Case]:
    """Returns the cases to tune. The `--shape` cases come first, so that the time cannot run out before them."""
    cases = [Case(rows, length, k, is_sorted=not args.unsorted) for rows, length, k in args.shape]
    forms = args.form or list(FORMS)
    for k, length in args.indexer:
        if args.exact:
            cases += exact_bound_cases(k, length, forms, args.batches or [1])
        else:
            cases += indexer_cases(k, length, forms, args.batches)
    return cases


def main(arguments: list[str]) -> int:
    args = _parse_arguments(arguments)
    calls = [_Call(case, args.dtype, args.gpu, args.order) for case in _cases(args)]
    # Treat SIGTERM like Ctrl-C. Otherwise the compiling processes would be left running.
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        outcomes = _tune_all(calls, args)
    except KeyboardInterrupt:
        print_line(f"\nInterrupted. {args.table} has what is done, and the same command goes on from there.")
        return 130
    except (RuntimeError, ValueError, OSError, MemoryError) as error:
        print_line(f"\nFAILED: {error}")
        return 1
    finally:
        signal.signal(signal.SIGTERM, previous_handler)
    if unfinished := outcomes[_Outcome.OUT_OF_TIME]:
        print_line(f"\nThe time ran out for {unfinished} of {len(calls)} shapes. The same command goes on from there.")
    if wrong := outcomes[_Outcome.WRONG]:
        print_line(f"\nFAILED: shapes with a wrong answer: {wrong}")
        return 1
    if skipped := outcomes[_Outcome.OUT_OF_MEMORY]:
        print_line(f"\nThe GPU had too little free memory for {skipped} of {len(calls)} shapes.")
        if skipped == len(calls):
            return 1
    print_line(f"\nSet CLUSTER_TOPK_TUNING={args.table}")
    return 0
