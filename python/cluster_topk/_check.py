"""The checks of `python -m cluster_topk`. They need no framework."""

import random
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache

from . import _native

# One of each width, with its bytes.
DTYPES = {"float32": 4, "bfloat16": 2, "int64": 8, "uint8": 1}
# Rows, length and k. A family of kernels gets the first that it serves.
SHAPES = [(2, 20_011, 50), (3, 8000, 40), (3, 1001, 100), (5, 200, 8), (37, 16, 3)]
# Too slow for Python's sort.
_LARGE = [(3, 1_000_003, 600), (400, 8000, 64), (2000, 1000, 20), (5000, 250, 8), (50_000, 16, 3)]
# For a run of ties. The first has the row whose slots an H200 has left unwritten. The others are for short rows.
RUNS = [(8, 262_144, 64), (2, 20_011, 64), (8, 8000, 64), (8, 1001, 64), (8, 200, 8), (8, 16, 3)]
# A race may fail only some of them.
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

    def __str__(self) -> str:
        return f"{self.dtype}, {self.rows} x {self.length:,}, k = {self.k}{', lengths and a mask' if self.mask else ''}"


@lru_cache(maxsize=20)
def _case(dtype: str, shape: tuple[int, int, int], has_ties: bool, has_options: bool) -> Case:
    """Keys of any bits, NaNs among them, or of few different ones."""
    (rows, length, k), rng = shape, random.Random(0)
    keys = rng.randbytes(rows * length * DTYPES[dtype])
    keys = keys.translate(bytes([0x00, 0x80, 0x41, 0xFF] * 64)) if has_ties else keys
    lengths = [rng.randint(length // 2, length) for _ in range(rows)] if has_options else None
    mask = [rng.getrandbits(32) for _ in range(0, length, 32)] if has_options else None
    return Case(dtype, rows, length, k, keys, lengths, mask, length)


def _sorted(case: Case) -> tuple[bytes, list[int]]:
    """The answer by Python's stable sort."""
    size = DTYPES[case.dtype]
    sign, values, indices = 1 << (8 * size - 1), b"", []

    def rank(key: bytes) -> int:
        bits = int.from_bytes(key, "little", signed=case.dtype == "int64")
        return sign - bits if "float" in case.dtype and bits >= sign else bits

    for row in range(case.rows):
        length = case.lengths[row] if case.lengths else case.length
        keys = [case.keys[at * size : (at + 1) * size] for at in range(row * case.length, row * case.length + length)]
        allowed = [at for at in range(length) if not case.mask or case.mask[at // 32] >> at % 32 & 1]
        best = sorted(allowed, key=list(map(rank, keys)).__getitem__, reverse=True)[: case.k]
        values += b"".join(keys[at] for at in best).ljust(case.k * size, b"\0")
        indices += best + [-1] * (case.k - len(best))
    return values, indices


@dataclass(frozen=True)
class Check:
    """A selection by a family of kernels, or by the planner's choice, from the first of some cases that it serves."""

    family: str | None
    dtype: str
    shapes: list[tuple[int, int, int]]
    has_ties: bool
    has_options: bool

    def run(self, gpu: int | None) -> tuple[str, bool] | None:
        """What has run and whether it was right: a GPU against the CPU engine, and that against a sort."""
        for case in (_case(self.dtype, shape, self.has_ties, self.has_options) for shape in self.shapes):
            if (answer := _native.trial(case, gpu, self.family)) is not None:
                of_cpu = None if gpu is None else _native.trial(case, None, None)
                return f"{answer[0]} for {case}", answer[1:] == (of_cpu[1:] if of_cpu else _sorted(case))
        return None


@dataclass(frozen=True)
class RunOfTies:
    """Rows that overlap, of zeros and one run of ones. So the run lies elsewhere in each, and all candidates tie."""

    family: str
    dtype = "float32"

    def run(self, gpu: int | None) -> tuple[str, bool] | None:
        """What has run and whether it was right, for either tie-break."""
        for rows, length, k in RUNS:
            # In the first shape, row 5 gives the last warp of a block of 256 threads four candidates.
            pitch, first, count = (37, min(13_100, length // 2), 200) if length > 1000 else (1, length // 2, 2 * k)
            ones = struct.pack("<f", 1) * count
            keys = (bytes(4 * first) + ones).ljust(4 * (length + rows * pitch), b"\0")
            are_right = []
            for prefers_larger in (False, True):
                case = Case(self.dtype, rows, length, k, keys, None, None, pitch, prefers_larger, is_sorted=False)
                if (answer := _native.trial(case, gpu, self.family)) is None:
                    break
                kernel, values, indices = answer
                best = first + count - k if prefers_larger else first
                wanted = [best - row * pitch + place for row in range(rows) for place in range(k)]
                found = [index for row in range(rows) for index in sorted(indices[row * k :][:k])]
                are_right.append(found == wanted and values == ones[:4] * (rows * k))
            if are_right:
                return f"{kernel} for a run of ties in {case}", all(are_right)
        return None


def rounds(has_gpu: bool) -> Iterator[list[Check | RunOfTies]]:
    """The first round has every family. The others are for as long as there is time."""
    runs = [RunOfTies(family) for family in _native.families()]
    for has_ties in (True, False):
        for dtype in DTYPES:
            shapes = SHAPES if has_ties or not has_gpu else [*_LARGE, *SHAPES]
            if has_gpu:
                plain = [Check(family, dtype, shapes, has_ties, False) for family in _native.families()]
                is_first = has_ties and dtype == RunOfTies.dtype
                yield [*plain, *runs] if is_first else [*plain]
                if is_first:
                    yield [*runs] * (_ROUNDS_OF_RUNS - 1)
            yield [Check(None, dtype, [shape], has_ties, one) for shape in shapes for one in (False, True)]
            if has_gpu:
                yield [Check(family, dtype, shapes, has_ties, True) for family in _native.families()]
