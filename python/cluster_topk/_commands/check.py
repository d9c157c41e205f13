"""The checks of top-k selection in `python -m cluster_topk`, and the order of all checks. They need no framework.

A *family* is a set of kernels that the planner treats alike. A check can force a family, to be sure that it runs.
"""

import random
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import product
from typing import Protocol

from .. import _native
from . import servers
from .rows import merge_sparsify_and_mask_checks

# One dtype of each width, with its size in bytes.
DTYPE_BYTES = {"float32": 4, "bfloat16": 2, "int64": 8, "uint8": 1}
# Shapes as (rows, length, k). Each kernel family is checked with the first shape that it supports.
SHAPES = [(2, 20_011, 50), (3, 8000, 40), (3, 1001, 100), (5, 200, 8), (37, 16, 3)]
# These shapes are checked only on a GPU, because Python's sort, the reference for the CPU, would be too slow.
_LARGE_SHAPES = [(3, 1_000_003, 600), (400, 8000, 64), (2000, 1000, 20), (5000, 250, 8), (50_000, 16, 3)]
# The shapes for `TieRunCheck`. The first shape is a regression test for a race that left output slots unwritten on an
# H200. The other shapes are for the families that support only shorter rows.
TIE_RUN_SHAPES = [(8, 262_144, 64), (2, 20_011, 64), (8, 8000, 64), (8, 1001, 64), (8, 200, 8), (8, 16, 3)]
# A family and a shape that reach each sort kernel: the sort that also selects, the single-block sort that follows a
# selection, and the grid sort.
SORT_CALLS = [
    ("block", (2, 1500, 1400)),
    ("sampled-cooperative", (2, 8000, 2100)),
    ("sampled-cooperative", (1, 20_011, 17_000)),
]
# The warp kernels apply options themselves. For the block kernels, separate compaction kernels apply them.
_FAMILIES_FOR_OPTIONS = "warp", "block"
# How many times each `TieRunCheck` runs, because a race may show in only some of the runs.
_TIE_RUN_REPEATS = 20


@dataclass(frozen=True)
class Case:
    """The input of one selection. `keys` holds the raw bytes of all rows."""

    dtype: str
    rows: int
    length: int
    k: int
    keys: bytes
    lengths: list[int] | None
    # A packed bitmask of the eligible columns, which all rows share.
    mask: list[int] | None
    # The distance between the starts of consecutive rows, in keys.
    pitch: int
    # Whether ties go to the larger index.
    prefers_larger: bool = False
    is_sorted: bool = True
    by_magnitude: bool = False

    def __str__(self) -> str:
        options = (", lengths and a mask" if self.mask else "") + (", by magnitude" if self.by_magnitude else "")
        return f"{self.dtype}, {self.rows} x {self.length:,}, k = {self.k}{options}"


