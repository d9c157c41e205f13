"""One call, and what it is timed beside."""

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
    kind: str
    # The keys, which describe the case in the CSV file, and its `k`.
    x: Tensor
    k: int | None
    ours: Call
    # The fastest of them counts.
    formulas: list[Call]
    agree: Callable[[Any, Any], bool] = are_equal
    # What else tells it from others of its kind.
    note: str = ""


def between(random: Random, least: int, most: int) -> int:
    """A number whose logarithm is uniform."""
    return round(math.exp(random.uniform(math.log(least), math.log(most))))
