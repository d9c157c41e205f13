"""`sparsify`: sets all but the selected keys to zero."""

from typing import Any

from .._arguments.masks import expect_unambiguous_words
from .._frameworks import get_framework
from .._helpers.signatures import _shown_with_defaults
from .._options import OMITTED, Nans, TieBreak
from .dispatch import SPARSIFY, run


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
    axis: int | None = OMITTED,
) -> Any:
    """Keeps the `k` elements of each row that `topk` would select, and sets all others to zero.

    Arguments that are not listed here have the same meaning as in `topk`. In PyTorch, the gradient flows to the
    elements that are kept, and the result has the memory format of `x`, such as channels-last.
    `docs/python/selection.md` describes the memory that a call needs.

    >>> import numpy as np
    >>> sparsify(np.array([[1, -7, 3], [3, 3, 3]]), 2).tolist()
    [[1, 0, 3], [3, 3, 0]]
    >>> sparsify(np.array([[1, -7, 3], [3, 3, 3]]), 2, dim=None, by_magnitude=True).tolist()
    [[0, -7, 3], [0, 0, 0]]

    Args:
        dim: The dimension to select along. With None, the whole array is treated as one row.
        axis: An alias of `dim`; pass only one of the two.
        flags: Whether to return booleans instead, which are true for the elements that are kept.
        out: The array to write the result to. It may be `x` itself.
    """
    # As in `topk`, `axis=None` is ignored if `dim` is not -1.
    if axis is not OMITTED and (axis is not None or dim == -1):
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
        "preserve_format": True,
    }
    if mask is not None:
        expect_unambiguous_words(get_framework("x", x), x, dim, arguments)
    return run(SPARSIFY, x, arguments, None if out is None else (out,))
