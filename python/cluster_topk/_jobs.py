"""What is built on the selection: sampling, filtering, routing and merging."""

from __future__ import annotations

from typing import Any, NamedTuple, overload

from . import _native
from ._direction import ADVICE, are_smallest, check_for_magnitudes, remember
from ._frameworks import direct, framework_of, is_compiling, looked_up
from ._options import REQUIRED, UNSAID
from ._parameters import check_for_bools, check_for_zeros, filters, groups_that_serve, least_survivors, with_at_least
from ._parts import joined, with_signed_padding
from ._sparse import Packed
from ._warn import warn


class Sampled(NamedTuple):
    """The tokens, and if they were asked for, the tokens that each was drawn from with their probabilities."""

    tokens: Any
    survivors: Any = None
    probabilities: Any = None


class Scored(NamedTuple):
    """The same with the log-probability of each token."""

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


def _run(job: str, name: str, first: Any, arguments: dict[str, Any], written: Any = None) -> Any:
    """The results of a job whose first argument has this name. `written` are the given results, floats first."""
    if (framework := direct(name, first, written)) is None:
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
    """Draws a token from the logits of each row: mask, top-k, temperature, min-p, top-p, and the draw.

    Tokens are int32, and the same on every device. Logits of -inf and NaNs are never drawn; a row without any other
    allowed token gives -1. Each of the five parameters is a number, an array without dimensions, or an array or
    list of shape `rows`. Seed and position are read as int64 or uint64, the others as float32; other dtypes are
    converted. None turns temperature, min-p or top-p off.

    >>> import numpy as np
    >>> sample(np.array([[1, 9, 2]], "float32"), 2, seed=7, position=0, top_p=0.9).tokens
    array([1], dtype=int32)
    >>> three_times = np.broadcast_to(np.zeros(1000, "float32"), (3, 1000))
    >>> [len(set(sample(three_times, seed=seed, position=0).tokens)) for seed in (7, 7 + np.arange(3))]
    [1, 3]

    Args:
        logits: float32, float16 or bfloat16 of shape `(*rows, vocabulary)`.
        k: The number of candidates, at most the vocabulary. None turns top-k off.
        seed: With `position`, all that the random number of a row depends on. One number gives all rows the same
            random number, so equal rows draw the same token. Give each sequence its own, as in the example.
        position: Advance it with each token.
        temperature: What the logits are divided by. With 0 the row is greedy.
        min_p: Removes the candidates that are less than `min_p` times as likely as the first.
        top_p: Keeps the fewest candidates that have this share of the remaining probability.
        ks: Integers of shape `rows`: the candidates of each row. One that is negative or above `k` means `k`.
            0 does not: it gives the token -1.
        mask: As for `topk`.
        survivors: Whether to return the survivors and their probabilities, of shape `(*rows, k)`, ending in -1 and 0.
            For this all candidates are sorted, which is slow without a `k`.
        log_probabilities: Returns a `Scored`, with the natural logarithm of each token's probability as float32:
            among the "survivors", or over the "vocabulary" without mask, temperature and filters.
    """
    check_for_zeros(k, ks)
    rule = filters(ks, temperature, min_p, top_p)
    arguments = {"k": k, "mask": mask, "survivors": survivors, "seed": seed, "position": position, **rule}
    results = _run("sample", "logits", logits, {"log_probabilities": log_probabilities, **arguments})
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
        logits: As for `sample`, and so are the next five.
        k: The number of candidates. None turns top-k off; 0 leaves only `min_tokens_to_keep`, and warns if none.
        ks: Those of each row. One that is negative or above `k` means `k`.
        temperature: With 0 a row keeps one token.
        min_p: Removes candidates first.
        top_p: Of the probability that is left. Of equal logits it keeps the smaller tokens.
        keep_ties: Whether top-k also keeps every token whose logit equals the k-th.
        mask: As for `topk`. It applies first.
        min_tokens_to_keep: So many of the best tokens survive every filter, unless they are masked, -inf or NaN. A
            smaller `k` counts as this number, also for `keep_ties`. It takes further passes over the logits.
        out: The array to write to. It may be `logits`.
    """
    arguments = {"k": k, "mask": mask, "keep_ties": keep_ties, **filters(ks, temperature, min_p, top_p)}
    least = least_survivors(min_tokens_to_keep)
    if least == 0:
        check_for_zeros(k, ks)
    # Only a 0 in `k` or `ks` removes the best token.
    if least == 0 or (least == 1 and ks is None and k != 0):
        return _run("filter_logits", "logits", logits, {"out": out, **arguments}, None if out is None else (out,))
    framework = framework_of("logits", logits)
    least = min([least, *logits.shape[-1:]])
    if keep_ties:
        arguments["k"], arguments["ks"] = with_at_least(framework, least, k, ks)
    kept = _run("filter_logits", "logits", logits, {"out": None, **arguments})
    # Top-p may end among equal logits, so these come without their ties.
    only_k = {"k": least, "mask": mask, "keep_ties": False, **filters(None, None, None, None)}
    best = _run("filter_logits", "logits", logits, {"out": None, **only_k})
    with framework.working(logits):
        kept = framework.module.where(best < kept, kept, best)
    return kept if out is None else filter_logits(kept, out=out)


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
    """The `k` best experts of each token's best groups as int32, and their scores without the bias as float32.

    With torch the weights have a gradient for the logits.

    Args:
        logits: float32, float16 or bfloat16 of shape `(*tokens, experts)`, with at most 1,024 experts.
        k: At most 32.
        activation: "softmax", "sigmoid" or "sqrt_softplus", by which logits become scores; "identity" for scores.
        groups: At most 32. They divide the experts evenly.
        best_groups: How many groups serve a token. Without it one does, with a warning if there are several.
        group_score: "best_two" for the sum of a group's two best biased scores, or "best".
        bias: Of shape `(experts,)`, added to the scores as float32 for the selection only.
        weight_sum: Scales the weights of each token to this sum.
        weight_factor: Multiplies them by this instead.
        unpadded_tokens: An integer array without dimensions. Tokens from that one on get the experts -1 and weights 0.
        select_by_logits: Selects by the logits plus the bias, and activates only the selected ones. A softmax is
            then that over these `k`.
        padding: Booleans of shape `tokens`. Those that are true get the experts -1 and weights 0, too.
        out: The arrays to write experts and weights to. Experts may also be uint32, or at the cost of a copy int64.
    """
    best_groups = groups_that_serve(groups, best_groups)
    rule = {"activation": activation, "groups": groups, "best_groups": best_groups, "group_score": group_score}
    scales = {"weight_sum": weight_sum, "weight_factor": weight_factor}
    check_for_bools({**scales, "bias": bias} if isinstance(bias, (list, tuple)) else scales)
    arguments = {"k": k, "bias": bias, "unpadded_tokens": unpadded_tokens, "select_by_logits": select_by_logits}
    arguments = {**arguments, "padding": padding, "out": out, **rule, **scales}
    return Routed(*_run("route", "logits", logits, arguments, out[::-1] if isinstance(out, tuple) else None))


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

    Ids are returned as int64. A row with fewer than `k` items ends in the worst number of the dtype and the id -1.

    >>> import numpy as np
    >>> from cluster_topk import topk
    >>> merge([topk(np.array([5, 3, 9]), 2), topk(np.array([7]), 1)], 2, id_offsets=[0, 3])
    Merged(values=array([9, 7]), indices=array([2, 3]))

    Args:
        values: Of shape `(parts, *rows, length)`, or a list of parts, whose lengths may differ. Or a list of the
            results of a `topk` for each part; `ids` is then left out.
        ids: int64, int32 or uint32 in the same form. -1, or 2**32 - 1 in uint32, marks an empty place. So does a
            value without an id, in a part shorter than the longest of `ids`. Ids without a value must be empty places.
        k: The length of the results.
        largest: As for `topk`, and True by default. To leave it out for arrays that a call with `largest=False` has
            returned is a ValueError, or a warning if they may have been written since. Copies are not recognised.
        id_offsets: Integers of shape `(parts,)`, added to the ids of each part.
        nans: As for `topk`.
        by_magnitude: As for `topk`, and False by default. To leave it out for arrays that a call with
            `by_magnitude=True` has returned gives a warning. Rows of the largest magnitudes end in 0.
    """
    if isinstance(values, (list, tuple)):
        if not values:
            raise ValueError("values is an empty list: it must have at least one part")
        if any(isinstance(part, Packed) for part in (values, *values)):
            raise TypeError("values has packed results, whose rows merge cannot tell apart: use topk with offsets")
        if all(isinstance(part, tuple) and len(part) >= 2 for part in values):
            if ids is not None and k is not None:
                raise TypeError("values is a list of results, which have their ids: leave ids out")
            k = ids if k is None else k
            values, ids = [part[0] for part in values], [part[1] for part in values]
    parts = values if isinstance(values, (list, tuple)) else [values]
    if largest is UNSAID:
        if are_smallest(parts):
            raise ValueError(f"values are results of largest=False, but merge takes the largest by default: {ADVICE}")
        largest = True
    if by_magnitude is UNSAID:
        check_for_magnitudes(parts)
        by_magnitude = False
    values, ids, id_offsets = joined(values, ids, id_offsets)
    order = {"largest": largest, "nans": nans, "by_magnitude": by_magnitude}
    merged = Merged(*_run("merge", "values", values, {"ids": ids, "k": k, "id_offsets": id_offsets, **order}))
    remember(merged.values, largest, by_magnitude)
    return merged


