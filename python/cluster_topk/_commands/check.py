"""The checks of `python -m cluster_topk`. They need no framework."""

import random
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import product
from typing import Protocol

from .. import _native
from . import servers
from .rows import of_merge_sparsify_and_mask

# One of each width, with its bytes.
DTYPES = {"float32": 4, "bfloat16": 2, "int64": 8, "uint8": 1}
# Rows, length and k. A family of kernels gets the first that it serves.
SHAPES = [(2, 20_011, 50), (3, 8000, 40), (3, 1001, 100), (5, 200, 8), (37, 16, 3)]
# Too slow for Python's sort.
_LARGE = [(3, 1_000_003, 600), (400, 8000, 64), (2000, 1000, 20), (5000, 250, 8), (50_000, 16, 3)]
# The shapes for a run of ties. In the first an H200 has left slots unwritten. The others are for the families that
# serve only shorter rows.
RUNS = [(8, 262_144, 64), (2, 20_011, 64), (8, 8000, 64), (8, 1001, 64), (8, 200, 8), (8, 16, 3)]
# A family and a shape for each sort: one that selects, one of a block behind a selection, and one of the whole GPU.
SORTS = [
    ("block", (2, 1500, 1400)),
    ("sampled-cooperative", (2, 8000, 2100)),
    ("sampled-cooperative", (1, 20_011, 17_000)),
]
# The first has kernels that apply options. The second leaves these to the kernels of compaction.
_WITH_OPTIONS = "warp", "block"
# How often the runs of ties are tried: a race may fail only some of the rounds.
_ROUNDS_OF_RUNS = 20


@dataclass(frozen=True)
class Case:
    dtype: str
    rows: int
    length: int
    k: int
    keys: bytes
    lengths: list[int] | None
    mask: list[int] | None
    pitch: int
    prefers_larger: bool = False
    is_sorted: bool = True
    by_magnitude: bool = False

    def __str__(self) -> str:
        options = (", lengths and a mask" if self.mask else "") + (", by magnitude" if self.by_magnitude else "")
        return f"{self.dtype}, {self.rows} x {self.length:,}, k = {self.k}{options}"


