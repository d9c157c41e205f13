"""The checks of the calls that the adapters make in a server, each on a GPU against the CPU engine."""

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

# The threads of the serving kernel's blocks. Each holds so many keys in its registers, and streams a longer row.
BLOCK_SIZES = (256, 512, 1024)
_KEYS_OF_THREAD = 16
# Smaller blocks have no divided launch.
FEWEST_THREADS_TO_DIVIDE = 512
_PAGE_SIZE = 64
_ROWS_OF_REQUEST = 256
# A prefill has so many rows for each multiprocessor, and at least 512.
_ROWS_OF_MULTIPROCESSOR = 8
# Long enough for several blocks to share a row.
VOCABULARY = 32_003
_NAN_WITH_SIGN = struct.pack("=I", 0xFFC0_0000)


@cache
def _pool() -> bytes:
    """float32 of a normal distribution. Their number is a prime, so rows differ where it is repeated."""
    rng = random.Random(0)
    return array("f", [rng.gauss(0, 1) for _ in range(65_537)]).tobytes()


def normal(count: int) -> bytes:
    pool = _pool()
    return (pool * (4 * count // len(pool) + 1))[: 4 * count]


def _as_dtype(floats: bytes, dtype: str) -> bytes:
    """A bfloat16 is the upper half of a float32."""
    return floats if dtype == "float32" else array("H", floats)[1::2].tobytes()


@dataclass(frozen=True)
class IndexerCase:
    dtype: str
    width: int
    k: int
    keys: bytes
    lengths: list[int]
    starts: list[int] | None
    page_table: list[list[int]]
    page_rows: list[int] | None
    is_ascending: bool
    page_size: int = _PAGE_SIZE

    def __str__(self) -> str:
        options = "lengths and pages" if self.starts is None else "lengths, starts, pages and a row map"
        order = "ascending" if self.is_ascending else "in any order"
        return f"{self.dtype}, {len(self.lengths)} x {self.width:,}, k = {self.k:,}, {options}, {order}"


def _page_table(rows: int, length: int) -> list[list[int]]:
    pages = -(-length // _PAGE_SIZE)
    entries = random.Random(0).sample(range(rows * pages), rows * pages)
    return [entries[row * pages : (row + 1) * pages] for row in range(rows)]


def few_rows(dtype: str, threads: int, blocks: int, k: int, has_starts: bool, is_ascending: bool) -> IndexerCase:
    """Rows for each path of the serving kernel, if so many `blocks` of so many `threads` may share one."""
    in_registers = blocks * threads * _KEYS_OF_THREAD
    long = max(in_registers, 2 * threads * _KEYS_OF_THREAD) + 1000
    lengths = [long + 3, long, in_registers - 1000, k // 2]
    starts = [4, 61, 3, 0] if has_starts else [0] * len(lengths)
    width = long + 72
    keys = bytearray(normal(len(lengths) * width))
    # The filter of a long row relies on `fma` to clear the sign of a NaN, which PTX does not promise. The first row
    # ends in such a NaN, behind its last four aligned keys, where no sample reaches.
    last = starts[0] + lengths[0] - 1
    keys[4 * last : 4 * last + 4] = _NAN_WITH_SIGN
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


def prefill(dtype: str, requests: int, width: int, k: int, is_ascending: bool) -> IndexerCase:
    """Each row of a request has one key more than the row before, as a causal mask leaves them."""
    # Every other request has rows of fewer than `k` keys. The others lie behind these, from within a vector on.
    short = _ROWS_OF_REQUEST + k // 4 + 1
    lengths: list[int] = []
    starts = []
    page_rows = []
    for request in range(requests):
        start, length = (0, short) if request % 2 == 0 else (short, width - short)
        lengths += range(length - _ROWS_OF_REQUEST + 1, length + 1)
        starts += [start] * _ROWS_OF_REQUEST
        page_rows += [request] * _ROWS_OF_REQUEST
    keys = _as_dtype(normal(len(lengths) * width), dtype)
    table = _page_table(requests, max(lengths))
    return IndexerCase(dtype, width, k, keys, lengths, starts, table, page_rows, is_ascending)


@dataclass(frozen=True)
class IndexerCheck:
    """An indexer's call by a variant. It is named, so that no fit of the planner takes its kernel from the check."""

    variant: str
    dtype: str
    case: Callable[[], IndexerCase]

    @property
    def name(self) -> str:
        return "prefill" if self.variant.startswith("prefill") else self.variant

    def run(self, gpu: int | None) -> tuple[str, bool] | None:
        """What has run and whether it was right, or None if the variant does not serve the call."""
        case = self.case()
        answer = _native.trial_of_indexer(case, gpu, self.variant)
        if answer is None:
            return None
        answer_of_cpu = _native.trial_of_indexer(case, None, None)
        assert answer_of_cpu is not None, "the CPU engine serves every call"
        kernels, indices = answer
        return f"{kernels} for {case}", _comparable(case, indices) == _comparable(case, answer_of_cpu[1])


def _comparable(case: IndexerCase, indices: list[int]) -> list[list[int]]:
    """The rows of indices. If their order is open the items are sorted, and the fill stays behind them."""
    rows = [indices[first : first + case.k] for first in range(0, len(indices), case.k)]
    if case.is_ascending:
        return rows
    # There are the rows of two launches.
    return [sorted(row[:length]) + row[length:] for row, length in zip(rows, case.lengths * 2, strict=True)]


@dataclass(frozen=True)
class LogitsCase:
    rows: int
    vocabulary: int
    k: int | None
    top_p: float = 0.9
    dtype: str = "float32"
    # The standard deviation of the logits. With a small one they share a bucket of the search, and with 0 they tie.
    deviation: float = 1.0

    @property
    def logits(self) -> bytes:
        floats = normal(self.rows * self.vocabulary)
        if self.deviation != 1:
            floats = array("f", [1 + self.deviation * each for each in array("f", floats)]).tobytes()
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
        return normal(self.tokens * self.experts)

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
    """A call of the native module's `trial_of_<name>`. Its results must `agree` with those of the CPU engine."""

    name: str
    case: JobCase
    agree: Callable[[bytes, bytes], bool] = operator.eq

    @property
    def dtype(self) -> str:
        return self.case.dtype

    def run(self, gpu: int | None) -> tuple[str, bool]:
        """What has run and whether it was right."""
        trial = getattr(_native, f"trial_of_{self.name}")
        kernels, results = trial(self.case, gpu)
        return f"{kernels} for {self.dtype}, {self.case}", self.agree(results, trial(self.case, None)[1])


def _are_close(found: bytes, expected: bytes) -> bool:
    """For float32 that each engine computes to within 2e-6."""
    pairs = zip(array("f", found), array("f", expected), strict=True)
    return all(math.isclose(one, other, rel_tol=0, abs_tol=5e-6) for one, other in pairs)


def _of_variant(variant: str, dtype: str, threads: int, blocks: int, k: int) -> list[IndexerCheck]:
    """With and without starts, which take different code, and in both orders."""
    return [
        IndexerCheck(variant, dtype, partial(few_rows, dtype, threads, blocks, k, has_starts, is_ascending))
        for is_ascending in (True, False)
        for has_starts in (False, True)
    ]


def _of_divided_launch(dtype: str, threads: int, blocks: int, k: int) -> list[IndexerCheck]:
    if threads < FEWEST_THREADS_TO_DIVIDE:
        return []
    return _of_variant(f"serving-t{threads}-divided", dtype, threads, blocks, k)


def _of_prefill(gpu: int, variant: str, dtype: str, width: int, k: int) -> list[IndexerCheck]:
    requests = max(2, _native.multiprocessors(gpu) * _ROWS_OF_MULTIPROCESSOR // _ROWS_OF_REQUEST)
    return [
        IndexerCheck(variant, dtype, partial(prefill, dtype, requests, width, k, is_ascending))
        for is_ascending in (True, False)
    ]


def of_indexer(gpu: int, dtype: str) -> list[IndexerCheck]:
    """Each size of block alone, in a cluster and in a divided launch, whatever the planner prefers; and a prefill."""
    checks = []
    for threads in BLOCK_SIZES:
        checks += _of_variant(f"serving-t{threads}", dtype, threads, blocks=1, k=512)
        checks += _of_variant(f"serving-cluster-t{threads}-w2", dtype, threads, blocks=2, k=512)
        checks += _of_divided_launch(dtype, threads, blocks=1, k=512)
    return checks + _of_prefill(gpu, "prefill-t64", dtype, width=1024, k=256)


def _one_row(length: int, k: int) -> IndexerCase:
    return IndexerCase("float32", length, k, normal(length), [length], None, _page_table(1, length), None, False)


def of_streamed_rows() -> list[IndexerCheck]:
    """Rows that shared memory does not hold, for the radix kernel with a ring and that for a large k.

    These know no page table, so a further kernel translates their indices.
    """
    cases = [partial(_one_row, 130_001, k=3000), partial(_one_row, 70_001, k=16_500)]
    return [IndexerCheck("cluster-radix-w1-around", "float32", case) for case in cases]


def of_longer_rows(gpu: int) -> list[IndexerCheck]:
    """Wider clusters and a larger k."""
    checks = _of_prefill(gpu, "prefill-t128", "float32", width=8192, k=2048)
    for threads in BLOCK_SIZES:
        checks += _of_divided_launch("float32", threads, blocks=16, k=2048)
        for blocks in (4, 8, 16):
            checks += _of_variant(f"serving-cluster-t{threads}-w{blocks}", "float32", threads, blocks, k=2048)
    return checks


def of_sampler_and_router(gpu: int) -> list[JobCheck]:
    """The logits have few rows, or so many that they fill the GPU."""
    many = _native.multiprocessors(gpu)
    cases = [LogitsCase(2, VOCABULARY, k=64), LogitsCase(2, VOCABULARY, k=None), LogitsCase(many, VOCABULARY, k=None)]
    # Ties and crowded buckets take further steps of the search, which normal float32 logits do not reach.
    whole_rows = LogitsCase(4, VOCABULARY, k=None)
    cases += [
        replace(whole_rows, deviation=0),
        replace(whole_rows, deviation=0.001),
        replace(whole_rows, dtype="bfloat16"),
    ]
    # Teams of threads take short rows. The sampler sorts these instead if they are few.
    cases += [LogitsCase(5, 300, k=None), LogitsCase(600, 100, k=None)]
    # Clusters, blocks and teams of threads add up the rows.
    sums = [LogitsCase(*shape, k=20, top_p=1) for shape in ((2, VOCABULARY), (many, VOCABULARY), (5, 300))]
    routers = [RouterCase(37, 256, groups=8, best_groups=4, k=8), RouterCase(37, 128, groups=1, best_groups=1, k=8)]
    return [
        *(JobCheck("sampler", case) for case in cases),
        *(JobCheck("filter", case) for case in cases),
        *(JobCheck("log_softmax", case, _are_close) for case in sums),
        *(JobCheck("router", case) for case in routers),
    ]
