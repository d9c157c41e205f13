"""The results of the jobs, and the `Accumulator`. `_functions/pickles.py` says why they are here."""

from typing import Any, NamedTuple

from . import _native
from ._arguments.scalars import expect_one_k
from ._frameworks import looked_up
from ._helpers.locks import lock_of
from ._options import Nans
from ._torch.probes import is_compiling


class Sampled(NamedTuple):
    """The drawn tokens. With `survivors=True` also the tokens that passed the filters, and their probabilities."""

    tokens: Any
    """int32, one for each row. A row without any token to draw has -1."""
    survivors: Any = None
    """The tokens that have passed all filters, of shape `(*rows, k)` and padded with -1."""
    probabilities: Any = None
    """Those of the survivors, padded with 0."""


class Scored(NamedTuple):
    """What `Sampled` holds, and the log-probability of each token."""

    tokens: Any
    """As in `Sampled`."""
    log_probabilities: Any
    """float32, one for each row: the natural logarithm of its token's probability."""
    survivors: Any = None
    """As in `Sampled`."""
    probabilities: Any = None
    """As in `Sampled`."""


class LogSoftmaxTopK(NamedTuple):
    """The most likely tokens of each row, best first, and the row's log-sum-exp."""

    log_probabilities: Any
    """float32 of shape `(*rows, k)`, padded with -inf."""
    indices: Any
    """int64 of the same shape, padded with -1."""
    log_sum_exps: Any
    """float32, one for each row: the logarithm of the sum of `exp(logit / temperature)` over its allowed tokens."""


class Routed(NamedTuple):
    """The experts of each token, best first, and their weights."""

    experts: Any
    """int32 of shape `(*tokens, k)`. Tokens that are padding have -1."""
    weights: Any
    """float32 of the same shape. Tokens that are padding have 0."""


class Merged(NamedTuple):
    """The best values of each row, best first, and their ids."""

    values: Any
    """Of shape `(*rows, k)`."""
    indices: Any
    """The ids, as int64. An empty place has -1."""


def _copied(array: Any) -> Any:
    framework = looked_up("best", array)
    return framework.converted(array, framework.dtype_name(array.dtype))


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

    Of equal values those that were added first win; ids decide nothing.

    `largest`, `nans` and `by_magnitude` are as for `topk`, with the same defaults.

    Calls of `add` from several threads take turns; on a GPU they must use one stream. One that is interrupted has added
    all of its chunk, or nothing. A pickle, a copy and a fork get the state between two calls.

    >>> import numpy as np
    >>> nearest = Accumulator(2, largest=False)
    >>> _ = nearest.add(np.array([5, 3, 9]))
    >>> nearest.add(np.array([3, 1]))
    Merged(values=array([1, 3]), indices=array([4, 1]))

    Attributes:
        best: The results so far, as `merge` gives them; None before the first chunk. `add` overwrites these arrays.
    """

    # For pickles that lack it.
    _has_ids: bool | None = None

    def __init__(self, k: int, *, largest: bool = True, nans: Nans = "largest", by_magnitude: bool = False) -> None:
        self.best: Merged | None = None
        self._arguments = {"k": k, "largest": largest, "nans": nans, "by_magnitude": by_magnitude}
        self._columns_so_far = 0

    def __getstate__(self) -> dict[str, Any]:
        with lock_of(self):
            state = {name: value for name, value in vars(self).items() if name != "_lock"}
            # The caller reads the state later, when another `add` may be overwriting these arrays.
            if self.best is not None:
                state["best"] = Merged(*map(_copied, self.best))
        return state

    def add(self, x: Any, *, ids: Any = None, mask: Any = None) -> Merged:
        """Adds a chunk of shape `(*rows, length)`, and returns `best`.

        Args:
            x: The chunk. All have the same rows, dtype and device.
            ids: Integers in the shape of `x`, or `(length,)` for all rows. By default an id is the column that
                the key would have with all chunks side by side. The id -1, or 2**32 - 1 in uint32, marks an empty
                place, whose value is ignored. Either all chunks have ids, or none has.
                A refused chunk changes nothing.
            mask: As for `topk`.
        """
        if is_compiling():
            from ._torch.operators.merging import add_outside_the_graph

            return Merged(*add_outside_the_graph(self, x, ids, mask))
        expect_one_k(self._arguments["k"])
        framework = looked_up("x", x)
        if framework.way(x, None) != "direct":
            framework.expect_readable("x", x)
            raise TypeError("this call has no gradient and cannot be traced: pass a plain tensor, such as x.detach()")
        arguments = {"ids": ids, "mask": mask, **self._arguments}
        with lock_of(self):
            if self.best is not None:
                _expect_like(self.best[0], x)
            # The native module also counts the chunk. Here, a KeyboardInterrupt could come between the two steps.
            self.best = best = Merged(*_native.accumulate(framework, x, arguments, self))
            framework.mark_written(best)
        return best
