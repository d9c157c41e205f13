"""Results that are no rows of `k` items: sparse arrays, and packed rows."""

from typing import Any, NamedTuple

from . import _native
from ._frameworks import Framework, direct


class Packed(NamedTuple):
    """The items of all rows. Those of row `i` lie in `offsets[i]:offsets[i + 1]`."""

    values: Any
    indices: Any
    offsets: Any


def sparsify(
    x: Any,
    k: int,
    dim: int | None = -1,
    largest: bool = True,
    *,
    by_magnitude: bool = False,
    ks: Any = None,
    flags: bool = False,
    nans: str = "largest",
    tie_break: str = "prefer_smaller_index",
    out: Any = None,
) -> Any:
    """`x` with zeros for all but the `k` elements of each row that `topk` selects. With torch those get the gradient.

    >>> import numpy as np
    >>> sparsify(np.array([[1, -7, 3], [3, 3, 3]]), 2).tolist()
    [[1, 0, 3], [3, 3, 0]]
    >>> sparsify(np.array([[1, -7, 3], [3, 3, 3]]), 2, dim=None, by_magnitude=True).tolist()
    [[0, -7, 3], [0, 0, 0]]

    Args:
        x: As for `topk`, and so are all arguments but these three.
        dim: None for one row of all elements.
        flags: Returns booleans instead, which are true for the elements that are kept.
        out: The array to write to. It may be `x`.
    """
    order = {"largest": largest, "by_magnitude": by_magnitude, "nans": nans, "tie_break": tie_break}
    arguments, written = {"k": k, "ks": ks, "dim": dim, "flags": flags, "out": out, **order}, (out,) * (out is not None)
    if (framework := direct("x", x, written or None)) is None:
        from . import _sparse_operators

        return _sparse_operators.sparsify(x, **arguments)
    result = _native.sparsify(framework, x, arguments)
    framework.mark_written(written)
    return result


def topk_packed(
    x: Any,
    k: int | None = None,
    *,
    offsets: Any,
    ks: Any = None,
    largest: bool = True,
    by_magnitude: bool = False,
    global_indices: bool = False,
    size: int | None = None,
    max_length: int | None = None,
    nans: str = "largest",
    tie_break: str = "prefer_smaller_index",
    order: str = "stable_sorted",
) -> Packed:
    """`topk` of the rows `x[offsets[i]:offsets[i + 1]]`, without padding. Indices and offsets are int64.

    >>> import numpy as np
    >>> topk_packed(np.array([3, 1, 4, 1, 5, 9]), offsets=[0, 4, 4, 6], ks=[2, 7, 1], global_indices=True)
    Packed(values=array([4, 3, 9]), indices=array([2, 0, 5]), offsets=array([0, 2, 2, 3]))

    Args:
        x: As for `topk`, and so are all arguments but these three. With torch the values have a gradient.
        k: It may be left out if there are `ks`.
        global_indices: Whether indices count from the start of `x`, and not of their row.
        size: The length of values and indices, which end in 0 and -1 behind the last row. If it is too small, the CPU
            raises ValueError, and on a GPU the rows and offsets end there. Without it the call waits for the GPU.
    """
    if k is None and ks is None:
        raise TypeError("neither k nor ks is given: pass the number of items, or one for each row")
    rows = {"k": 2**31 - 1 if k is None else k, "offsets": offsets, "ks": ks, "size": size, "max_length": max_length}
    ranking = {"largest": largest, "by_magnitude": by_magnitude, "nans": nans, "tie_break": tie_break, "order": order}
    given: dict[str, Any] = {**rows, **ranking, "global_indices": global_indices}
    if (framework := direct("x", x)) is None:
        from . import _sparse_operators

        return Packed(*_sparse_operators.topk_packed(x, **given))
    return packed(framework, x, given)


def packed(framework: Framework, x: Any, arguments: dict[str, Any]) -> Packed:
    if arguments["size"] is None and framework.is_capturing(x):
        raise RuntimeError("packed results need a size in a CUDA graph, which cannot wait for the number of items")
    *items, offsets = _native.topk_packed(framework, x, arguments)
    if arguments["size"] is None and (size := offsets[-1:].tolist()[0]) < items[0].shape[0]:
        # A slice would keep the spare places alive.
        items = [framework.converted(each[:size], framework.dtype_name(each.dtype)) for each in items]
    return Packed(items[0], items[1], offsets)
