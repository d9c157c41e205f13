"""The checks of the calls that the adapters make in SGLang and vLLM. Each compares a GPU with the CPU engine.

An *indexer* is the top-k of sparse attention, which writes only indices and may translate them with a page table. The
*serving kernel* is our kernel for such calls, and a *variant* is a kernel with a launch configuration.
"""

import math
import operator
import random
import struct
from array import array
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Protocol

from .. import _native

# The serving kernel's block sizes, in threads.
BLOCK_SIZES = (256, 512, 1024)
# The keys that each thread of the serving kernel holds in registers. Rows that do not fit are streamed.
_KEYS_PER_THREAD = 16
# The smallest block size that supports a divided launch, which assigns blocks to rows by their length.
_MIN_DIVIDED_THREADS = 512
_PAGE_SIZE = 64
_ROWS_PER_REQUEST = 256
# The prefill checks have about this many rows per SM, and at least 512 rows in total.
_PREFILL_ROWS_PER_SM = 8
# Long enough that several blocks share a row of logits.
VOCABULARY = 32_003
_NEGATIVE_NAN = struct.pack("=I", 0xFFC0_0000)


@cache
def _random_pool() -> bytes:
    """Returns normally distributed float32 values. Their count is prime, so rows differ even if the pool repeats."""
    rng = random.Random(0)
    return array("f", [rng.gauss(0, 1) for _ in range(65_537)]).tobytes()


