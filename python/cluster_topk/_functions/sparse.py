"""Results in other forms than rows of `k` items: sparse arrays, and packed rows."""

import math
from typing import Any, NamedTuple

from . import _native
from ._conversions import is_bool
from ._direction import remember
from ._frameworks import Framework, direct, framework_of
from ._options import UNSAID

# With the largest index that each holds.
_INDEX_DTYPES = {"int64": 2**63 - 1, "int32": 2**31 - 1, "uint32": 2**32 - 2}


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
    mask: Any = None,
    axis: int | None = UNSAID,
) -> Any:
    """`x` with zeros in place of all but the `k` elements of each row that `topk` selects.

    With torch the gradient flows to the elements that are kept. Arguments that are not listed here are as for `topk`.

    >>> import numpy as np
    >>> sparsify(np.array([[1, -7, 3], [3, 3, 3]]), 2).tolist()
    [[1, 0, 3], [3, 3, 0]]
    >>> sparsify(np.array([[1, -7, 3], [3, 3, 3]]), 2, dim=None, by_magnitude=True).tolist()
    [[0, -7, 3], [0, 0, 0]]

    Args:
        dim: The dimension to select along. With None the whole array is one row.
        axis: Another name of `dim`.
        flags: Returns booleans instead, which are true for the elements that are kept.
        out: The array to write to. It may be `x`.
    """
    if axis is not UNSAID:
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
    written = None if out is None else (out,)
    framework = direct("x", x, written)
    if framework is None:
        from . import _sparse_operators

        return _sparse_operators.sparsify(x, **arguments)
    result = run_sparsify(framework, x, arguments)
    if written is not None:
        framework.mark_written(written)
    return result


def run_sparsify(framework: Framework, x: Any, arguments: dict[str, Any]) -> Any:
    """The call of the native module, which torch's operator makes, too."""
    is_one_row = arguments["dim"] is None or not x.shape
    if is_one_row:
        arguments = {**arguments, "mask": _flattened_mask(framework, x, arguments["mask"])}
    return _native.sparsify(framework, x, arguments)


def _flattened_mask(framework: Framework, x: Any, mask: Any) -> Any:
    """The mask for all of `x` as one row."""
    if isinstance(mask, (list, tuple)):
        mask = framework.listed(x, "mask", mask, "int32")
    if not issubclass(type(mask), framework.array):
        return mask
    if mask.shape == x.shape:
        with framework.working(mask):
            return mask.reshape((-1,))
    flat_shape = [math.prod(x.shape)]
    if len(x.shape) > 1 and list(mask.shape) != flat_shape and framework.dtype_name(mask.dtype) == "bool":
        required = f"{list(x.shape)} or {flat_shape}"
        raise ValueError(f"mask has the shape {list(mask.shape)}: as booleans it must be {required}")
    return mask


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
    order: str | None = None,
    sorted: bool = True,
    mask: Any = None,
    index_dtype: Any = None,
) -> Packed:
    """`topk` of the rows `x[offsets[i]:offsets[i + 1]]`, with the items of all rows one after another.

    The result's own offsets, which are int64, say where each row's items begin. With torch the values have a gradient.
    Arguments that are not listed here are as for `topk`.

    >>> import numpy as np
    >>> topk_packed(np.array([3, 1, 4, 1, 5, 9]), offsets=[0, 4, 4, 6], ks=[2, 7, 1], global_indices=True)
    Packed(values=array([4, 3, 9]), indices=array([2, 0, 5]), offsets=array([0, 2, 2, 3]))

    Args:
        k: The most items of a row. It may be left out if there are `ks`.
        global_indices: Whether indices count from the start of `x`, and not of their row.
        index_dtype: The dtype of the indices. Any other than int64 costs a conversion.
        size: The length of values and indices; behind the last row they are padded with 0 and -1. Without it the call
            waits for the GPU, to learn the number of items. If it is too small, the CPU raises ValueError, and a GPU
            cuts the items and the offsets off at `size`.
    """
    if k is None and ks is None:
        raise TypeError("neither k nor ks is given: pass the number of items, or one for each row")
    arguments: dict[str, Any] = {
        "k": 2**31 - 1 if k is None else k,
        "offsets": offsets,
        "ks": ks,
        "mask": mask,
        "size": size,
        "max_length": max_length,
        "largest": largest,
        "by_magnitude": by_magnitude,
        "nans": nans,
        "tie_break": tie_break,
        "order": _order(order, sorted),
        "global_indices": global_indices,
    }
    dtype = "int64" if index_dtype is None else _index_dtype(index_dtype, x, global_indices)
    framework = direct("x", x)
    if framework is None:
        from . import _sparse_operators

        found = Packed(*_sparse_operators.topk_packed(x, **arguments))
        remember(found.values, largest, by_magnitude, is_packed=True)
    else:
        found = run_topk_packed(framework, x, arguments)
    if dtype == "int64":
        return found
    return Packed(found.values, framework_of("x", x).converted(found.indices, dtype), found.offsets)


def _order(order: str | None, is_sorted: bool) -> str:
    if not is_bool(is_sorted):
        raise TypeError(f"sorted is of {type(is_sorted)}: it must be a bool")
    if order is None:
        return "stable_sorted" if is_sorted else "unsorted"
    if not is_sorted and order != "unsorted":
        raise ValueError(f"order is '{order}', but sorted is False")
    return order


def _index_dtype(given: Any, x: Any, are_global: bool) -> str:
    framework = framework_of("x", x)
    try:
        name = framework.dtype_name(given)
    except TypeError:
        required = "a dtype of the framework of the arrays"
        raise TypeError(f"index_dtype is of {type(given)}: it must be {required}") from None
    if name not in _INDEX_DTYPES:
        raise ValueError(f"index_dtype is '{name}': it must be one of {', '.join(_INDEX_DTYPES)}")
    if are_global and x.shape and x.shape[0] - 1 > _INDEX_DTYPES[name]:
        raise ValueError(f"index_dtype is {name}: it cannot hold the global indices of {x.shape[0]} elements")
    return name


def run_topk_packed(framework: Framework, x: Any, arguments: dict[str, Any]) -> Packed:
    """The call of the native module, which torch's operator makes, too."""
    if arguments["size"] is None and framework.is_capturing(x):
        raise RuntimeError("packed results need a size in a CUDA graph, which cannot wait for the number of items")
    values, indices, offsets = _native.topk_packed(framework, x, arguments)
    if arguments["size"] is None:
        item_count = offsets[-1:].tolist()[0]
        if item_count < values.shape[0]:
            # Copies, since a slice would keep the spare places alive.
            values = framework.converted(values[:item_count], framework.dtype_name(values.dtype))
            indices = framework.converted(indices[:item_count], "int64")
    remember(values, arguments["largest"], arguments["by_magnitude"], is_packed=True)
    return Packed(values, indices, offsets)
