"""The results of sampling, routing and merging, and `Accumulator`. `_functions/pickles.py` says why they are here."""

from typing import Any, NamedTuple

from . import _native
from ._arguments.scalars import expect_one_k
from ._frameworks import cached_framework
from ._helpers.locks import get_lock
from ._options import Nans
from ._torch.probes import is_compiling


class Sampled(NamedTuple):
    """The result of `sample`. The last two fields are None unless you pass `survivors=True`."""

    tokens: Any
    """The sampled token of each row, as int32. It is -1 for a row without any possible token."""
    survivors: Any = None
    """The tokens that passed all filters, most likely first, with shape `(*rows, k)` and padded with -1."""
    probabilities: Any = None
    """The probabilities of the survivors, padded with 0."""


class Scored(NamedTuple):
    """The result of `sample` with `log_probabilities`: the fields of `Sampled`, and the log-probabilities."""

    tokens: Any
    """The sampled token of each row, as in `Sampled`."""
    log_probabilities: Any
    """The natural logarithm of each sampled token's probability, as float32."""
    survivors: Any = None
    """The tokens that passed all filters, as in `Sampled`."""
    probabilities: Any = None
    """The probabilities of the survivors, as in `Sampled`."""


class LogSoftmaxTopK(NamedTuple):
    """The result of `log_softmax_topk`: the most likely tokens of each row, best first, and the row's log-sum-exp."""

    log_probabilities: Any
    """The largest log-probabilities, as float32 of shape `(*rows, k)`, padded with -inf.

    They are all NaN for a row with an unmasked NaN."""
    indices: Any
    """Their indices, as int64 of the same shape, padded with -1."""
    log_sum_exps: Any
    """For each row, the logarithm of the sum of `exp(logit / temperature)` over its allowed tokens, as float32."""


class Routed(NamedTuple):
    """The result of `route`: the experts of each token, best first, and their weights."""

    experts: Any
    """The experts, as int32 of shape `(*tokens, k)`. They are -1 for padding tokens."""
    weights: Any
    """Their weights, as float32 of the same shape. They are 0 for padding tokens."""


class Merged(NamedTuple):
    """The result of `merge` or of an `Accumulator`: the best values of each row, best first, and their ids."""

    values: Any
    """The values, with shape `(*rows, k)`."""
    indices: Any
    """Their ids, as int64. An empty slot has the id -1."""


def _copy_array(array: Any) -> Any:
    framework = cached_framework("best", array)
    return framework.converted(array, framework.dtype_name(array.dtype))


def _expect_matching_chunk(best: Any, x: Any) -> None:
    """Raises unless the chunk `x` has the framework, dtype, rows and device of `best`, the values selected so far."""
    if cached_framework("x", x).array is not cached_framework("best.values", best).array:
        raise TypeError(f"x is of {type(x)}: it must be of {type(best)}, as the earlier chunks")
    if x.dtype != best.dtype:
        raise TypeError(f"x has the dtype {x.dtype}: it must be {best.dtype}, as in the earlier chunks")
    if x.shape[:-1] != best.shape[:-1]:
        rows = list(best.shape[:-1])
        raise ValueError(f"x has the shape {list(x.shape)}: its rows must be {rows}, as in the earlier chunks")
    if getattr(x, "device", None) != getattr(best, "device", None):
        raise ValueError(f"x is on {x.device}: it must be on {best.device}, as the earlier chunks")


class Accumulator:
    """Keeps a running top `k` of each row while you add chunks of keys.

    The result equals one `topk` over the concatenation of all chunks. When values tie, those that were added first win.
    Ids never break ties.

    >>> import numpy as np
    >>> nearest = Accumulator(2, largest=False)
    >>> _ = nearest.add(np.array([5, 3, 9]))
    >>> nearest.add(np.array([3, 1]))
    Merged(values=array([1, 3]), indices=array([4, 1]))

    `add` is thread-safe, but on a GPU all threads must use the same stream. It is also atomic: an interrupted call has
    added either its whole chunk or nothing, and a pickle, copy or fork sees the state between two calls.

    Args:
        k: The number of results to keep for each row.
        largest: Whether to keep the largest keys or the smallest.
        nans: How NaNs rank, as for `topk`.
        by_magnitude: Whether to compare absolute values, as for `topk`.

    Attributes:
        best: The results so far as a `Merged`, or None before the first chunk. `add` overwrites these arrays in place.
    """

    # Whether the chunks so far came with `ids`, or None if unknown. The native module sets it. The default
    # is a class attribute because older pickles lack it.
    _has_ids: bool | None = None

    def __init__(self, k: int, *, largest: bool = True, nans: Nans = "largest", by_magnitude: bool = False) -> None:
        self.best: Merged | None = None
        self._arguments = {"k": k, "largest": largest, "nans": nans, "by_magnitude": by_magnitude}
        self._columns_so_far = 0

    def __getstate__(self) -> dict[str, Any]:
        with get_lock(self):
            state = {name: value for name, value in vars(self).items() if name != "_lock"}
            # The caller reads the state later, when another `add` may be overwriting these arrays.
            if self.best is not None:
                state["best"] = Merged(*map(_copy_array, self.best))
        return state

    def add(self, x: Any, *, ids: Any = None, mask: Any = None) -> Merged:
        """Adds a chunk of keys, and returns `best`.

        If the chunk is rejected, the accumulator is unchanged.

        Args:
            x: The chunk, with shape `(*rows, length)`. All chunks must have the same rows, dtype and device.
            ids: Integer ids in the shape of `x`, or of shape `(length,)` for all rows. The default is each key's column
                in the concatenation of all chunks. Pass ids for all chunks or for none. The id -1, or 2**32 - 1 in
                uint32, marks an empty slot, whose value is ignored.
            mask: The columns of this chunk that may be selected, as for `topk`.
        """
        if is_compiling():
            from ._torch.operators.merging import add_outside_the_graph

            return Merged(*add_outside_the_graph(self, x, ids, mask))
        expect_one_k(self._arguments["k"])
        framework = cached_framework("x", x)
        if framework.dispatch_path(x, None) != "direct":
            framework.expect_readable("x", x)
            raise TypeError("this call has no gradient and cannot be traced: pass a plain tensor, such as x.detach()")
        arguments = {"ids": ids, "mask": mask, **self._arguments}
        with get_lock(self):
            if self.best is not None:
                _expect_matching_chunk(self.best[0], x)
            # The native call also advances `_columns_so_far`, so a KeyboardInterrupt cannot leave that count behind.
            self.best = best = Merged(*_native.accumulate(framework, x, arguments, self))
            framework.mark_written(best)
        return best
