"""Zeros in place of all but the selected keys."""

from typing import Any

from .._arguments.masks import expect_words_of_rows
from .._frameworks import framework_of
from .._helpers.signatures import _shown_with_defaults
from .._options import UNSAID, Nans, TieBreak
from .dispatch import run


@_shown_with_defaults(axis=-1)
def sparsify(
    x: Any,
    k: int,
    dim: int | None = -1,
    largest: bool = True,
    *,
    by_magnitude: bool = False,
    ks: Any = None,
    flags: bool = False,
    nans: Nans = "largest",
    tie_break: TieBreak = "prefer_smaller_index",
    out: Any = None,
    mask: Any = None,
    axis: int | None = UNSAID,
) -> Any:
    """`x` with zeros in place of all but the `k` keys of each row that `topk` selects.

    With torch the gradient flows to the keys that are kept. Arguments that are not listed here are as for `topk`.

    The CPU needs little memory beyond the result for long rows, however many keys they keep. A GPU's workspace
    holds the keys that are kept, and their indices. With a `mask` it may hold a copy of `x` too, and so it may with
    `by_magnitude` unless the rows are few and long, and the dtype has 16 or 32 bits.

    >>> import numpy as np
    >>> sparsify(np.array([[1, -7, 3], [3, 3, 3]]), 2).tolist()
    [[1, 0, 3], [3, 3, 0]]
    >>> sparsify(np.array([[1, -7, 3], [3, 3, 3]]), 2, dim=None, by_magnitude=True).tolist()
    [[0, -7, 3], [0, 0, 0]]

    Args:
        dim: The dimension to select along. With None the whole array is one row.
        axis: Another name of `dim`; give only one.
        flags: Returns booleans instead, which are true for the keys that are kept.
        out: The array to write to. It may be `x`.
    """
    if axis is not UNSAID and (axis is not None or dim == -1):
        if dim != -1:
            raise TypeError("dim and axis are the same argument: give one of them")
        dim = axis
    arguments = {
        "k": k,
        "ks": ks,
        "mask": mask,
        "dim": dim,
        "flags": flags,
        "out": out,
        "largest": largest,
        "by_magnitude": by_magnitude,
        "nans": nans,
        "tie_break": tie_break,
    }
    if mask is not None:
        expect_words_of_rows(framework_of("x", x), x, dim, arguments)
    return run("sparsify", "x", x, arguments, None if out is None else (out,))