@lru_cache(maxsize=20)
def _random_case(dtype: str, shape: tuple[int, int, int], has_ties: bool, has_options: bool) -> Case:
    """Returns a case whose keys are random bits, including NaNs. With `has_ties`, each byte has one of four values."""
    rows, length, k = shape
    rng = random.Random(0)
    keys = rng.randbytes(rows * length * DTYPE_BYTES[dtype])
    if has_ties:
        keys = keys.translate(bytes([0x00, 0x80, 0x41, 0xFF] * 64))
    lengths = None
    mask = None
    if has_options:
        lengths = [rng.randint(length // 2, length) for _ in range(rows)]
        mask = [rng.getrandbits(32) for _ in range(0, length, 32)]
    return Case(dtype, rows, length, k, keys, lengths, mask, pitch=length)


# The smallest value of each dtype (-inf for floats) as little-endian bytes. It pads rows with fewer than k items.
_MIN_VALUES = {"uint8": b"\0", "bfloat16": b"\x80\xff", "float32": b"\0\0\x80\xff", "int64": bytes(7) + b"\x80"}


def _sort_key(dtype: str, key: bytes) -> int:
    """Maps a key to an integer with the same sort order. -0 equals +0, and negative NaNs rank above everything else."""
    bits = int.from_bytes(key, "little", signed=dtype == "int64")
    sign_bit = 1 << (8 * len(key) - 1)
    if "float" in dtype and bits >= sign_bit:
        is_nan = bits > int.from_bytes(_MIN_VALUES[dtype], "little")
        return sign_bit - bits + (2 * sign_bit if is_nan else 0)
    return bits


def _is_allowed(mask: list[int] | None, index: int) -> bool:
    return not mask or (mask[index // 32] >> (index % 32)) & 1 == 1


def _select_by_sorting(case: Case) -> tuple[bytes, list[int]]:
    """Returns the expected values and indices, computed with Python's stable sort."""
    key_bytes = DTYPE_BYTES[case.dtype]
    values = b""
    indices = []
    for row in range(case.rows):
        row_start = row * case.length
        length = case.lengths[row] if case.lengths else case.length
        keys = [case.keys[i * key_bytes : (i + 1) * key_bytes] for i in range(row_start, row_start + length)]
        sort_keys = [_sort_key(case.dtype, key) for key in keys]
        allowed = [index for index in range(length) if _is_allowed(case.mask, index)]
        best = sorted(allowed, key=sort_keys.__getitem__, reverse=True)[: case.k]
        values += b"".join(keys[index] for index in best) + _MIN_VALUES[case.dtype] * (case.k - len(best))
        indices += best + [-1] * (case.k - len(best))
    return values, indices


def _items_by_index(case: Case, values: bytes, indices: list[int]) -> list[tuple[int, int, bytes]]:
    """Returns the (row, index, value) of each item, sorted so that the order within the output does not matter."""
    key_bytes = DTYPE_BYTES[case.dtype]
    return sorted((i // case.k, index, values[i * key_bytes : (i + 1) * key_bytes]) for i, index in enumerate(indices))


@dataclass(frozen=True)
class TopKCheck:
    """Checks a selection by one kernel family, with the first of `shapes` that the family supports."""

    # None lets the planner choose.
    family: str | None
    dtype: str
    shapes: list[tuple[int, int, int]]
    has_ties: bool
    has_options: bool
    # Only for GPU checks, because `_select_by_sorting` does not support magnitudes.
    by_magnitude: bool = False

    @property
    def name(self) -> str:
        return self.family or "as planned"

    def run(self, gpu: int | None) -> tuple[str, bool] | None:
        """Compares a GPU with the CPU engine, or the CPU engine with Python's sort. See `AnyCheck.run`."""
        # If the family supports none of the shapes with sorted output, it is checked with unsorted output.
        for is_sorted, shape in product((True, False), self.shapes):
            case = _random_case(self.dtype, shape, self.has_ties, self.has_options)
            case = replace(case, is_sorted=is_sorted, by_magnitude=self.by_magnitude)
            result = _native.trial(case, gpu, self.family)
            if result is None:
                continue
            kernel, values, indices = result
            cpu_result = None if gpu is None else _native.trial(case, None, None)
            expected = _select_by_sorting(case) if cpu_result is None else cpu_result[1:]
            if is_sorted:
                return f"{kernel} for {case}", (values, indices) == expected
            is_right = _items_by_index(case, values, indices) == _items_by_index(case, *expected)
            return f"{kernel} for {case}, in any order", is_right
        return None


@dataclass(frozen=True)
class TieRunCheck:
    """Checks a family on rows of zeros that contain one run of consecutive ones, so that all candidates tie.

    The rows overlap in memory, which puts the run at a different position in each row.
    """

    family: str
    dtype = "float32"

    @property
    def name(self) -> str:
        return self.family

    def run(self, gpu: int | None) -> tuple[str, bool] | None:
        """Checks both tie-breaks, with the first shape that the family supports. See `AnyCheck.run`."""
        for shape in TIE_RUN_SHAPES:
            outcome = self._run_shape(gpu, shape)
            if outcome is not None:
                return outcome
        return None

    def _run_shape(self, gpu: int | None, shape: tuple[int, int, int]) -> tuple[str, bool] | None:
        rows, length, k = shape
        if length > 1000:
            # With the first shape, these values put four candidates of row 5 in the last warp of a 256-thread block.
            pitch = 37
            run_start = min(13_100, length // 2)
            run_length = 200
        else:
            pitch = 1
            run_start = length // 2
            run_length = 2 * k
        one_as_bytes = struct.pack("<f", 1)
        keys = (bytes(4 * run_start) + one_as_bytes * run_length).ljust(4 * (length + rows * pitch), b"\0")

        are_right = []
        for prefers_larger in (False, True):
            case = Case(self.dtype, rows, length, k, keys, None, None, pitch, prefers_larger, is_sorted=False)
            result = _native.trial(case, gpu, self.family)
            if result is None:
                break
            kernel, values, indices = result
            first_selected = run_start + run_length - k if prefers_larger else run_start
            expected = [first_selected - row * pitch + i for row in range(rows) for i in range(k)]
            found = [index for row in range(rows) for index in sorted(indices[row * k : (row + 1) * k])]
            are_right.append(found == expected and values == one_as_bytes * (rows * k))
        if not are_right:
            return None
        return f"{kernel} for a run of ties in {case}", all(are_right)


class AnyCheck(Protocol):
    """The interface of all checks. The report shows `name` and `dtype`."""

    @property
    def name(self) -> str: ...

    @property
    def dtype(self) -> str: ...

    def run(self, gpu: int | None) -> tuple[str, bool] | None:
        """Runs the check on a GPU, or on the CPU if `gpu` is None.

        Returns a description of the kernels and the call, and whether the result was correct. Returns None if the
        check does not apply to this GPU.
        """


Round = Sequence[AnyCheck]


def _planner_checks(dtype: str, shapes: list[tuple[int, int, int]], has_ties: bool) -> Round:
    return [TopKCheck(None, dtype, [shape], has_ties, has_options) for shape in shapes for has_options in (False, True)]


def _family_checks(dtype: str, shapes: list[tuple[int, int, int]], has_ties: bool, has_options: bool) -> Round:
    return [TopKCheck(family, dtype, shapes, has_ties, has_options) for family in _native.families()]


def remaining_kernel_checks() -> Round:
    """Returns checks for the kernels that neither the servers' calls nor the families' calls without options reach."""
    return [
        *(TopKCheck(family, "float32", [shape], has_ties=False, has_options=False) for family, shape in SORT_CALLS),
        *(TopKCheck(family, "float32", SHAPES, has_ties=True, has_options=True) for family in _FAMILIES_FOR_OPTIONS),
        TopKCheck("sampled-cooperative", "float32", SHAPES, has_ties=True, has_options=False, by_magnitude=True),
        # The column kernel is no family, so it cannot be forced. It takes short masked rows with a small k.
        TopKCheck(None, "float32", [(8, 200, 3)], has_ties=True, has_options=True),
        *servers.streamed_row_checks(),
        *merge_sparsify_and_mask_checks(),
    ]


def rounds_of_checks(gpu: int | None) -> Iterator[Round]:
    """Yields the checks in groups called rounds. The first round always runs, and the others run while there is time.

    On a GPU, the first round covers the servers' calls, then every family, and then all remaining kinds of kernel.
    """
    for has_ties in (True, False):
        for dtype in DTYPE_BYTES:
            if gpu is None:
                yield _planner_checks(dtype, SHAPES, has_ties)
                continue
            shapes = SHAPES if has_ties else [*_LARGE_SHAPES, *SHAPES]
            plain = _family_checks(dtype, shapes, has_ties, has_options=False)
            is_first_round = has_ties and dtype == TieRunCheck.dtype
            if is_first_round:
                tie_runs = [TieRunCheck(family) for family in _native.families()]
                serving: Round = [*servers.indexer_checks(gpu, "float32"), *servers.sampler_and_router_checks(gpu)]
                yield [*serving, *plain, *tie_runs, *remaining_kernel_checks()]
                yield servers.longer_row_checks(gpu)
                yield tie_runs * (_TIE_RUN_REPEATS - 1)
                yield servers.indexer_checks(gpu, "bfloat16")
            else:
                yield plain
            yield _planner_checks(dtype, shapes, has_ties)
            yield _family_checks(dtype, shapes, has_ties, has_options=True)