@lru_cache(maxsize=20)
def _case(dtype: str, shape: tuple[int, int, int], has_ties: bool, has_options: bool) -> Case:
    """Keys of random bits, NaNs among them. With `has_ties` each byte is one of four."""
    rows, length, k = shape
    rng = random.Random(0)
    keys = rng.randbytes(rows * length * DTYPES[dtype])
    if has_ties:
        keys = keys.translate(bytes([0x00, 0x80, 0x41, 0xFF] * 64))
    lengths = None
    mask = None
    if has_options:
        lengths = [rng.randint(length // 2, length) for _ in range(rows)]
        mask = [rng.getrandbits(32) for _ in range(0, length, 32)]
    return Case(dtype, rows, length, k, keys, lengths, mask, pitch=length)


# What fills a short row: the least number of each dtype.
_WORST = {"uint8": b"\0", "bfloat16": b"\x80\xff", "float32": b"\0\0\x80\xff", "int64": bytes(7) + b"\x80"}


def _rank(dtype: str, key: bytes) -> int:
    """An integer that sorts as the key does. Both zeros of a float have the same, and negative NaNs the largest."""
    bits = int.from_bytes(key, "little", signed=dtype == "int64")
    sign_bit = 1 << (8 * len(key) - 1)
    if "float" in dtype and bits >= sign_bit:
        is_nan = bits > int.from_bytes(_WORST[dtype], "little")
        return sign_bit - bits + (2 * sign_bit if is_nan else 0)
    return bits


def _is_allowed(mask: list[int] | None, index: int) -> bool:
    return not mask or (mask[index // 32] >> (index % 32)) & 1 == 1


def _sorted(case: Case) -> tuple[bytes, list[int]]:
    """The values and the indices by Python's stable sort."""
    size = DTYPES[case.dtype]
    values = b""
    indices = []
    for row in range(case.rows):
        first = row * case.length
        length = case.lengths[row] if case.lengths else case.length
        keys = [case.keys[place * size : (place + 1) * size] for place in range(first, first + length)]
        ranks = [_rank(case.dtype, key) for key in keys]
        allowed = [index for index in range(length) if _is_allowed(case.mask, index)]
        best = sorted(allowed, key=ranks.__getitem__, reverse=True)[: case.k]
        values += b"".join(keys[index] for index in best) + _WORST[case.dtype] * (case.k - len(best))
        indices += best + [-1] * (case.k - len(best))
    return values, indices


def _by_index(case: Case, values: bytes, indices: list[int]) -> list[tuple[int, int, bytes]]:
    """The row, the index and the value of each item, in an order that does not depend on theirs."""
    size = DTYPES[case.dtype]
    return sorted(
        (place // case.k, index, values[place * size : (place + 1) * size]) for place, index in enumerate(indices)
    )


@dataclass(frozen=True)
class Check:
    """A selection by a family of kernels, or with None by the planner's choice, in the first shape that it serves."""

    family: str | None
    dtype: str
    shapes: list[tuple[int, int, int]]
    has_ties: bool
    has_options: bool
    # Only for a GPU: `_sorted` knows no magnitudes.
    by_magnitude: bool = False

    @property
    def name(self) -> str:
        return self.family or "as planned"

    def run(self, gpu: int | None) -> tuple[str, bool] | None:
        """What has run and whether it was right: a GPU against the CPU engine, and that against a sort."""
        # A family that cannot sort is checked in any order.
        for is_sorted, shape in product((True, False), self.shapes):
            case = _case(self.dtype, shape, self.has_ties, self.has_options)
            case = replace(case, is_sorted=is_sorted, by_magnitude=self.by_magnitude)
            answer = _native.trial(case, gpu, self.family)
            if answer is None:
                continue
            kernel, values, indices = answer
            answer_of_cpu = None if gpu is None else _native.trial(case, None, None)
            wanted = _sorted(case) if answer_of_cpu is None else answer_of_cpu[1:]
            if is_sorted:
                return f"{kernel} for {case}", (values, indices) == wanted
            return f"{kernel} for {case}, in any order", _by_index(case, values, indices) == _by_index(case, *wanted)
        return None


@dataclass(frozen=True)
class RunOfTies:
    """Rows that overlap, of zeros and one run of ones. So the run lies elsewhere in each, and all candidates tie."""

    family: str
    dtype = "float32"

    @property
    def name(self) -> str:
        return self.family

    def run(self, gpu: int | None) -> tuple[str, bool] | None:
        """What has run and whether it was right, for either tie-break."""
        for shape in RUNS:
            outcome = self._run_shape(gpu, shape)
            if outcome is not None:
                return outcome
        return None

    def _run_shape(self, gpu: int | None, shape: tuple[int, int, int]) -> tuple[str, bool] | None:
        rows, length, k = shape
        if length > 1000:
            # In the first shape, row 5 gives the last warp of a block of 256 threads four candidates.
            pitch = 37
            run_start = min(13_100, length // 2)
            run_length = 200
        else:
            pitch = 1
            run_start = length // 2
            run_length = 2 * k
        one = struct.pack("<f", 1)
        keys = (bytes(4 * run_start) + one * run_length).ljust(4 * (length + rows * pitch), b"\0")

        are_right = []
        for prefers_larger in (False, True):
            case = Case(self.dtype, rows, length, k, keys, None, None, pitch, prefers_larger, is_sorted=False)
            answer = _native.trial(case, gpu, self.family)
            if answer is None:
                break
            kernel, values, indices = answer
            first_selected = run_start + run_length - k if prefers_larger else run_start
            wanted = [first_selected - row * pitch + place for row in range(rows) for place in range(k)]
            found = [index for row in range(rows) for index in sorted(indices[row * k : (row + 1) * k])]
            are_right.append(found == wanted and values == one * (rows * k))
        if not are_right:
            return None
        return f"{kernel} for a run of ties in {case}", all(are_right)


class AnyCheck(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def dtype(self) -> str: ...

    def run(self, gpu: int | None) -> tuple[str, bool] | None:
        """What has run and whether it was right, or None if it cannot run on this GPU."""


Round = Sequence[AnyCheck]


def _as_planned(dtype: str, shapes: list[tuple[int, int, int]], has_ties: bool) -> Round:
    return [Check(None, dtype, [shape], has_ties, has_options) for shape in shapes for has_options in (False, True)]


def _of_every_family(dtype: str, shapes: list[tuple[int, int, int]], has_ties: bool, has_options: bool) -> Round:
    return [Check(family, dtype, shapes, has_ties, has_options) for family in _native.families()]


def of_further_kernels() -> Round:
    """The kinds of kernel that neither a server's calls nor a family's plain call reach."""
    return [
        *(Check(family, "float32", [shape], has_ties=False, has_options=False) for family, shape in SORTS),
        *(Check(family, "float32", SHAPES, has_ties=True, has_options=True) for family in _WITH_OPTIONS),
        Check("sampled-cooperative", "float32", SHAPES, has_ties=True, has_options=False, by_magnitude=True),
        *servers.of_streamed_rows(),
        *of_merge_sparsify_and_mask(),
    ]


def rounds_of_checks(gpu: int | None) -> Iterator[Round]:
    """The first round always runs, and the others for as long as there is time.

    On a GPU the first has the servers' calls, then every family, and then every other kind of kernel.
    """
    for has_ties in (True, False):
        for dtype in DTYPES:
            if gpu is None:
                yield _as_planned(dtype, SHAPES, has_ties)
                continue
            shapes = SHAPES if has_ties else [*_LARGE, *SHAPES]
            plain = _of_every_family(dtype, shapes, has_ties, has_options=False)
            is_first_round = has_ties and dtype == RunOfTies.dtype
            if is_first_round:
                runs = [RunOfTies(family) for family in _native.families()]
                of_servers: Round = [*servers.of_indexer(gpu, "float32"), *servers.of_sampler_and_router(gpu)]
                yield [*of_servers, *plain, *runs, *of_further_kernels()]
                yield servers.of_longer_rows(gpu)
                yield runs * (_ROUNDS_OF_RUNS - 1)
                yield servers.of_indexer(gpu, "bfloat16")
            else:
                yield plain
            yield _as_planned(dtype, shapes, has_ties)
            yield _of_every_family(dtype, shapes, has_ties, has_options=True)
