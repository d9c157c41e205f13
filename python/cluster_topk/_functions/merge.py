"""`merge`: combines the results of several selections."""

from collections.abc import Sequence
from typing import Any, overload

from .._arguments.scalars import any_integer, expect_one_k, expect_within_limit, is_integer, unwrap_integer
from .._frameworks import get_framework
from .._helpers.signatures import NO_DEFAULT, _shown_with_defaults
from .._jobs import Merged
from .._options import REQUIRED, Nans
from .._sparse import Packed
from .._torch.probes import guard_or_false
from .dispatch import MERGE, run
from .parts import is_list_of_arrays, stack_arguments


@overload
def merge(
    values: Any,
    ids: Any,
    k: int,
    *,
    largest: bool,
    dim: int = -1,
    id_offsets: Any = None,
    nans: Nans = "largest",
    by_magnitude: bool = False,
) -> Merged: ...
@overload
def merge(
    values: Sequence[tuple[Any, ...]],
    k: int,
    /,
    *,
    largest: bool,
    dim: int = -1,
    id_offsets: Any = None,
    nans: Nans = "largest",
    by_magnitude: bool = False,
) -> Merged: ...
@overload
def merge(
    values: Sequence[tuple[Any, ...]],
    *,
    k: int,
    largest: bool,
    dim: int = -1,
    id_offsets: Any = None,
    nans: Nans = "largest",
    by_magnitude: bool = False,
) -> Merged: ...
@_shown_with_defaults(ids=NO_DEFAULT, k=NO_DEFAULT)
def merge(
    values: Any,
    ids: Any = REQUIRED,
    k: int = REQUIRED,
    *,
    largest: bool,
    dim: int = -1,
    id_offsets: Any = None,
    nans: Nans = "largest",
    by_magnitude: bool = False,
) -> Merged:
    """Combines the top-k results of several parts, such as shards, into the top `k` of each row.

    Call it as `merge(values, ids, k, largest=...)`, or as `merge(results, k, largest=..., id_offsets=...)` with a list
    of results from `topk`. Pass the same `largest`, `dim`, `nans` and `by_magnitude` that the parts were selected with.
    When values tie, those of the earlier part win, and within a part the earlier entry wins. Ids never break ties.
    `docs/python/selection.md` says when the result equals a single `topk` over all keys.

    >>> import numpy as np
    >>> from cluster_topk import topk
    >>> merge([topk(np.array([5, 3, 9]), 2), topk(np.array([7]), 1)], 2, largest=True, id_offsets=[0, 3])
    Merged(values=array([9, 7]), indices=array([2, 3]))

    Args:
        values: An array of shape `(parts, *rows, length)`, or a list of parts, whose lengths may differ. It can also be
            a list of `topk` results, in which case you omit `ids`.
        ids: int64, int32 or uint32 ids, in the same form as `values`. The id -1, or 2**32 - 1 in uint32, marks an empty
            slot, whose value is ignored. If a part has more ids than values, the extra ids must mark empty slots. On a
            GPU, the call synchronizes to check this.
        k: The number of results for each row.
        largest: Whether to select the largest values or the smallest. It has no default.
        dim: The dimension of each part to merge along. The shapes above assume the last dimension.
        id_offsets: Integers of shape `(parts,)` that are added to the ids of each part, or 0 if the ids are already
            global. It is required for a list of several `topk` results.
        nans: How NaNs rank, as for `topk`.
        by_magnitude: Whether to compare absolute values, as for `topk`.

    Returns:
        The values, and their ids as int64. A row with fewer than `k` entries is padded with the id -1 and the worst
        value of the dtype, or with the value 0 when you select the largest magnitudes.
    """
    # `REQUIRED` is None, so an omitted `ids` or `k` is None here.
    if isinstance(values, (list, tuple)):
        _expect_parts(values)
        are_results = all(isinstance(part, tuple) and len(part) >= 2 for part in values)
        if are_results:
            if ids is not None and k is not None:
                raise TypeError("values is a list of results, which have their ids: leave ids out")
            if k is None:
                # In `merge(results, k)` the second argument is `k`.
                k = ids
            if id_offsets is None and len(values) > 1:
                raise TypeError(
                    "id_offsets is missing, and the indices of each result count from 0: pass the first id of each "
                    "part, or 0 if the ids are global"
                )
            ids = [result[1] for result in values]
            values = [result[0] for result in values]
    if ids is None or k is None:
        # An integer in the position of `ids` was meant as `k`, so it is `ids` that is missing.
        missing = "ids" if k is not None or isinstance(ids, int) else "k"
        raise TypeError(f"{missing} is missing: write merge(values, ids, k, …), or merge(results, k, …) for results")
    expect_one_k(k)
    expect_within_limit("k", k)
    if not isinstance(id_offsets, (list, tuple)) and getattr(id_offsets, "shape", None) == ():
        id_offsets = unwrap_integer(id_offsets)
    if is_integer(id_offsets):
        if guard_or_false(id_offsets != 0):
            raise ValueError(f"id_offsets is {id_offsets}: it must have a number for each part, or be 0 for global ids")
        id_offsets = None
    arguments = {"k": k, "id_offsets": id_offsets, "largest": largest, "nans": nans, "by_magnitude": by_magnitude}
    if type(dim) is int and dim == -1:
        return _merge_along_last_dim(values, ids, arguments)
    return _merge_along_dim(dim, values, ids, arguments)


