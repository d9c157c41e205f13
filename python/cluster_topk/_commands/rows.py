"""The checks of the calls that join, thin out or pack rows, each on a GPU against the CPU engine."""

import random
from array import array
from dataclasses import dataclass

from .servers import JobCheck, normal


@dataclass(frozen=True)
class MergeCase:
    parts: int
    rows: int
    length: int
    k: int
    dtype = "float32"

    @property
    def values(self) -> bytes:
        return normal(self.parts * self.rows * self.length)

    @property
    def ids(self) -> bytes:
        """Every seventh place is empty."""
        places = range(self.parts * self.rows * self.length)
        return array("q", [place if place % 7 else -1 for place in places]).tobytes()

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
        return normal(self.rows * self.length)

    def __str__(self) -> str:
        return f"{self.rows} x {self.length:,}, k = {self.k}"


@dataclass(frozen=True)
class MaskCase:
    rows: int
    length: int
    dtype = "bool"

    @property
    def booleans(self) -> bytes:
        return random.Random(0).randbytes(self.rows * self.length).translate(bytes([0, 1] * 128))

    def __str__(self) -> str:
        return f"{self.rows} x {self.length:,}"


def of_merge_sparsify_and_mask() -> list[JobCheck]:
    """The lengths are odd, so that rows begin at every alignment."""
    return [
        JobCheck("merge", MergeCase(4, 3, 101, k=50)),
        JobCheck("sparsify", SparsifyCase(3, 1001, k=100)),
        JobCheck("pack_mask", MaskCase(17, 1001)),
    ]
