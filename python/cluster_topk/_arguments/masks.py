"""Between booleans and the words of a mask, by the native module or by the functions of a framework."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from .. import _native
from .._torch.probes import guard_or_false
from .lists import are_words, nested_shape
from .scalars import expect_readable, is_integer, unwrap_integer, wrong_dtype, wrong_type
from .shifted import from_begins

if TYPE_CHECKING:
    from .._frameworks import Framework

_WORDS = ("int32", "uint32")


def broadcasts(given: Sequence[int], shape: Sequence[int]) -> bool:
    """As in torch and NumPy, the last dimensions line up."""
    extra = len(shape) - len(given)
    return extra >= 0 and all(one in (1, shape[extra + place]) for place, one in enumerate(given))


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
    with framework.device_context(allowed):
        # A trace cannot tell either of a length that depends on data.
        if not guard_or_false(length % 32 == 0):
            framework.assume(32 * count - length >= 0)
            allowed = framework.padded(allowed, 32 * count, False)
        return framework.pack_bits(allowed.reshape((*rows, count, 32)))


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
        raise wrong_type("mask", mask, f"of {framework.array}")
    options = {name: value for name, value in (options or {}).items() if value is not None}
    shape = list(shape) or [1]
    dtype = framework.dtype_name(mask.dtype)
    if dtype in _WORDS:
        expect_words(list(mask.shape), shape, dim, options.get("max_length"))
        return mask
    if dtype != "bool":
        raise wrong_dtype("mask", mask, "bool. Words of 32 keys may also be int32 or uint32")
    mask = framework.readable("mask", mask)
    has_begins = any(name in options for name in ("starts", "offsets", "begins"))
    if has_begins and has_row_map:
        raise TypeError("with starts or ragged rows, booleans belong to the keys of x: leave mask_rows out")
    packed = _whole_rows(framework, mask, shape, dim, has_row_map)
    if has_begins:
        return from_begins(framework, packed, shape[dim], options)
    if has_row_map or len(packed.shape) == 1:
        return packed
    return framework.module.broadcast_to(packed, (*shape[:dim], *shape[dim + 1 :], packed.shape[-1]))


def mask_bytes(framework: Framework, mask: Any, shape: Sequence[int], dim: int) -> Any:
    """Returns a view of `mask` as bytes if it is a boolean array on a GPU, and None otherwise."""
    if not issubclass(type(mask), framework.array) or framework.dtype_name(mask.dtype) != "bool":
        return None
    mask = framework.readable("mask", mask)
    expect_booleans(list(mask.shape), list(shape), dim)
    return mask.view(framework.module.uint8) if framework.is_plain_on_gpu(mask) else None


def expect_words(given: list[int], shape: list[int], dim: int, max_length: Any) -> None:
    """Refuses words of the `given` shape, unless a row needs exactly so many. The keys have this `shape`.

    Ids, or the words of other rows, would select other keys without any error.
    """
    length = shape[dim]
    longest = length if max_length is None else min(int(max_length), length)
    if given and given[-1] in ((length + 31) // 32, (longest + 31) // 32):
        return
    needed, are_flags = (longest + 31) // 32, given == shape or given[-1:] == [length]
    text = f"mask has the shape {given}, and its integers are words of 32 keys: "
    text += f"rows of {longest} keys must have {needed} each"
    if given and given[-1] > needed and not are_flags:
        raise ValueError(f"{text}. Of wider words pass the slice mask[..., :{needed}]")
    raise (TypeError if are_flags else ValueError)(
        f"{text}. A flag for each key must be a bool, and ids their token_mask"
    )


def has_words(framework: Framework, mask: Any) -> bool:
    is_array = issubclass(type(mask), framework.array)
    return framework.dtype_name(mask.dtype) in _WORDS if is_array else are_words(mask)


def expect_unambiguous_words(framework: Framework, x: Any, dim: Any, options: Mapping[str, Any]) -> None:
    """Refuses words that `pack_mask` could have made of booleans for `x`, if these would select other keys.

    Only the public functions do so. The operators take such words, since exported programs may have them.
    """
    mask: Any = options.get("mask")
    if not has_words(framework, mask):
        return
    dim = unwrap_integer(dim)
    if is_integer(dim) and dim != -1 and -len(x.shape) <= dim < len(x.shape) - 1:
        raise ValueError(
            "mask holds words, and dim is not the last dimension: pass booleans of the shape of x, or for such words "
            "an x whose dim is moved to the end"
        )
    if options.get("mask_rows") is not None:
        return
    is_ragged = options.get("offsets") is not None or options.get("begins") is not None
    if options.get("starts") is not None:
        cause, remedy = "they count from the start of each row", "mask_rows"
    elif is_ragged and len(nested_shape(mask)) == 1:
        cause, remedy = "they count from where each row begins", "a row of words for each row, or mask_rows"
    else:
        return
    raise ValueError(f"mask holds words, and {cause}: pass booleans of the shape of x, or for such words {remedy}")


def expect_one_reading(shape: Sequence[int], dim: int) -> None:
    """Refuses booleans of one dimension along `dim`, if torch would line them up with the last of this `shape`."""
    length = shape[dim]
    if dim != len(shape) - 1 and length == shape[-1] > 1:
        along_dim = [length, *[1] * (len(shape) - 1 - dim)]
        raise ValueError(
            f"mask has the shape [{length}], which fits both dim and the last dimension of {list(shape)}: "
            f"it must be {along_dim} to lie along dim, or [1, {length}] to lie along the last"
        )


def expect_booleans(given: list[int], shape: list[int], dim: int) -> None:
    """Refuses booleans of the `given` shape, unless they are one row along `dim`, or broadcast to the keys' `shape`."""
    if given == [shape[dim]]:
        expect_one_reading(shape, dim)
    # One dimension is always a row.
    elif len(given) == 1 and given != [1]:
        required = f"{shape} or [{shape[dim]}]" if len(shape) > 1 else f"{shape}"
        raise ValueError(f"mask has the shape {given}: as booleans it must be {required}")
    elif not broadcasts(given, shape):
        raise ValueError(f"mask has the shape {given}: as booleans it must be {shape}, or broadcast to that")


def _whole_rows(framework: Framework, mask: Any, shape: list[int], dim: int, has_row_map: bool) -> Any:
    """The words for the rows of an array of this shape, each from its first element on.

    Rows that are the same are packed once, so the result may have to be broadcast.
    """
    given = list(mask.shape)
    length = shape[dim]
    if not has_row_map:
        expect_booleans(given, shape, dim)
    # One row that all rows share, or with a row map a table of rows.
    shared_dimensions = 2 if has_row_map else 1
    if len(given) == shared_dimensions and given[-1] == length:
        return words(framework, mask)
    if has_row_map:
        raise ValueError(f"mask has the shape {given}: as booleans it must be [masks, {length}]")
    distinct = [1] * (len(shape) - len(given)) + given
    distinct[dim] = length
    if distinct != given:
        mask = framework.module.broadcast_to(mask, tuple(distinct))
    return words(framework, framework.moved_last(mask, dim))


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
        with framework.device_context(mask):
            return mask.reshape((-1,))
    flat_shape = [math.prod(x.shape)]
    if are_booleans and len(x.shape) > 1 and list(mask.shape) != flat_shape:
        required = f"{list(x.shape)} or {flat_shape}, or broadcast to the first"
        raise ValueError(f"mask has the shape {list(mask.shape)}: as booleans it must be {required}")
    return mask