def normal_floats(count: int) -> bytes:
    """Returns `count` normally distributed float32 values, as bytes."""
    pool = _random_pool()
    return (pool * (4 * count // len(pool) + 1))[: 4 * count]


def _as_dtype(floats: bytes, dtype: str) -> bytes:
    """Converts float32 bytes to `dtype`, which is float32 or bfloat16. A bfloat16 is the upper half of a float32."""
    return floats if dtype == "float32" else array("H", floats)[1::2].tobytes()


@dataclass(frozen=True)
class IndexerCase:
    """The input of an indexer call. `keys` holds one row of `width` keys for each of the `lengths`."""

    dtype: str
    width: int
    k: int
    keys: bytes
    lengths: list[int]
    starts: list[int] | None
    page_table: list[list[int]]
    # For each row of keys, its row of `page_table`. If None, each row uses the table row with the same index.
    page_rows: list[int] | None
    is_ascending: bool
    page_size: int = _PAGE_SIZE

    def __str__(self) -> str:
        options = "lengths and pages" if self.starts is None else "lengths, starts, pages and a row map"
        order = "ascending" if self.is_ascending else "in any order"
        return f"{self.dtype}, {len(self.lengths)} x {self.width:,}, k = {self.k:,}, {options}, {order}"


def _page_table(rows: int, length: int) -> list[list[int]]:
    """Returns a shuffled page table for `rows` rows of up to `length` keys."""
    pages = -(-length // _PAGE_SIZE)
    entries = random.Random(0).sample(range(rows * pages), rows * pages)
    return [entries[row * pages : (row + 1) * pages] for row in range(rows)]


def serving_case(dtype: str, threads: int, blocks: int, k: int, has_starts: bool, is_ascending: bool) -> IndexerCase:
    """Returns a case for the serving kernel, where up to `blocks` blocks of `threads` threads share a row.

    Two of its rows are streamed, one fits in registers, and one is shorter than `k`.
    """
    register_capacity = blocks * threads * _KEYS_PER_THREAD
    long_length = max(register_capacity, 2 * threads * _KEYS_PER_THREAD) + 1000
    lengths = [long_length + 3, long_length, register_capacity - 1000, k // 2]
    starts = [4, 61, 3, 0] if has_starts else [0] * len(lengths)
    width = long_length + 72
    keys = bytearray(normal_floats(len(lengths) * width))
    # For streamed rows, the kernel relies on `fma` to clear the sign of a NaN, which PTX does not guarantee. To test
    # that, the first row ends in a negative NaN. The NaN comes after the last aligned group of four keys, where the
    # kernel's key sample cannot see it.
    last = starts[0] + lengths[0] - 1
    keys[4 * last : 4 * last + 4] = _NEGATIVE_NAN
    return IndexerCase(
        dtype,
        width,
        k,
        _as_dtype(bytes(keys), dtype),
        lengths,
        starts if has_starts else None,
        _page_table(len(lengths), width),
        [1, 0, 3, 3] if has_starts else None,
        is_ascending,
    )


def prefill_case(dtype: str, requests: int, width: int, k: int, is_ascending: bool) -> IndexerCase:
    """Returns a prefill case. As under a causal mask, each row of a request has one key more than the previous row."""
    # The even-numbered requests are short, and include rows with fewer than `k` keys. The rows of the other requests
    # start after the short requests' columns, at an offset that is not aligned for vector loads.
    short_length = _ROWS_PER_REQUEST + k // 4 + 1
    lengths: list[int] = []
    starts = []
    page_rows = []
    for request in range(requests):
        start, length = (0, short_length) if request % 2 == 0 else (short_length, width - short_length)
        lengths += range(length - _ROWS_PER_REQUEST + 1, length + 1)
        starts += [start] * _ROWS_PER_REQUEST
        page_rows += [request] * _ROWS_PER_REQUEST
    keys = _as_dtype(normal_floats(len(lengths) * width), dtype)
    table = _page_table(requests, max(lengths))
    return IndexerCase(dtype, width, k, keys, lengths, starts, table, page_rows, is_ascending)


@dataclass(frozen=True)
class IndexerCheck:
    """Checks an indexer call with a forced variant, so that refitting the planner cannot change the checked kernel."""

    variant: str
    dtype: str
    make_case: Callable[[], IndexerCase]

    @property
    def name(self) -> str:
        return "prefill" if self.variant.startswith("prefill") else self.variant

    def run(self, gpu: int | None) -> tuple[str, bool] | None:
        """Returns a description of the call and whether it was correct, or None if the variant does not support it."""
        case = self.make_case()
        result = _native.trial_of_indexer(case, gpu, self.variant)
        if result is None:
            return None
        cpu_result = _native.trial_of_indexer(case, None, None)
        assert cpu_result is not None, "the CPU engine serves every call"
        kernels, indices = result
        return f"{kernels} for {case}", _canonical_rows(case, indices) == _canonical_rows(case, cpu_result[1])


def _canonical_rows(case: IndexerCase, indices: list[int]) -> list[list[int]]:
    """Splits `indices` into rows. If the output order is unspecified, sorts each row's items but not its padding."""
    rows = [indices[start : start + case.k] for start in range(0, len(indices), case.k)]
    if case.is_ascending:
        return rows
    # `trial_of_indexer` launches the call twice, and returns the rows of both launches.
    return [sorted(row[:length]) + row[length:] for row, length in zip(rows, case.lengths * 2, strict=True)]


@dataclass(frozen=True)
class LogitsCase:
    rows: int
    vocabulary: int
    k: int | None
    top_p: float = 0.9
    dtype: str = "float32"
    # The standard deviation of the logits. A small one puts them all in one bucket of the sampler's cutoff search,
    # and 0 makes them tie.
    deviation: float = 1.0

    @property
    def logits(self) -> bytes:
        floats = normal_floats(self.rows * self.vocabulary)
        if self.deviation != 1:
            floats = array("f", [1 + self.deviation * value for value in array("f", floats)]).tobytes()
        return _as_dtype(floats, self.dtype)

    def __str__(self) -> str:
        top_k = "no top-k" if self.k is None else f"k = {self.k}"
        logits = {1.0: "", 0.0: " equal logits"}.get(self.deviation, " nearly equal logits")
        return f"{self.rows} x {self.vocabulary:,}{logits}, {top_k}, top-p {self.top_p}"


@dataclass(frozen=True)
class RouterCase:
    tokens: int
    experts: int
    groups: int
    best_groups: int
    k: int
    dtype = "float32"

    @property
    def logits(self) -> bytes:
        return normal_floats(self.tokens * self.experts)

    @property
    def bias(self) -> bytes:
        return array("f", [expert % 7 / 100 for expert in range(self.experts)]).tobytes()

    def __str__(self) -> str:
        return f"{self.tokens} x {self.experts}, k = {self.k}, {self.best_groups} of {self.groups} groups"


class JobCase(Protocol):
    @property
    def dtype(self) -> str: ...


@dataclass(frozen=True)
class JobCheck:
    """Runs the native module's `trial_of_<name>` on a GPU and on the CPU, and compares the results with `agree`."""

    name: str
    case: JobCase
    agree: Callable[[bytes, bytes], bool] = operator.eq

    @property
    def dtype(self) -> str:
        return self.case.dtype

    def run(self, gpu: int | None) -> tuple[str, bool]:
        """Returns a description of the kernels and the call, and whether the result was correct."""
        trial = getattr(_native, f"trial_of_{self.name}")
        kernels, results = trial(self.case, gpu)
        return f"{kernels} for {self.dtype}, {self.case}", self.agree(results, trial(self.case, None)[1])


def _are_close(found: bytes, expected: bytes) -> bool:
    """Returns whether two engines' float32 results agree, given that each may have an error of 2e-6."""
    pairs = zip(array("f", found), array("f", expected), strict=True)
    return all(math.isclose(a, b, rel_tol=0, abs_tol=5e-6) for a, b in pairs)


def _variant_checks(variant: str, dtype: str, threads: int, blocks: int, k: int) -> list[IndexerCheck]:
    """Returns checks of a serving variant in both output orders, with and without `starts` (separate code paths)."""
    return [
        IndexerCheck(variant, dtype, partial(serving_case, dtype, threads, blocks, k, has_starts, is_ascending))
        for is_ascending in (True, False)
        for has_starts in (False, True)
    ]


def _divided_launch_checks(dtype: str, threads: int, blocks: int, k: int) -> list[IndexerCheck]:
    if threads < _MIN_DIVIDED_THREADS:
        return []
    return _variant_checks(f"serving-t{threads}-divided", dtype, threads, blocks, k)


def _prefill_checks(gpu: int, variant: str, dtype: str, width: int, k: int) -> list[IndexerCheck]:
    requests = max(2, _native.multiprocessors(gpu) * _PREFILL_ROWS_PER_SM // _ROWS_PER_REQUEST)
    return [
        IndexerCheck(variant, dtype, partial(prefill_case, dtype, requests, width, k, is_ascending))
        for is_ascending in (True, False)
    ]


def indexer_checks(gpu: int, dtype: str) -> list[IndexerCheck]:
    """Returns checks of each serving block size as a single block, a cluster and a divided launch, and of a prefill."""
    checks = []
    for threads in BLOCK_SIZES:
        checks += _variant_checks(f"serving-t{threads}", dtype, threads, blocks=1, k=512)
        checks += _variant_checks(f"serving-cluster-t{threads}-w2", dtype, threads, blocks=2, k=512)
        checks += _divided_launch_checks(dtype, threads, blocks=1, k=512)
    return checks + _prefill_checks(gpu, "prefill-t64", dtype, width=1024, k=256)


def _one_row_case(length: int, k: int) -> IndexerCase:
    return IndexerCase("float32", length, k, normal_floats(length), [length], None, _page_table(1, length), None, False)


def streamed_row_checks() -> list[IndexerCheck]:
    """Returns checks of the cluster radix kernels on rows that do not fit in shared memory.

    The first case reaches the kernel that streams its keys through a ring buffer, and the second case the kernel for
    large `k`. Neither kernel supports page tables, so an additional kernel translates their indices.
    """
    cases = [partial(_one_row_case, 130_001, k=3000), partial(_one_row_case, 70_001, k=16_500)]
    return [IndexerCheck("cluster-radix-w1-around", "float32", case) for case in cases]


def longer_row_checks(gpu: int) -> list[IndexerCheck]:
    """Returns indexer checks with longer rows, wider clusters and a larger `k` than those of `indexer_checks`."""
    checks = _prefill_checks(gpu, "prefill-t128", "float32", width=8192, k=2048)
    for threads in BLOCK_SIZES:
        checks += _divided_launch_checks("float32", threads, blocks=16, k=2048)
        for blocks in (4, 8, 16):
            checks += _variant_checks(f"serving-cluster-t{threads}-w{blocks}", "float32", threads, blocks, k=2048)
    return checks


def sampler_and_router_checks(gpu: int) -> list[JobCheck]:
    """Returns checks of sampling, filtering, log-softmax and routing, with few rows and with one row per SM."""
    sm_count = _native.multiprocessors(gpu)
    cases = [
        LogitsCase(2, VOCABULARY, k=64),
        LogitsCase(2, VOCABULARY, k=None),
        LogitsCase(sm_count, VOCABULARY, k=None),
    ]
    # Ties and overfull buckets need extra steps of the cutoff search, which normal float32 logits do not reach.
    no_top_k = LogitsCase(4, VOCABULARY, k=None)
    cases += [
        replace(no_top_k, deviation=0),
        replace(no_top_k, deviation=0.001),
        replace(no_top_k, dtype="bfloat16"),
    ]
    # Many short rows are handled by teams of threads. If there are few short rows, the sampler sorts them instead.
    cases += [LogitsCase(5, 300, k=None), LogitsCase(600, 100, k=None)]
    # These shapes make a cluster, a single block and a team of threads compute a row's sum of exponentials.
    softmax_cases = [LogitsCase(*shape, k=20, top_p=1) for shape in ((2, VOCABULARY), (sm_count, VOCABULARY), (5, 300))]
    routers = [RouterCase(37, 256, groups=8, best_groups=4, k=8), RouterCase(37, 128, groups=1, best_groups=1, k=8)]
    return [
        *(JobCheck("sampler", case) for case in cases),
        *(JobCheck("filter", case) for case in cases),
        *(JobCheck("log_softmax", case, _are_close) for case in softmax_cases),
        *(JobCheck("router", case) for case in routers),
    ]