def _merge_along_last_dim(values: Any, ids: Any, arguments: dict[str, Any]) -> Merged:
    values, arguments["ids"], arguments["id_offsets"] = stack_arguments(values, ids, arguments["id_offsets"])
    return Merged(*run(MERGE, values, arguments))


def _merge_along_dim(dim: Any, values: Any, ids: Any, arguments: dict[str, Any]) -> Merged:
    """Moves the dimension `dim` of each part to the end, merges the parts, and moves the dimension back."""
    is_list = isinstance(values, (list, tuple))
    first = values[0] if is_list else values
    framework = get_framework("values[0]" if is_list else "values", first)
    dim, part_ndim = any_integer("dim", dim), max(len(first.shape) - (0 if is_list else 1), 1)
    if not -part_ndim <= dim < part_ndim:
        raise IndexError(f"dim is {dim}: it must be from {-part_ndim} to {part_ndim - 1}")
    # A negative `dim` means the same dimension in a single part and in a stack of parts.
    dim = dim % part_ndim - part_ndim
    if dim == -1:
        return _merge_along_last_dim(values, ids, arguments)

    def dim_last(name: str, x: Any) -> Any:
        # An invalid argument passes through unchanged, so that the later checks report it.
        has_dim = issubclass(type(x), framework.array) and len(x.shape) >= -dim
        return framework.moved_last(framework.readable(name, x), dim) if has_dim else x

    if isinstance(ids, (list, tuple)) and not is_list_of_arrays(ids):
        ids = framework.listed(first, "ids", ids, "int64")
    values = [dim_last("a part of values", part) for part in values] if is_list else dim_last("values", values)
    ids = [dim_last("a part of ids", part) for part in ids] if is_list_of_arrays(ids) else dim_last("ids", ids)
    views = [framework.move_dim(result, -1, dim) for result in _merge_along_last_dim(values, ids, arguments)]
    # Converting a view to its own dtype makes a contiguous copy.
    return Merged(*[framework.converted(view, framework.dtype_name(view.dtype)) for view in views])


def _expect_parts(values: Sequence[Any]) -> None:
    """Rejects an empty list, a `Packed` tuple in place of the list, and a `Packed` part with more than one row."""
    if not values:
        raise ValueError("values is an empty list: it must have at least one part")
    has_packed_rows = any(isinstance(part, Packed) and part.offsets.shape[0] > 2 for part in values)
    if has_packed_rows or isinstance(values, Packed):
        raise TypeError("values has packed results, whose rows merge cannot tell apart: use topk with offsets")
