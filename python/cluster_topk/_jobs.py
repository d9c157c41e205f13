"""What is built on the selection: sampling, routing and merging."""

from __future__ import annotations

from typing import Any, NamedTuple

from . import _native
from ._frameworks import FRAMEWORKS, Framework


class Sampled(NamedTuple):
    """The tokens, and if they were asked for, the tokens that each was drawn from with their probabilities."""

    tokens: Any
    survivors: Any = None
    probabilities: Any = None


class Routed(NamedTuple):
    """The experts of each token, best first, and their weights."""

    experts: Any
    weights: Any


class Merged(NamedTuple):
    """The best values of each row, best first, and their ids."""

    values: Any
    indices: Any


def _framework(x: Any) -> Framework:
    framework = FRAMEWORKS[type(x)]
    if framework.needs_operator(x, None):
        raise TypeError("this call has no gradient and cannot be traced: pass a plain tensor, such as x.detach()")
    return framework


def sample(
    logits: Any,
    k: int,
    *,
    seed: Any,
    position: Any,
    temperature: Any = 1.0,
    min_p: Any = 0.0,
    top_p: Any = 1.0,
    ks: Any = None,
    mask: Any = None,
    survivors: bool = False,
) -> Sampled:
    """Draws a token from the `k` largest logits of each row: mask, top-k, temperature, min-p, top-p, and the draw.

    Tokens are int32, and the same on every device. Logits of -inf and NaNs are never drawn; a row without any other
    allowed token gives -1. Each of the five parameters is a number, an array without dimensions, or one of shape
    `rows`: int64 or uint64 for seed and position, else float32.

    >>> import numpy as np
    >>> sample(np.array([[1, 9, 2]], "float32"), 2, seed=7, position=0, top_p=0.9).tokens
    array([1], dtype=int32)

    Args:
        logits: float32, float16 or bfloat16 of shape `(*rows, vocabulary)`.
        k: The number of candidates, at most the vocabulary.
        seed: With `position`, all that the random number of a row depends on. Give each sequence its own.
        position: Advance it with each token.
        temperature: What the logits are divided by. With 0 the row is greedy.
        min_p: Removes the candidates that are less than `min_p` times as likely as the first.
        top_p: Keeps the fewest candidates that have this share of the remaining probability.
        ks: Integers of shape `rows`: the candidates of each row, at most `k`.
        mask: As for `topk`.
        survivors: Whether to return the survivors and their probabilities, of shape `(*rows, k)`, ending in -1 and 0.
    """
    parameters = (seed, position), (temperature, min_p, top_p)
    return Sampled(*_native.sample(_framework(logits), logits, k, ks, mask, *parameters, survivors))


def route(
    logits: Any,
    k: int,
    *,
    activation: str,
    groups: int = 1,
    best_groups: int = 1,
    group_score: str = "best_two",
    bias: Any = None,
    weight_sum: float | None = None,
    weight_factor: float | None = None,
    unpadded_tokens: Any = None,
) -> Routed:
    """The `k` best experts of each token's best groups as int32, and their scores without the bias as float32.

    Args:
        logits: float32, float16 or bfloat16 of shape `(*tokens, experts)`, with at most 1,024 experts.
        k: At most 32.
        activation: "softmax" or "sigmoid", by which logits become scores.
        groups: At most 32. They divide the experts evenly.
        best_groups: How many groups serve a token.
        group_score: "best_two" for the sum of a group's two best biased scores, or "best".
        bias: float32 of shape `(experts,)`, added to the scores for the selection only.
        weight_sum: Scales the weights of each token to this sum.
        weight_factor: Multiplies them by this instead.
        unpadded_tokens: An integer array without dimensions. Tokens from that one on get the experts -1 and weights 0.
    """
    numbers, words, scales = (k, groups, best_groups), (activation, group_score), (weight_sum, weight_factor)
    return Routed(*_native.route(_framework(logits), logits, numbers, words, scales, (bias, unpadded_tokens)))


def merge(
    values: Any, ids: Any, k: int, *, largest: bool = True, id_offsets: Any = None, nans: str = "largest"
) -> Merged:
    """The `k` best items of each row among the results of several parts, as one `topk` over all parts would give.

    Ids are returned as int64. A row with fewer than `k` items ends in the worst number of the dtype and the id -1.

    Args:
        values: Of shape `(parts, *rows, length)`, such as the stacked values of a `topk` for each part.
        ids: int64, int32 or uint32 of the same shape. -1, or 2**32 - 1 in uint32, marks an empty place.
        k: The length of the results.
        largest: As for `topk`.
        id_offsets: int64 of shape `(parts,)`, added to the ids of each part.
        nans: As for `topk`.
    """
    return Merged(*_native.merge(_framework(values), values, ids, id_offsets, k, largest, nans))


class Accumulator:
    """Holds the `k` best items of each row while chunks are added, as one `topk` over all chunks would give.

    >>> import numpy as np
    >>> nearest = Accumulator(2, largest=False)
    >>> _ = nearest.add(np.array([5, 3, 9]))
    >>> nearest.add(np.array([3, 1]))
    Merged(values=array([1, 3]), indices=array([4, 1]))

    Attributes:
        best: The results so far, as `merge` gives them; None before the first chunk. `add` overwrites these arrays.
    """

    def __init__(self, k: int, *, largest: bool = True, nans: str = "largest") -> None:
        self.best: Merged | None = None
        self._goal, self._columns = (k, largest, nans), 0

    def add(self, x: Any, *, ids: Any = None, mask: Any = None) -> Merged:
        """Adds a chunk of shape `(*rows, length)`, and returns `best`.

        Args:
            x: The chunk. All have the same rows, dtype and device.
            ids: int64 of shape `(length,)`, for all rows. By default the columns of all chunks side by side.
            mask: As for `topk`.
        """
        framework = _framework(x)
        self.best = Merged(*_native.accumulate(framework, x, (ids, mask), self.best, self._columns, *self._goal))
        framework.mark_written(self.best)
        self._columns += x.shape[-1]
        return self.best
