"""The checks of `merge`, `sparsify` and `pack_mask`. Each compares a GPU with the CPU engine."""

import random
from array import array
from dataclasses import dataclass

from .servers import JobCheck, normal_floats


@dataclass(frozen=True)
class MergeCase:
    parts: int
    rows: int
    length: int
    k: int
    dtype = "float32"

    @property
    def values(self) -> bytes:
        return normal_floats(self.parts * self.rows * self.length)

    @property
    def ids(self) -> bytes:
        """The int64 id of each value. Every seventh id is -1, which marks an empty slot."""
        slots = range(self.parts * self.rows * self.length)
        return array("q", [slot if slot % 7 else -1 for slot in slots]).tobytes()

    def __str__(self) -> str:
        return f"{self.parts} parts of {self.rows} x {self.length:,}, k = {self.k}"


@dataclass(frozen=True)
class SparsifyCase:
    rows: int
    length: int
    k: int
    dtype = "float32"

    @property
    def keys(self) -> bytes:
        return normal_floats(self.rows * self.length)

    def __str__(self) -> str:
        return f"{self.rows} x {self.length:,}, k = {self.k}"


@dataclass(frozen=True)
class MaskCase:
    rows: int
    length: int
    dtype = "bool"

    @property
    def booleans(self) -> bytes:
        """The mask, with one byte per boolean. Each is the lowest bit of a random byte."""
        return random.Random(0).randbytes(self.rows * self.length).translate(bytes([0, 1] * 128))

    def __str__(self) -> str:
        return f"{self.rows} x {self.length:,}"


def merge_sparsify_and_mask_checks() -> list[JobCheck]:
    """Returns one check for each function. The lengths are odd, so that the rows start at varying alignments."""
    return [
        JobCheck("merge", MergeCase(4, 3, 101, k=50)),
        JobCheck("sparsify", SparsifyCase(3, 1001, k=100)),
        JobCheck("pack_mask", MaskCase(17, 1001)),
    ]
