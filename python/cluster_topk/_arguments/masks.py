"""Between booleans and the words of a mask, by the native module or by the functions of a framework."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .. import _native
from .lists import leaves_of
from .shapes import broadcasts

if TYPE_CHECKING:
    from .._frameworks import Framework


def words(framework: Framework, allowed: Any) -> Any:
    """The mask for booleans along the last dimension."""
    if framework.is_plain_on_cpu(allowed):
        return _native.pack_mask(framework, allowed.view(framework.module.uint8))
    if framework.is_plain_on_gpu(allowed):
        packed = _native.pack_mask_on_gpu(framework, allowed.view(framework.module.uint8))
        # Where the kernel cannot run, as in a capture without a warm-up, the framework's own functions do.
        if packed is not None:
            return packed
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
    mask = framework.readable("mask", mask)
    options = {name: value for name, value in (options or {}).items() if value is not None}
    has_begins = any(name in options for name in ("starts", "offsets", "begins"))
    if has_begins and has_row_map:
        raise TypeError("with starts or ragged rows, booleans belong to the elements of x: leave mask_rows out")
    shape = list(shape) or [1]
    packed = _whole_rows(framework, mask, shape, dim, has_row_map)
    if not has_begins:
        return packed
    length = shape[dim]
    with framework.working(mask):
        begins, longest = _begins_and_bound(framework, mask, length, options)
        begins = begins[..., None].clip(0, length)
        longest = max(min(longest, length), 1)
        return _from_begins(framework, packed, begins, longest)


def _whole_rows(framework: Framework, mask: Any, shape: list[int], dim: int, has_row_map: bool) -> Any:
    """The words for the rows of an array of this shape, each from its first element on."""
    given = list(mask.shape)
    length = shape[dim]
    # One row that all rows share, or with a row map a table of rows.
    shared_dimensions = 2 if has_row_map else 1
    if len(given) == shared_dimensions and given[-1] == length:
        return words(framework, mask)
    if has_row_map:
        raise ValueError(f"mask has the shape {given}: as booleans it must be [masks, {length}]")
    # One dimension is always a row. To line it up with the last would mean something else for a square array.
    if len(given) == 1 and given != [1]:
        required = f"{shape} or [{length}]" if len(shape) > 1 else f"{shape}"
        raise ValueError(f"mask has the shape {given}: as booleans it must be {required}")
    if not broadcasts(given, shape):
        raise ValueError(f"mask has the shape {given}: as booleans it must be {shape}, or broadcast to that")
    # Rows that are the same are packed once.
    distinct = [1] * (len(shape) - len(given)) + given
    distinct[dim] = length
    if distinct != given:
        mask = framework.module.broadcast_to(mask, tuple(distinct))
    packed = words(framework, framework.moved_last(mask, dim))
    return framework.module.broadcast_to(packed, (*shape[:dim], *shape[dim + 1 :], packed.shape[-1]))


def _begins_and_bound(framework: Framework, like: Any, length: int, options: dict[str, Any]) -> tuple[Any, int]:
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
    """The words of rows of `length` keys that begin at these bits of `packed`, as the engines count them.

    Such a word has bits of two adjacent words of `packed`. So these are joined to pairs of 64 bits, and shifted.
    """
    *rows, count = packed.shape
    # Two words of zeros serve the rows that reach beyond the end.
    wide = framework.allocate(packed, (*rows, count + 2), "int64", 0)
    wide[..., :count] = packed
    pairs = (wide[..., :-1] & 0xFFFFFFFF) | (wide[..., 1:] << 32)

    first_words = begins >> 5
    shifts = begins & 31
    places_in_row = (first_words + framework.counting(packed, (length + 31) // 32)).clip(0, count)
    row_starts = framework.counting(packed, math.prod(rows)).reshape((*rows, 1)) * (count + 1)
    return framework.converted(framework.module.take(pairs, places_in_row + row_starts) >> shifts, "int32")


def _has_only_zeros_and_ones(mask: Any) -> bool:
    """With at least one 1: a mask of zeros means the same as words and as booleans."""
    return set(leaves_of(mask.tolist())) - {0} == {1}


def refuse_flags(framework: Framework, mask: Any, has_shape_of_keys: bool) -> None:
    """Refuses integers that stand for booleans, in a mask that has one for each key of a row.

    Unless it has the shape of the keys, it may be words for longer rows. Only its numbers tell, and to read them waits
    for a GPU. A capture cannot wait, but the warm-up call before it has made this check.
    """
    if has_shape_of_keys or (not framework.is_capturing(mask) and _has_only_zeros_and_ones(framework.plain(mask))):
        raise TypeError(
            "mask has an integer for each key, but integers are words of 32 keys: pass booleans, such as mask != 0"
        )
