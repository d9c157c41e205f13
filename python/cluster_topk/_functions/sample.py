"""`sample`: samples tokens from logits."""

from typing import Any, overload

from .._arguments.scalars import FLOAT_PARAMETERS, Among, filter_arguments, flag, top_k_arguments
from .._jobs import Sampled, Scored
from .._torch.probes import is_tensor
from .dispatch import SAMPLE, run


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
    """Samples one token from each row of logits, with temperature, top-k, min-p and top-p.

    The steps apply in the order mask, top-k, temperature, min-p, top-p. The tokens that remain are the *survivors*, and
    Gumbel-max sampling picks one of them. The sampled tokens are int32, and the same arguments give the same tokens on
    every device. A token whose logit is -inf or NaN is never picked, and a row without any possible token gives -1.

    >>> import numpy as np
    >>> sample(np.array([[1, 9, 2]], "float32"), 2, seed=7, position=0, top_p=0.9).tokens
    array([1], dtype=int32)
    >>> identical_rows = np.zeros((3, 1000), "float32")
    >>> len(set(sample(identical_rows, seed=1, position=0).tokens))  # each row has its own random stream
    3

    `seed`, `position`, `temperature`, `min_p` and `top_p` each take a scalar, or an array or list with one value per
    row. None turns off temperature, min-p or top-p. A value that is out of range raises ValueError, except in a GPU
    array, which is not checked. `docs/python/sampling.md` has the corner cases, and `docs/recipes.md` has recipes.

    Args:
        logits: A float32, float16 or bfloat16 array of shape `(*rows, vocabulary)`. It may be a `DTensor`.
        k: Top-k keeps this many of the most likely tokens. All tokens are kept if `k` is None, 0, negative, or at least
            the vocabulary size.
        seed: With one seed per row, a sequence gets the same tokens wherever it is in the batch. A scalar seed is
            combined with the row index, so each row gets an independent random stream.
        position: The index of the token in its sequence. Advance it at every step, because rows with the same per-row
            seed and the same position get the same random numbers.
        temperature: The logits are divided by this value, which can range from 0 to inf. A temperature of 0 picks the
            most likely token.
        min_p: Removes the tokens that are less than `min_p` times as likely as the most likely token.
        top_p: Keeps the smallest set of most likely tokens whose probability mass reaches `top_p`, within a relative
            tolerance of 2**-21.
        top_p_among: The total probability mass that `top_p` is measured against. "survivors" is the mass left by top-k
            and min-p. "vocabulary" is the mass of all tokens after the mask and the temperature, as in SGLang.
        ks: A separate top-k for each row, as integers of shape `rows`. Pass it instead of `k`. An entry of 0 or -1
            turns top-k off for its row.
        max_k: An upper bound on `ks`, for calls in which every row uses top-k. A GPU chooses its kernels by this bound,
            so keep it tight.
        mask: The columns that may be sampled, as for `topk`. It refers to the columns of `logits` even if you pass
            `ids`.
        ids: The token id of each column, as integers of shape `(vocabulary,)` or the shape of `logits`. A token's
            random number then depends on its id, and the call returns ids instead of column indices. The id -1 marks an
            empty slot. With `ids`, "vocabulary" means only the given columns.
        id_offset: An integer that is added to the ids, or to the column indices if there are no `ids`. Use it for a
            shard of the vocabulary.
        survivors: Whether to also return the survivors and their probabilities. Both have `k` or `max_k` columns, and
            are padded with -1 and 0. Without `k` or `max_k`, the whole vocabulary is sorted and returned, which is
            slow.
        log_probabilities: Also returns the log-probability of each sampled token, as float32. "survivors" uses the
            distribution that was sampled from. "vocabulary" uses the softmax of the raw logits, and ignores the mask,
            the temperature and the filters. It gives NaN for a row that has a NaN.

    Returns:
        A `Sampled`, or a `Scored` if `log_probabilities` is given.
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
        from .._torch.calls.derivative_errors import expect_constant

        for name in FLOAT_PARAMETERS:
            expect_constant(name, arguments[name], "the probabilities")
    results = run(SAMPLE, logits, arguments)
    return Sampled(*results) if log_probabilities is None else Scored(*results)
