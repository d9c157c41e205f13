"""The way "sharded": each rank makes the call for its own rows of a `DTensor`.

That call takes the way that a plain tensor would, and torch's conversions carry the gradients. A sharding rule for the
operators would not do: the derivatives mix their results with plain tensors, such as those of `arange`.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any

import torch
from torch import Tensor
from torch.distributed.tensor import DTensor, Replicate, Shard

from ._eager.operands import array, from_front, integer
from ._eager.repeating import repeating
from ._eager.selection import RESULTS, SELECT_ARRAYS

# These results have a dimension for the items of a row. The others have one element for each row.
_OF_ITEMS = ("values", "indices", "raw_indices")
# With the second option, the first is a table that all rows share.
_ROW_MAPS = {"mask": "mask_rows", "page_table": "page_rows"}


def _divided_dim(placement: Any) -> int | None:
    return None if placement.is_replicate() or placement.is_partial() else int(placement.dim)


def _gathering(placements: Sequence[Any], dims: Sequence[int]) -> list[Any]:
    """The placements in which these dimensions are whole, and no sum is pending."""
    return [Replicate() if _divided_dim(each) in (None, *dims) else each for each in placements]


def _without_dim(placements: Sequence[Any], dim: int) -> list[Any]:
    """The placements of an array that lacks this dimension, which is whole."""
    moved = []
    for each in placements:
        divided = _divided_dim(each)
        if divided is None or divided < dim:
            moved.append(each)
        elif hasattr(each, "split_factor"):
            moved.append(type(each)(divided - 1, split_factor=each.split_factor))
        else:
            moved.append(Shard(divided - 1))
    return moved


def _part_count(x: Any, dim: int) -> int:
    """Into how many pieces a dimension is cut. A flattened one may give each rank several."""
    return math.prod(
        [
            x.device_mesh.size(axis) * getattr(each, "split_factor", 1)
            for axis, each in enumerate(x.placements)
            if _divided_dim(each) == dim
        ]
    )


def _whole(value: Any) -> Any:
    return value.full_tensor() if isinstance(value, DTensor) else value


class _Rows:
    """How the rows of `x` along `dim` are divided among the ranks. With `next_n`, no group of so many is divided."""

    def __init__(self, x: Any, dim: int, next_n: int = 1) -> None:
        self.x = x
        self.dim = dim
        other_dims = [each for each in range(x.dim()) if each != dim]
        self.shape = [x.shape[each] for each in other_dims]
        whole_dims = [dim]
        if next_n > 1 and other_dims and self.shape[-1] % (next_n * _part_count(x, other_dims[-1])):
            whole_dims.append(other_dims[-1])
        # For arrays with the dimensions of `x`, and for those that begin with the dimensions of the rows.
        self.of_items = _gathering(x.placements, whole_dims)
        self.of_rows = _without_dim(self.of_items, dim)
        self.are_divided = any(not each.is_replicate() for each in self.of_items)
        self.keys = self._part(x, self.of_items)

    def _part(self, whole: Any, placements: list[Any]) -> Tensor:
        """This rank's part of an array. A plain tensor counts as replicated."""
        mesh = self.x.device_mesh
        if not isinstance(whole, DTensor):
            whole = DTensor.from_local(whole, mesh, [Replicate() for _ in placements], run_check=False)
        if list(whole.placements) != placements or whole.device_mesh != mesh:
            whole = whole.redistribute(mesh, placements)
        return whole.to_local()

    # These two check the whole shape. A wrong one could fit on some ranks, which would then wait for the others.
    def own(self, name: str, given: Tensor, next_n: int = 1) -> Tensor:
        """This rank's part of an array with an entry for each row, or for each `next_n` of them."""
        shape = [*self.shape[:-1], self.shape[-1] // next_n]
        if list(given.shape[: len(shape)]) != shape:
            raise ValueError(f"{name} has the shape {list(given.shape)}: it must begin with {shape}")
        return self._part(given, self.of_rows)

    def own_booleans(self, mask: Tensor) -> Tensor:
        """This rank's part of a mask that lines up with `x`, or is broadcast to it."""
        shape = list(self.x.shape)
        if mask.dim() != len(shape) or any(size not in (1, shape[dim]) for dim, size in enumerate(mask.shape)):
            raise ValueError(f"mask has the shape {list(mask.shape)}: as booleans it must be {shape}, or one row")
        return self._part(mask, _gathering(self.of_items, [dim for dim, size in enumerate(mask.shape) if size == 1]))

    def joined(self, part: Tensor, *, has_items: bool = True) -> Any:
        """A result of all ranks."""
        mesh = self.x.device_mesh
        placements = self.of_items if has_items else self.of_rows
        if all(self.x.shape[dim] % _part_count(self.x, dim) == 0 for dim in range(self.x.dim()) if dim != self.dim):
            return DTensor.from_local(part, mesh, placements, run_check=False)
        # torch would take all parts to be as large as this one.
        shape = [*self.shape[: self.dim], part.shape[self.dim], *self.shape[self.dim :]] if has_items else self.shape
        stride = tuple(math.prod(shape[dim + 1 :]) for dim in range(len(shape)))
        return DTensor.from_local(part, mesh, placements, run_check=False, shape=torch.Size(shape), stride=stride)


def _own_option(rows: _Rows, name: str, options: dict[str, Any], next_n: int) -> Any:
    value = options[name]
    is_for_rows = name in SELECT_ARRAYS and isinstance(value, (Tensor, list, tuple))
    is_table = name in _ROW_MAPS and options.get(_ROW_MAPS[name]) is not None
    if not rows.are_divided or not is_for_rows or is_table:
        return _whole(value)
    given = array(name, value, rows.keys)
    is_shared = (name == "mask" and given.dim() == 1) or (name == "index_offsets" and given.dim() == 0)
    if is_shared:
        return _whole(given)
    if name == "mask" and given.dtype == torch.bool:
        return rows.own_booleans(given)
    return rows.own(name, given, next_n if name in ("lengths", "ends") else 1)


def _refuse_given_results(outputs: dict[str, Any]) -> None:
    for name, given in outputs.items():
        if isinstance(given, (Tensor, tuple, list)):
            raise TypeError(f"{name} is given, but a call with a DTensor writes to no array: use the result")


def _alike_on_all_devices(options: dict[str, Any]) -> dict[str, Any]:
    """Options with which every device selects the same elements. Wrong ones stay, for the local call to refuse."""
    options = dict(options)
    if str(options.get("determinism")) in ("run_to_run", "not_guaranteed"):
        options["determinism"] = "gpu_to_gpu"
    # Without a rule for ties, only GPUs of one architecture agree.
    if str(options.get("tie_break")) == "unspecified":
        options["tie_break"] = "prefer_smaller_index"
    return options


def select(
    function: Callable[..., Any],
    x: Any,
    k: int,
    dim: int,
    largest: bool,
    sorted: bool,
    outputs: dict[str, Any],
    options: Any,
) -> list[Any]:
    """`function` is `topk` or `select`, and `outputs` are its keywords for the results."""
    _refuse_given_results(outputs)
    dim = from_front(x, integer("dim", dim))
    # The local call refuses one below 1.
    next_n = 1 if options.get("next_n") is None else max(integer("next_n", options["next_n"]), 1)
    rows = _Rows(x, dim, next_n)
    options = {name: _own_option(rows, name, options, next_n) for name in options}
    # Ranks with the same rows must get the same results.
    if any(each.is_replicate() and x.device_mesh.size(axis) > 1 for axis, each in enumerate(rows.of_items)):
        sorted, options = repeating(rows.keys, k, sorted, _alike_on_all_devices(options))
    results = function(rows.keys, k, dim, largest, sorted, **outputs, **options)
    return [
        None if part is None else rows.joined(part, has_items=RESULTS[place] in _OF_ITEMS)
        for place, part in enumerate(results)
    ]


def _own_count(rows: _Rows, count: Tensor) -> Tensor:
    """How many of the first `count` tokens this rank has. They are its first ones, too."""
    places = torch.arange(math.prod(rows.shape), device=rows.keys.device).view(rows.shape)
    return (rows.own("the tokens", places) < count.long()).sum().to(count.dtype)


def route(function: Callable[[Tensor, dict[str, Any]], Any], logits: Any, arguments: dict[str, Any]) -> list[Any]:
    """`function` routes plain logits."""
    _refuse_given_results({"out": arguments["out"]})
    rows = _Rows(logits, from_front(logits, -1))
    own = {name: _whole(value) for name, value in arguments.items() if name != "padding"}
    padding = arguments["padding"]
    if rows.are_divided and padding is not None:
        own["padding"] = rows.own("padding", array("padding", padding, rows.keys, "bool"))
    else:
        own["padding"] = _whole(padding)
    count = own["unpadded_tokens"]
    # The local call refuses any other form.
    if rows.are_divided and isinstance(count, Tensor) and count.dim() == 0:
        own["unpadded_tokens"] = _own_count(rows, count)
    return [rows.joined(part) for part in function(rows.keys, own)]
