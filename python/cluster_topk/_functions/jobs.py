"""What is built on the selection: sampling, filtering, routing and merging."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple, overload

from . import _native
from ._direction import ADVICE, check_for_magnitudes, check_for_smallest, remember
from ._frameworks import direct, framework_of, is_compiling, looked_up
from ._options import REQUIRED, UNSAID
from ._parameters import (
    check_for_bools,
    check_for_zeros,
    checked_best_groups,
    checked_min_tokens,
    filter_arguments,
    with_at_least,
)
from ._parts import joined, with_signed_padding
from ._sparse import Packed
from ._warn import warn


class Sampled(NamedTuple):
    """The drawn tokens. With `survivors=True` also the tokens that passed the filters, and their probabilities."""

    tokens: Any
    survivors: Any = None
    probabilities: Any = None


class Scored(NamedTuple):
    """What `Sampled` holds, and the log-probability of each token."""

    tokens: Any
    log_probabilities: Any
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


def _run(job: str, first_name: str, first: Any, arguments: dict[str, Any], written: Any = None) -> Any:
    """Runs a job by the native module, or by torch's operator if the call needs that.

    `first` is the job's first argument, and `first_name` its name in errors. `written` are the arrays that the caller
    has given for results. One of floats comes first, since only that one is asked whether it needs a gradient.
    """
    framework = direct(first_name, first, written)
    if framework is None:
        from ._job_operators import JOBS

        return JOBS[job](first, **arguments)
    results = getattr(_native, job)(framework, first, arguments)
    if written is not None:
        framework.mark_written(written)
    return results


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
    ks: Any = None,
    mask: Any = None,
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
    ks: Any = None,
    mask: Any = None,
    survivors: bool = False,
    log_probabilities: str,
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
    ks: Any = None,
    mask: Any = None,
    survivors: bool = False,
    log_probabilities: str | None = None,
) -> Sampled | Scored:
    """Draws a token from each row of logits, after applying mask, top-k, temperature, min-p and top-p in this order.

    Tokens are int32, and the same on every device. Logits of -inf and NaNs are never drawn; a row without any other
    allowed token gives -1. Below, `rows` is the shape of `logits` without its last dimension.

    `seed`, `position`, `temperature`, `min_p` and `top_p` are each a number or an array without dimensions, for all
    rows, or an array or list of shape `rows`. Seed and position are read as int64 or uint64, the others as float32;
    other dtypes are converted. None turns temperature, min-p or top-p off.

    >>> import numpy as np
    >>> sample(np.array([[1, 9, 2]], "float32"), 2, seed=7, position=0, top_p=0.9).tokens
    array([1], dtype=int32)
    >>> three_times = np.broadcast_to(np.zeros(1000, "float32"), (3, 1000))
    >>> [len(set(sample(three_times, seed=seed, position=0).tokens)) for seed in (7, 7 + np.arange(3))]
    [1, 3]

    Args:
        logits: float32, float16 or bfloat16 of shape `(*rows, vocabulary)`.
        k: How many of the best tokens are candidates, at most the vocabulary. None turns top-k off.
        seed: The random number of a row depends only on its seed and position. With one seed for all rows, equal
            rows draw the same token. So give each sequence its own, as in the example.
        position: Which token of the sequence is drawn. Advance it with each token.
        temperature: What the logits are divided by. With 0 a row gives its best token.
        min_p: Removes the candidates that are less than `min_p` times as likely as the best.
        top_p: Keeps the fewest candidates that have this share of the remaining probability.
        ks: Integers of shape `rows`: a separate `k` for each row. One that is negative or above `k` means `k`.
            A 0 does not turn top-k off: it gives the token -1.
        mask: As for `topk`.
        survivors: Whether to return the tokens that have passed all filters, and their probabilities. Both have the
            shape `(*rows, k)`, padded with -1 and 0. For this all candidates are sorted, which is slow without a `k`.
        log_probabilities: Returns a `Scored`, with the natural logarithm of each token's probability as float32:
            among the "survivors", or over the "vocabulary" without mask, temperature and filters.
    """
    check_for_zeros(k, ks)
    arguments = {
        "k": k,
        "mask": mask,
        "seed": seed,
        "position": position,
        "survivors": survivors,
        "log_probabilities": log_probabilities,
        **filter_arguments(ks, temperature, min_p, top_p),
    }
    results = _run("sample", "logits", logits, arguments)
    return Sampled(*results) if log_probabilities is None else Scored(*results)


def filter_logits(
    logits: Any,
    k: int | None = None,
    *,
    ks: Any = None,
    temperature: Any = 1.0,
    min_p: Any = 0.0,
    top_p: Any = 1.0,
    keep_ties: bool = False,
    mask: Any = None,
    min_tokens_to_keep: int | None = None,
    out: Any = None,
) -> Any:
    """The logits, with -inf for the tokens that `sample` would leave out, for a program that has its own draw.

    The other logits stay as they are: the temperature counts for `min_p` and `top_p` only. NaNs become -inf. No
    vocabulary is sorted. With torch the result has a gradient.

    >>> import numpy as np
    >>> filter_logits(np.array([1, 4, 3, 3], "float32"), 2).tolist()
    [-inf, 4.0, 3.0, -inf]

    Args:
        logits: As for `sample`.
        k: How many of the best tokens are candidates. None turns top-k off. A 0 keeps only `min_tokens_to_keep`
            tokens, and warns if that leaves none.
        ks: A separate `k` for each row. One that is negative or above `k` means `k`.
        temperature: As for `sample`. With 0 a row keeps one token.
        min_p: As for `sample`. It applies before `top_p`.
        top_p: As for `sample`. If it ends among equal logits, it keeps the tokens with the smaller indices.
        keep_ties: Whether top-k also keeps every token whose logit equals the k-th.
        mask: As for `topk`. It applies first.
        min_tokens_to_keep: So many of the best tokens survive every filter, unless they are masked, -inf or NaN. A
            smaller `k` counts as this number, also for `keep_ties`. It takes further passes over the logits.
        out: The array to write to. It may be `logits`.
    """
    arguments = {"k": k, "mask": mask, "keep_ties": keep_ties, **filter_arguments(ks, temperature, min_p, top_p)}
    min_tokens = checked_min_tokens(min_tokens_to_keep)
    if min_tokens == 0:
        check_for_zeros(k, ks)
    # Only a 0 in `k` or `ks` removes the best token.
    filters_keep_enough = min_tokens == 0 or (min_tokens == 1 and ks is None and k != 0)
    if filters_keep_enough:
        written = None if out is None else (out,)
        return _run("filter_logits", "logits", logits, {"out": out, **arguments}, written)

    # The result is the union of what the filters keep and the best `min_tokens` tokens.
    framework = framework_of("logits", logits)
    if logits.shape:
        min_tokens = min(min_tokens, logits.shape[-1])
    if keep_ties:
        arguments["k"], arguments["ks"] = with_at_least(framework, min_tokens, k, ks)
    kept = _run("filter_logits", "logits", logits, {"out": None, **arguments})
    # Top-p may end among equal logits, so these come without their ties.
    no_filters = filter_arguments(ks=None, temperature=None, min_p=None, top_p=None)
    only_top_k = {"k": min_tokens, "mask": mask, "keep_ties": False, "out": None, **no_filters}
    best = _run("filter_logits", "logits", logits, only_top_k)
    with framework.working(logits):
        union = framework.module.where(best < kept, kept, best)
    if out is None:
        return union
    # Without a filter this checks `out`, and copies to it.
    return filter_logits(union, out=out)


def route(
    logits: Any,
    k: int,
    *,
    activation: str,
    groups: int = 1,
    best_groups: int | None = None,
    group_score: str = "best_two",
    bias: Any = None,
    weight_sum: float | None = None,
    weight_factor: float | None = None,
    unpadded_tokens: Any = None,
    select_by_logits: bool = False,
    padding: Any = None,
    out: tuple[Any, Any] | None = None,
) -> Routed:
    """Routes the tokens of a mixture-of-experts model: selects the best groups of experts, and the best `k` in those.

    Returns the experts as int32, and their weights as float32. A weight is the expert's score without the bias. With
    torch the weights have a gradient for the logits.

    Args:
        logits: float32, float16 or bfloat16 of shape `(*tokens, experts)`, with at most 1,024 experts.
        k: The number of experts for each token, at most 32.
        activation: "softmax", "sigmoid" or "sqrt_softplus", by which logits become scores; "identity" if they are.
        groups: The number of groups, at most 32. They divide the experts evenly.
        best_groups: How many groups are selected for a token. By default 1, with a warning if there are several.
        group_score: "best_two" for the sum of a group's two best biased scores, or "best".
        bias: Of shape `(experts,)`, added to the scores as float32 for the selection only.
        weight_sum: Scales the weights of each token to this sum.
        weight_factor: Multiplies the weights by this. It excludes `weight_sum`.
        unpadded_tokens: The number of real tokens, as an integer array without dimensions. The tokens behind them
            are padding, which gets the experts -1 and the weights 0.
        select_by_logits: Selects by the logits plus the bias, and activates only the selected ones. A softmax is
            then taken over these `k`.
        padding: Booleans of shape `tokens`. The tokens for which they are true are padding, too.
        out: The arrays to write experts and weights to. Experts may also be uint32, or at the cost of a copy int64.
    """
    best_groups = checked_best_groups(groups, best_groups)
    numbers: dict[str, Any] = {"weight_sum": weight_sum, "weight_factor": weight_factor}
    if isinstance(bias, (list, tuple)):
        numbers["bias"] = bias
    check_for_bools(numbers)
    arguments = {
        "k": k,
        "activation": activation,
        "groups": groups,
        "best_groups": best_groups,
        "group_score": group_score,
        "bias": bias,
        "weight_sum": weight_sum,
        "weight_factor": weight_factor,
        "unpadded_tokens": unpadded_tokens,
        "select_by_logits": select_by_logits,
        "padding": padding,
        "out": out,
    }
    weights_first = out[::-1] if isinstance(out, tuple) else None
    return Routed(*_run("route", "logits", logits, arguments, weights_first))


def merge(
    values: Any,
    ids: Any = REQUIRED,
    k: int = REQUIRED,
    *,
    largest: bool = UNSAID,
    id_offsets: Any = None,
    nans: str = "largest",
    by_magnitude: bool = UNSAID,
) -> Merged:
    """The `k` best items of each row among the results of several parts, as one `topk` over all parts would give.

    Ids are returned as int64. A row with fewer than `k` items is padded with the dtype's worst number and the id -1.

    >>> import numpy as np
    >>> from cluster_topk import topk
    >>> merge([topk(np.array([5, 3, 9]), 2), topk(np.array([7]), 1)], 2, id_offsets=[0, 3])
    Merged(values=array([9, 7]), indices=array([2, 3]))

    Args:
        values: Of shape `(parts, *rows, length)`, or a list of parts, whose lengths may differ. Or a list of the
            results of a `topk` for each part; `ids` is then left out.
        ids: int64, int32 or uint32, in the same form as `values`. The id -1, or 2**32 - 1 in uint32, marks an empty
            place, whose value is ignored. Values without an id are ignored too, but some part must have as many ids
            as the longest has values. Ids without a value must be empty places; a trace, `vmap` or a CUDA graph
            cannot check that, and ignores them.
        k: The length of the results.
        largest: As for `topk`, and True by default. Leaving it out for arrays that a call with `largest=False` has
            returned is a ValueError. It is only a warning for the values of `topk_packed`, and for arrays that may
            have been written since. Copies are not recognised.
        id_offsets: Integers of shape `(parts,)`, added to the ids of each part.
        nans: As for `topk`.
        by_magnitude: As for `topk`, and False by default. Leaving it out for arrays that a call with
            `by_magnitude=True` has returned gives a warning. Short rows of the largest magnitudes are padded with 0.
    """
    if isinstance(values, (list, tuple)):
        _expect_parts(values)
        are_results = all(isinstance(part, tuple) and len(part) >= 2 for part in values)
        if are_results:
            if ids is not None and k is not None:
                raise TypeError("values is a list of results, which have their ids: leave ids out")
            if k is None:
                # In `merge(results, k)` the second argument is `k`.
                k = ids
            ids = [result[1] for result in values]
            values = [result[0] for result in values]
    parts = values if isinstance(values, (list, tuple)) else [values]
    if largest is UNSAID:
        if check_for_smallest(parts):
            raise ValueError(f"values are results of largest=False, but merge takes the largest by default: {ADVICE}")
        largest = True
    if by_magnitude is UNSAID:
        check_for_magnitudes(parts)
        by_magnitude = False
    values, ids, id_offsets = joined(values, ids, id_offsets)
    arguments = {
        "ids": ids,
        "k": k,
        "id_offsets": id_offsets,
        "largest": largest,
        "nans": nans,
        "by_magnitude": by_magnitude,
    }
    merged = Merged(*_run("merge", "values", values, arguments))
    remember(merged.values, largest, by_magnitude)
    return merged


def _expect_parts(values: Sequence[Any]) -> None:
    """Refuses a list that `merge` cannot take for parts. A packed result of a single row is one like any other."""
    if not values:
        raise ValueError("values is an empty list: it must have at least one part")
    has_packed_rows = any(isinstance(part, Packed) and part.offsets.shape[0] > 2 for part in values)
    if has_packed_rows or isinstance(values, Packed):
        raise TypeError("values has packed results, whose rows merge cannot tell apart: use topk with offsets")


def _expect_like(best: Any, x: Any) -> None:
    """Refuses a chunk `x` that differs from the earlier ones. `best` are the best values of those."""
    if looked_up("x", x).array is not looked_up("best.values", best).array:
        raise TypeError(f"x is of {type(x)}: it must be of {type(best)}, as the earlier chunks")
    if x.dtype != best.dtype:
        raise TypeError(f"x has the dtype {x.dtype}: it must be {best.dtype}, as in the earlier chunks")
    if x.shape[:-1] != best.shape[:-1]:
        rows = list(best.shape[:-1])
        raise ValueError(f"x has the shape {list(x.shape)}: its rows must be {rows}, as in the earlier chunks")
    if getattr(x, "device", None) != getattr(best, "device", None):
        raise ValueError(f"x is on {x.device}: it must be on {best.device}, as the earlier chunks")


class Accumulator:
    """Holds the `k` best items of each row while chunks are added, as one `topk` over all chunks would give.

    `largest`, `nans` and `by_magnitude` are as for `topk`, with the same defaults.

    >>> import numpy as np
    >>> nearest = Accumulator(2, largest=False)
    >>> _ = nearest.add(np.array([5, 3, 9]))
    >>> nearest.add(np.array([3, 1]))
    Merged(values=array([1, 3]), indices=array([4, 1]))

    Attributes:
        best: The results so far, as `merge` gives them; None before the first chunk. `add` overwrites these arrays.
    """

    def __init__(self, k: int, *, largest: bool = UNSAID, nans: str = "largest", by_magnitude: bool = UNSAID) -> None:
        self.best: Merged | None = None
        self._is_largest_unsaid = largest is UNSAID
        self._is_magnitude_unsaid = by_magnitude is UNSAID
        self._largest = True if largest is UNSAID else largest
        self._by_magnitude = False if by_magnitude is UNSAID else by_magnitude
        self._arguments = {"k": k, "largest": self._largest, "nans": nans, "by_magnitude": self._by_magnitude}
        self._columns_so_far = 0

    def add(self, x: Any, *, ids: Any = None, mask: Any = None) -> Merged:
        """Adds a chunk of shape `(*rows, length)`, and returns `best`.

        Args:
            x: The chunk. All have the same rows, dtype and device.
            ids: Integers in the shape of `x`, or `(length,)` for all rows. By default an id is the column that
                the element would have with all chunks side by side. The id -1, or 2**32 - 1 in uint32, marks an empty
                place, whose value is ignored.
            mask: As for `topk`.
        """
        if is_compiling():
            from ._job_operators import add_outside_the_graph

            return Merged(*add_outside_the_graph(self, x, ids, mask))
        framework = looked_up("x", x)
        if framework.needs_operator(x, None):
            raise TypeError("this call has no gradient and cannot be traced: pass a plain tensor, such as x.detach()")
        if self._is_largest_unsaid and check_for_smallest([x]):
            warn(f"x is a result of largest=False, but an Accumulator takes the largest by default: {ADVICE}")
        if self._is_magnitude_unsaid:
            check_for_magnitudes([x])
        if self.best is not None:
            _expect_like(self.best[0], x)
        arguments = {"ids": with_signed_padding(framework, ids), "mask": mask, **self._arguments}
        self.best = Merged(*_native.accumulate(framework, x, arguments, self.best, self._columns_so_far))
        framework.mark_written(self.best)
        remember(self.best.values, self._largest, self._by_magnitude)
        self._columns_so_far += x.shape[-1]
        return self.best
