"""Between booleans and the words of a mask, by the functions of a framework."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from . import _native
from ._conversions import leaves_of

if TYPE_CHECKING:
    from ._frameworks import Framework


def words(framework: Framework, allowed: Any) -> Any:
    """The mask for booleans along the last dimension."""
    if framework.is_plain_on_cpu(allowed):
        return _native.pack_mask(framework, allowed.view(framework.module.uint8))
    *rows, length = allowed.shape
    count = (length + 31) // 32
    with framework.working(allowed):
        if length % 32:
            padded = framework.allocate(allowed, (*rows, 32 * count), "bool", False)
            padded[..., :length] = allowed
            allowed = padded
        return framework.packed(allowed.reshape((*rows, count, 32)))


def mask_words(
    framework: Framework, mask: Any, shape: Sequence[int], dim: int, has_row_map: bool, options: dict[str, Any] | None
) -> Any:
    """The words for booleans beside an array of this shape, with rows along `dim`. None for any other mask."""
    if not issubclass(type(mask), framework.array) or framework.dtype_name(mask.dtype) != "bool":
        return None
    options = {name: value for name, value in (options or {}).items() if value is not None}
    is_cut = any(name in options for name in ("starts", "offsets", "begins"))
    if is_cut and has_row_map:
        raise TypeError("with starts or ragged rows, booleans belong to the elements of x: leave mask_rows out")
    shape = list(shape) or [1]
    given, length = list(mask.shape), shape[dim]
    fits = len(given) == len(shape) and all(one in (1, other) for one, other in zip(given, shape, strict=True))
    if len(given) == 1 + has_row_map and given[-1] == length:
        packed = words(framework, mask)
    elif has_row_map or not fits or given[dim] != length:
        plain = f"{shape} or [{length}]" if len(shape) > 1 else f"{shape}"
        required = f"[masks, {length}]" if has_row_map else plain
        raise ValueError(f"mask has the shape {given}: as booleans it must be {required}")
    else:
        packed = words(framework, framework.moved_last(mask, dim))
        packed = framework.module.broadcast_to(packed, (*shape[:dim], *shape[dim + 1 :], packed.shape[-1]))
    if not is_cut:
        return packed
    with framework.working(mask):
        begins, longest = _cuts(framework, mask, length, options)
        return _from_begins(framework, packed, begins[..., None].clip(0, length), max(min(longest, length), 1))


def _cuts(framework: Framework, like: Any, length: int, options: dict[str, Any]) -> tuple[Any, int]:
    """Where each row begins, and a bound of their lengths."""

    def numbers(name: str) -> Any:
        if isinstance(options[name], (list, tuple)):
            return framework.listed(like, name, options[name], "int64")
        return framework.converted(options[name], "int64")

    if "starts" in options:
        return numbers("starts"), length
    if "offsets" in options:
        offsets = numbers("offsets")
        begins, ends = offsets[:-1], offsets[1:]
    else:
        begins, ends = numbers("begins"), numbers("ends")
    if "max_length" in options or not begins.shape[0]:
        return begins, int(options.get("max_length", 0))
    # Words for the whole of `x` in each of many rows would not fit any memory.
    if framework.is_capturing(like):
        raise RuntimeError(
            "booleans for ragged rows need max_length in a CUDA graph, which cannot wait for the lengths"
        )
    return begins, (ends - begins).max().tolist()


def _from_begins(framework: Framework, packed: Any, begins: Any, length: int) -> Any:
    """The engines count from the start of a row. Each of its words has bits of two adjacent ones of `packed`."""
    *rows, count = packed.shape
    wide = framework.allocate(packed, (*rows, count + 2), "int64", 0)
    wide[..., :count] = packed
    pairs = wide[..., :-1] & 0xFFFFFFFF | wide[..., 1:] << 32
    places = ((begins >> 5) + framework.counting(packed, (length + 31) // 32)).clip(0, count)
    places = places + framework.counting(packed, math.prod(rows)).reshape((*rows, 1)) * (count + 1)
    return framework.converted(framework.module.take(pairs, places) >> (begins & 31), "int32")


def refuse_flags(framework: Framework, mask: Any, has_shape_of_keys: bool) -> None:
    """Refuses integers that stand for booleans, in a mask that has one for each key of a row.

    Unless it has the shape of the keys, it may be words for longer rows. Only the numbers tell, for which a GPU is
    waited for. A capture cannot wait, but follows a call that could.
    """
    if has_shape_of_keys or (not framework.is_capturing(mask) and set(leaves_of(mask.tolist())) - {0} == {1}):
        raise TypeError(
            "mask has an integer for each key, but integers are words of 32 keys: pass booleans, such as mask != 0"
        )
