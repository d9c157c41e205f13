"""Draws tokens from logits."""

from typing import Any, overload

from .._arguments.parameters import FLOATS, Among, filter_arguments, top_k_arguments
from .._arguments.scalars import flag
from .._jobs import Sampled, Scored
from .._torch.probes import is_tensor
from .dispatch import run


@overload
def sample(
    logits: Any,
    k: int | None = None,
    *,
    seed: Any,
    position: Any,
    temperature: Any = 1.0,
    min_p: Any = 0.0,
    top_p: Any = 1.0,
    top_p_among: Among = "survivors",
    ks: Any = None,
    max_k: int | None = None,
    mask: Any = None,
    ids: Any = None,
    id_offset: int = 0,
    survivors: bool = False,
    log_probabilities: None = None,
) -> Sampled: ...
@overload
def sample(
    logits: Any,
    k: int | None = None,
    *,
    seed: Any,
    position: Any,
    temperature: Any = 1.0,
    min_p: Any = 0.0,
    top_p: Any = 1.0,
    top_p_among: Among = "survivors",
    ks: Any = None,
    max_k: int | None = None,
    mask: Any = None,
    ids: Any = None,
    id_offset: int = 0,
    survivors: bool = False,
    log_probabilities: Among,
) -> Scored: ...
def sample(
    logits: Any,
    k: int | None = None,
    *,
    seed: Any,
    position: Any,
    temperature: Any = 1.0,
    min_p: Any = 0.0,
    top_p: Any = 1.0,
    top_p_among: Among = "survivors",
    ks: Any = None,
    max_k: int | None = None,
    mask: Any = None,
    ids: Any = None,
    id_offset: int = 0,
    survivors: bool = False,
    log_probabilities: Among | None = None,
) -> Sampled | Scored:
    """Draws a token from each row of logits, after applying mask, top-k, temperature, min-p and top-p in this order.

    Each token has a random number of its own, and the survivors race with these. So a filter that keeps the winner does
    not change the token, and logits that are rounded differently, as in another batch, seldom do.

    Tokens are int32, and the same on every device. Logits of -inf and NaNs are never drawn; a row without any other
    allowed token gives -1. Below, `rows` is the shape of `logits` without its last dimension.

    `seed`, `position`, `temperature`, `min_p` and `top_p` are each a number or an array without dimensions, for all
    rows, or an array or list of shape `rows`. Seed and position are read as int64 or uint64, the others as float32;
    other dtypes are converted, but a bool is a TypeError. None turns temperature, min-p or top-p off. A value outside
    its range is a ValueError, except in an array on a GPU, which is not checked: there a negative or NaN temperature
    counts as 0, a NaN for min-p or top-p removes nothing, a min-p above 1 leaves one token, and other values count as
    the nearest valid one.

    >>> import numpy as np
    >>> sample(np.array([[1, 9, 2]], "float32"), 2, seed=7, position=0, top_p=0.9).tokens
    array([1], dtype=int32)
    >>> three_times = np.broadcast_to(np.zeros(1000, "float32"), (3, 1000))
    >>> len(set(sample(three_times, seed=1, position=0).tokens))
    3

    Args:
        logits: float32, float16 or bfloat16 of shape `(*rows, vocabulary)`. It may be a `DTensor`.
        k: How many of the best tokens are candidates: all, if the vocabulary has no more. None turns top-k off, and so
            do 0, a negative number and one above 2**31 - 1.
        seed: The random number of a token depends only on its id, and on its row's seed and position. With an array of
            seeds a sequence draws the same tokens at any place of a batch. One seed for several rows is the batch's,
            and makes them independent. Under `torch.vmap` each item draws what a call of its own would. The exception
            is `randomness="different"` with a seed that is not mapped: torch's generator then gives each item another
            one, even if no argument is mapped.
        position: Which token of the sequence is drawn. Advance it with each token. Rows with equal positions and equal
            entries in an array of seeds share their random numbers. So a draft and its target mostly agree, and
            speculative decoding can compare their tokens. A verification by rejection assumes independent draws, and
            needs different positions.
        temperature: What the logits are divided by, from 0 to inf. With 0 a row gives its best token. With inf all
            candidates are equally likely, unless some have a logit of inf.
        min_p: Removes the candidates that are less than `min_p` times as likely as the best.
        top_p: Keeps the fewest candidates that have this share of the probability.
        top_p_among: What `top_p` is a share of: the "survivors" of top-k and min-p, or, as in SGLang, the whole
            "vocabulary" after mask and temperature. A token then survives if each filter on its own would keep it.
        ks: In place of `k`, integers of shape `rows`: a `k` for each row. A 0 or -1 turns top-k off for its row.
        max_k: A bound of `ks`, for a call in which no row turns top-k off. A GPU chooses its kernels by it, so make it
            tight. If it is below the vocabulary, a count above it or below 1 is a ValueError, except in an array on a
            GPU, where such a count means `max_k`.
        mask: As for `topk`.
        ids: The ids of the columns' tokens, as integers of shape `(vocabulary,)` or that of `logits`. An id decides the
            token's random number, and is what the call returns, also among the survivors. Equal logits still go by
            their column. So a draw from what `topk` or `merge` returns equals the whole row's with that `k`, unless it
            takes a share of the "vocabulary". For that give them `nans="last"` and the default `tie_break`, and merge
            the shards in their order. The ids of a row should differ. They are from 0 to 2**31 - 2, and -1 marks an
            empty place. Any other is a ValueError, but wraps around in an array on a GPU.
        id_offset: One integer that is added to the ids, or without them to the columns. It is for a shard of the
            vocabulary, and takes no time. Without a filter, a draw among the winners of all shards, with their ids,
            gives the whole row's token, unless two scores lie within rounding of each other.
        survivors: Whether to return the tokens that have passed all filters, and their probabilities. Both have the
            shape `(*rows, k)` or `(*rows, max_k)`, padded with -1 and 0. Without either they have that of the logits,
            and take long: all candidates are sorted. A trainer must keep them, since filtering its own logits, which
            are rounded differently, can remove the drawn token.
        log_probabilities: Returns a `Scored`, with the natural logarithm of each token's probability as float32:
            among the "survivors", or over the "vocabulary" without mask, temperature and filters.
    """
    arguments = {
        **top_k_arguments(k, ks, max_k),
        "mask": mask,
        "ids": ids,
        "id_offset": id_offset,
        "seed": seed,
        "position": position,
        "survivors": survivors,
        "log_probabilities": log_probabilities,
        **filter_arguments(temperature, min_p, top_p, top_p_among),
    }
    if isinstance(arguments["log_probabilities"], bool):
        raise ValueError(f"log_probabilities is '{log_probabilities}': it must be 'survivors', 'vocabulary' or None")
    if is_tensor(logits) and (log_probabilities is not None or flag("survivors", survivors)):
        from .._torch.calls.refusals import expect_constant

        for name in FLOATS:
            expect_constant(name, arguments[name], "the probabilities")
    results = run("sample", "logits", logits, arguments)
    return Sampled(*results) if log_probabilities is None else Scored(*results)