def _expect_like(best: Any, x: Any) -> None:
    """Refuses a chunk that differs from the earlier ones, whose best values these are."""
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
        self._is_unsaid, self._largest = largest is UNSAID, True if largest is UNSAID else largest
        self._is_magnitude_unsaid = by_magnitude is UNSAID
        self._by_magnitude = False if by_magnitude is UNSAID else by_magnitude
        self._goal = {"k": k, "largest": self._largest, "nans": nans, "by_magnitude": self._by_magnitude}
        self._columns = 0

    def add(self, x: Any, *, ids: Any = None, mask: Any = None) -> Merged:
        """Adds a chunk of shape `(*rows, length)`, and returns `best`.

        Args:
            x: The chunk. All have the same rows, dtype and device.
            ids: Integers in the shape of `x`, or `(length,)` for all rows. By default the columns of all chunks side by
                side. -1, or 2**32 - 1 in uint32, marks an empty place, whatever its value.
            mask: As for `topk`.
        """
        if is_compiling():
            from ._job_operators import add_outside_the_graph

            return Merged(*add_outside_the_graph(self, x, ids, mask))
        framework = looked_up("x", x)
        if framework.needs_operator(x, None):
            raise TypeError("this call has no gradient and cannot be traced: pass a plain tensor, such as x.detach()")
        if self._is_unsaid and are_smallest([x]):
            warn(f"x is a result of largest=False, but an Accumulator takes the largest by default: {ADVICE}")
        if self._is_magnitude_unsaid:
            check_for_magnitudes([x])
        if self.best is not None:
            _expect_like(self.best[0], x)
        arguments = {"ids": with_signed_padding(framework, ids), "mask": mask, **self._goal}
        self.best = Merged(*_native.accumulate(framework, x, arguments, self.best, self._columns))
        framework.mark_written(self.best)
        remember(self.best.values, self._largest, self._by_magnitude)
        self._columns += x.shape[-1]
        return self.best
