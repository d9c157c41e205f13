"""Describes a benchmark case: one fused call, and the PyTorch reference implementations that it is timed against."""

import math
from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

import torch
from torch import Tensor

Call = Callable[[], Any]
DTYPES = (torch.float32, torch.bfloat16)


def are_equal(ours: Any, theirs: Any) -> bool:
    return all(torch.equal(one, other) for one, other in zip(ours, theirs, strict=True))


class Case(NamedTuple):
    """A fused call, its reference implementations, and the test of whether their results agree."""

    kind: str
    # The keys and `k`, which describe the case in the CSV file.
    x: Tensor
    k: int | None
    ours: Call
    # The reference implementations. The fastest one is the baseline.
    formulas: list[Call]
    agree: Callable[[Any, Any], bool] = are_equal
    # Text that distinguishes the case from others of the same kind.
    note: str = ""


def between(random: Random, least: int, most: int) -> int:
    """Returns a log-uniform random integer from `least` to `most`."""
    return round(math.exp(random.uniform(math.log(least), math.log(most))))
