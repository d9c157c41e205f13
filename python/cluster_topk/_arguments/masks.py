"""Checks masks, and packs boolean masks into the bitmasks that the engines read: 32-bit *words*, one bit per key."""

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

_WORD_DTYPES = ("int32", "uint32")


def broadcasts(source: Sequence[int], target: Sequence[int]) -> bool:
    """Returns whether the shape `source` broadcasts to the shape `target`, by the rules of torch and NumPy."""
    extra_dims = len(target) - len(source)
    return extra_dims >= 0 and all(size in (1, target[extra_dims + i]) for i, size in enumerate(source))


def words(framework: Framework, allowed: Any) -> Any:
    """Packs the last dimension of the boolean array `allowed` into int32 words."""
    if framework.is_plain_on_cpu(allowed):
        return _native.pack_mask(framework, allowed.view(framework.module.uint8))
    if framework.is_plain_on_gpu(allowed):
        packed = _native.pack_mask_on_gpu(framework, allowed.view(framework.module.uint8))
        # The result is None if the kernel cannot run, as in a CUDA graph capture without a warm-up.
        if packed is not None:
            return packed
    *rows, length = allowed.shape
    word_count = (length + 31) // 32
    with framework.device_context(allowed):
        # If the length depends on data, a trace knows neither whether padding is needed nor that its size is valid.
        if not guard_or_false(length % 32 == 0):
            framework.assume(32 * word_count - length >= 0)
            allowed = framework.padded(allowed, 32 * word_count, False)
        return framework.pack_bits(allowed.reshape((*rows, word_count, 32)))


def mask_words(
    framework: Framework,
    like: Any,
    mask: Any,
    shape: Sequence[int],
    dim: int,
    has_row_map: bool,
    options: dict[str, Any] | None,
) -> Any:
    """Converts `mask` to words for keys of this `shape`, whose rows run along `dim`. The native module calls this.

    Returns an array, or an `Overlapping` for some ragged rows. A list is copied to the device of `like`. `has_row_map`
    says whether the call has `mask_rows`, so that `mask` is a table from which each row picks its mask.
    """
    if isinstance(mask, (list, tuple)):
        mask = framework.listed(like, "mask", mask, "bool")
    if not issubclass(type(mask), framework.array):
        raise wrong_type("mask", mask, f"of {framework.array}")
    options = {name: value for name, value in (options or {}).items() if value is not None}
    shape = list(shape) or [1]
    dtype = framework.dtype_name(mask.dtype)
    if dtype in _WORD_DTYPES:
        expect_words(list(mask.shape), shape, dim, options.get("max_length"))
        return mask
    if dtype != "bool":
        raise wrong_dtype("mask", mask, "bool. Words of 32 keys may also be int32 or uint32")
    mask = framework.readable("mask", mask)
    has_begins = any(name in options for name in ("starts", "offsets", "begins"))
    if has_begins and has_row_map:
        raise TypeError("with starts or ragged rows, booleans belong to the keys of x: leave mask_rows out")
    packed = _pack_whole_rows(framework, mask, shape, dim, has_row_map)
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


def expect_words(mask_shape: list[int], shape: list[int], dim: int, max_length: Any) -> None:
    """Checks that a packed mask has exactly the words that a row needs, with or without `max_length`.

    `shape` is the shape of the keys. Without this check, token ids or a mask for rows of another length would silently
    select the wrong keys.
    """
    length = shape[dim]
    longest = length if max_length is None else min(int(max_length), length)
    if mask_shape and mask_shape[-1] in ((length + 31) // 32, (longest + 31) // 32):
        return
    needed_words, has_one_per_key = (longest + 31) // 32, mask_shape == shape or mask_shape[-1:] == [length]
    message = f"mask has the shape {mask_shape}, and its integers are words of 32 keys: "
    message += f"rows of {longest} keys must have {needed_words} each"
    if mask_shape and mask_shape[-1] > needed_words and not has_one_per_key:
        raise ValueError(f"{message}. Of wider words pass the slice mask[..., :{needed_words}]")
    raise (TypeError if has_one_per_key else ValueError)(
        f"{message}. A flag for each key must be a bool, and ids their token_mask"
    )


def has_words(framework: Framework, mask: Any) -> bool:
    """Returns whether `mask`, which may be an array or a list, is already packed."""
    is_array = issubclass(type(mask), framework.array)
    return framework.dtype_name(mask.dtype) in _WORD_DTYPES if is_array else are_words(mask)


def expect_unambiguous_words(framework: Framework, x: Any, dim: Any, options: Mapping[str, Any]) -> None:
    """Rejects a packed mask if `pack_mask(booleans)` would select other keys than the booleans themselves.

    `pack_mask` packs the last dimension from its first element, but the engines count bits along `dim` from the start
    of each row. The operators skip this check, because exported programs may contain such masks.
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
    """Rejects a 1-D boolean mask along `dim` that torch's broadcasting would apply to the last dimension instead."""
    length = shape[dim]
    if dim != len(shape) - 1 and length == shape[-1] > 1:
        along_dim = [length, *[1] * (len(shape) - 1 - dim)]
        raise ValueError(
            f"mask has the shape [{length}], which fits both dim and the last dimension of {list(shape)}: "
            f"it must be {along_dim} to lie along dim, or [1, {length}] to lie along the last"
        )


def expect_booleans(mask_shape: list[int], shape: list[int], dim: int) -> None:
    """Checks that a boolean mask either is a single row along `dim`, or broadcasts to the `shape` of the keys."""
    if mask_shape == [shape[dim]]:
        expect_one_reading(shape, dim)
    # A one-dimensional mask always runs along `dim`, so it is not broadcast along the last dimension.
    elif len(mask_shape) == 1 and mask_shape != [1]:
        required = f"{shape} or [{shape[dim]}]" if len(shape) > 1 else f"{shape}"
        raise ValueError(f"mask has the shape {mask_shape}: as booleans it must be {required}")
    elif not broadcasts(mask_shape, shape):
        raise ValueError(f"mask has the shape {mask_shape}: as booleans it must be {shape}, or broadcast to that")


def _pack_whole_rows(framework: Framework, mask: Any, shape: list[int], dim: int, has_row_map: bool) -> Any:
    """Packs a boolean mask for keys of this `shape`, starting at the first element of each row along `dim`.

    A mask row that several rows share is packed only once, so the caller may have to broadcast the result.
    """
    mask_shape = list(mask.shape)
    length = shape[dim]
    if not has_row_map:
        expect_booleans(mask_shape, shape, dim)
    # The mask needs no broadcasting if it is one row that all rows share, or the table that `mask_rows` indexes.
    shared_ndim = 2 if has_row_map else 1
    if len(mask_shape) == shared_ndim and mask_shape[-1] == length:
        return words(framework, mask)
    if has_row_map:
        raise ValueError(f"mask has the shape {mask_shape}: as booleans it must be [masks, {length}]")
    unique_shape = [1] * (len(shape) - len(mask_shape)) + mask_shape
    unique_shape[dim] = length
    if unique_shape != mask_shape:
        mask = framework.module.broadcast_to(mask, tuple(unique_shape))
    return words(framework, framework.moved_last(mask, dim))


def flattened(framework: Framework, x: Any, mask: Any) -> Any:
    """Flattens `mask` for a call that treats all of `x` as one row. A packed mask already refers to that row."""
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
