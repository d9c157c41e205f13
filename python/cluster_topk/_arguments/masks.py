"""Between booleans and the words of a mask, by the native module or by the functions of a framework."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from .. import _native
from .._torch.probes import holds
from .scalars import expect_readable, is_integer, wrong_class, wrong_dtype
from .shapes import broadcasts

if TYPE_CHECKING:
    from .._frameworks import Framework

_WORDS = ("int32", "uint32")


class Overlapping(NamedTuple):
    """A mask whose rows have `width` words each, and begin at their `first_words` in one array of `words`."""

    words: Any
    first_words: Any
    width: int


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
    framework: Framework,
    like: Any,
    mask: Any,
    shape: Sequence[int],
    dim: int,
    has_row_map: bool,
    options: dict[str, Any] | None,
) -> Any:
    """The words of a mask, or an `Overlapping`, beside an array `like` of this shape with rows along `dim`."""
    if isinstance(mask, (list, tuple)):
        mask = framework.listed(like, "mask", mask, "bool")
    if not issubclass(type(mask), framework.array):
        raise wrong_class("mask", mask, f"of {framework.array}")
    options = {name: value for name, value in (options or {}).items() if value is not None}
    shape = list(shape) or [1]
    dtype = framework.dtype_name(mask.dtype)
    if dtype in _WORDS:
        _expect_words(list(mask.shape), shape, dim, options.get("max_length"))
        return mask
    if dtype != "bool":
        raise wrong_dtype("mask", mask, "bool. Words of 32 keys may also be int32 or uint32")
    mask = framework.readable("mask", mask)
    has_begins = any(name in options for name in ("starts", "offsets", "begins"))
    if has_begins and has_row_map:
        raise TypeError("with starts or ragged rows, booleans belong to the keys of x: leave mask_rows out")
    packed = _whole_rows(framework, mask, shape, dim, has_row_map)
    if not has_begins:
        return packed
    length = shape[dim]
    with framework.working(mask):
        begins, longest = _begins_and_bound(framework, mask, length, options)
        begins = begins.clip(0, length)
        longest = max(min(longest, length), 1)
        if len(packed.shape) == 1 and math.prod(begins.shape) * longest > 32 * (length + longest):
            return _overlapping(framework, packed, begins, longest)
        return _from_begins(framework, packed, begins[..., None], longest)


def _expect_words(given: list[int], shape: list[int], dim: int, max_length: Any) -> None:
    """Refuses words of the `given` shape, unless a row needs exactly so many. The keys have this `shape`.

    Ids, or the words of other rows, would select other keys without any error.
    """
    length = shape[dim]
    longest = length if max_length is None else min(int(max_length), length)
    if given and given[-1] in ((length + 31) // 32, (longest + 31) // 32):
        return
    error = TypeError if given == shape or given[-1:] == [length] else ValueError
    raise error(
        f"mask has the shape {given}, and its integers are words of 32 keys: rows of {longest} keys must have "
        f"{(longest + 31) // 32} each. A flag for each key must be a bool, and ids must be their token_mask"
    )


def expect_words_of_rows(framework: Framework, x: Any, dim: Any, options: Mapping[str, Any]) -> None:
    """Refuses words that `pack_mask` could have made of booleans for `x`, if these would select other keys.

    Only the public functions do so. The operators take such words, since exported programs may have them.
    """
    mask: Any = options.get("mask")
    if not issubclass(type(mask), framework.array) or options.get("mask_rows") is not None:
        return
    if framework.dtype_name(mask.dtype) not in _WORDS:
        return
    is_ragged = options.get("offsets") is not None or options.get("begins") is not None
    if options.get("starts") is not None:
        cause, remedy = "they count from the start of each row", "mask_rows"
    elif is_ragged and len(mask.shape) == 1:
        cause, remedy = "they count from where each row begins", "a row of words for each row, or mask_rows"
    elif _could_lie_along_the_last(mask.shape, x.shape, dim):
        cause, remedy = "they lie along dim, which is not the last dimension", "mask_rows"
    else:
        return
    raise ValueError(f"mask holds words, and {cause}: pass booleans of the shape of x, or for such words {remedy}")


def _could_lie_along_the_last(given: Sequence[int], shape: Sequence[int], dim: Any) -> bool:
    """Whether the words for rows along `dim` have the shape of those for rows along the last dimension."""
    if dim == -1 or not is_integer(dim) or len(given) != len(shape) or not -len(shape) <= dim < len(shape) - 1:
        return False
    return holds(shape[-1] > 1) and all(holds(size == shape[-1]) for size in shape[dim:])


def expect_one_reading(shape: Sequence[int], dim: int) -> None:
    """Refuses booleans of one dimension along `dim`, if torch would line them up with the last of this `shape`."""
    length = shape[dim]
    if dim != len(shape) - 1 and length == shape[-1] > 1:
        along_dim = [length, *[1] * (len(shape) - 1 - dim)]
        raise ValueError(
            f"mask has the shape [{length}], which fits both dim and the last dimension of {list(shape)}: "
            f"it must be {along_dim} to lie along dim, or [1, {length}] to lie along the last"
        )


def _whole_rows(framework: Framework, mask: Any, shape: list[int], dim: int, has_row_map: bool) -> Any:
    """The words for the rows of an array of this shape, each from its first element on."""
    given = list(mask.shape)
    length = shape[dim]
    # One row that all rows share, or with a row map a table of rows.
    shared_dimensions = 2 if has_row_map else 1
    if len(given) == shared_dimensions and given[-1] == length:
        if not has_row_map:
            expect_one_reading(shape, dim)
        return words(framework, mask)
    if has_row_map:
        raise ValueError(f"mask has the shape {given}: as booleans it must be [masks, {length}]")
    # One dimension is always a row.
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


def _integers(framework: Framework, like: Any, name: str, given: Any) -> Any:
    """An option as int64."""
    if isinstance(given, (list, tuple)):
        return framework.listed(like, name, given, "int64")
    wide = framework.converted(given, "int64")
    if framework.dtype_name(given.dtype) != "uint64":
        return wide
    # A number that has wrapped around stays beyond all keys.
    with framework.working(wide):
        return framework.module.where(wide < 0, 2**62, wide)


def _ragged_rows(framework: Framework, like: Any, options: dict[str, Any]) -> tuple[Any, Any]:
    """Where they begin and end."""
    if "offsets" in options:
        offsets = _integers(framework, like, "offsets", options["offsets"])
        return offsets[:-1], offsets[1:]
    return _integers(framework, like, "begins", options["begins"]), _integers(framework, like, "ends", options["ends"])


def _begins_and_bound(framework: Framework, like: Any, length: int, options: dict[str, Any]) -> tuple[Any, int]:
    """Where each row begins, and a bound of their lengths."""
    if "starts" in options:
        return _integers(framework, like, "starts", options["starts"]), length
    begins, ends = _ragged_rows(framework, like, options)
    if "max_length" in options or not begins.shape[0]:
        return begins, int(options.get("max_length", 0))
    # A capture cannot wait for the lengths.
    return begins, length if framework.is_capturing(like) else (ends - begins).max().tolist()


def _overlapping(framework: Framework, packed: Any, begins: Any, length: int) -> Overlapping:
    """As `_from_begins`, for rows that would have far more words than `packed`, if each had those of the longest.

    A row begins at one of the 32 bits of a word. So all rows lie in 32 copies of `packed`, each shifted by one more.
    """
    width = (length + 31) // 32
    words_of_a_copy = packed.shape[0] + width
    copies = _from_begins(framework, packed, framework.counting(packed, 32)[:, None], 32 * words_of_a_copy)
    return Overlapping(copies.reshape((-1,)), (begins & 31) * words_of_a_copy + (begins >> 5), width)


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


def flattened(framework: Framework, x: Any, mask: Any) -> Any:
    """The mask for all of `x` as one row. Words count along that row already."""
    if isinstance(mask, (list, tuple)):
        mask = framework.listed(x, "mask", mask, "bool")
    if not issubclass(type(mask), framework.array):
        return mask
    expect_readable("mask", mask)
    mask = framework.plain(mask)
    are_booleans = framework.dtype_name(mask.dtype) == "bool"
    if are_booleans and mask.shape != x.shape and broadcasts(mask.shape, x.shape):
        mask = framework.module.broadcast_to(mask, x.shape)
    if mask.shape == x.shape:
        with framework.working(mask):
            return mask.reshape((-1,))
    flat_shape = [math.prod(x.shape)]
    if are_booleans and len(x.shape) > 1 and list(mask.shape) != flat_shape:
        required = f"{list(x.shape)} or {flat_shape}, or broadcast to the first"
        raise ValueError(f"mask has the shape {list(mask.shape)}: as booleans it must be {required}")
    return mask
