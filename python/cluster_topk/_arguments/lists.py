"""Converts lists and arrays of booleans to the arrays that the engines read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .remedies import wrong_array, wrong_dtype
from .scalars import expect_readable, is_bool, plain_integer
from .warn import warn

if TYPE_CHECKING:
    from .._frameworks import Framework

# Of these arguments only the bits count, so they may have a sign or not. With the number of their bits.
_BIT_PATTERNS = {"seed": 64, "position": 64, "mask": 32}


def leaves_of(numbers: Any) -> list[Any]:
    """The elements of nested lists in one flat list."""
    if not isinstance(numbers, (list, tuple)):
        return [numbers]
    return [leaf for each in numbers for leaf in leaves_of(each)]


def _is_bool_or_bool_array(leaf: Any) -> bool:
    if is_bool(leaf):
        return True
    return not isinstance(leaf, int) and "bool" in str(getattr(leaf, "dtype", ""))


def _warn_of_misreadings(like: Any, name: str, leaves: list[Any]) -> None:
    """For a list that is read as integers."""
    if any(_is_bool_or_bool_array(leaf) for leaf in leaves):
        warn(f"{name} is a list with bools, which are read as 1 and 0: pass integers")
    elif name == "mask" and leaves:
        longest_dimension = max([1, *like.shape])
        may_be_ids = all(-1 <= leaf < longest_dimension for leaf in leaves)
        if may_be_ids:
            warn("mask is a list of integers, which are words of 32 keys: pass token_mask of ids, or an array of words")


def _converts_to(dtype: str, leaf: Any) -> bool:
    """Stricter than the frameworks, which would cut off a fraction, and read a number from a text."""
    if dtype == "bool":
        return is_bool(leaf)
    if dtype == "float32":
        return isinstance(leaf, (int, float)) or hasattr(leaf, "__float__")
    return isinstance(leaf, int) or hasattr(leaf, "__index__")


def _with_signs(numbers: Any, bits: int) -> Any:
    """Nested lists with the signed number of the same bits for each that only an unsigned dtype holds."""
    if isinstance(numbers, (list, tuple)):
        return [_with_signs(each, bits) for each in numbers]
    if not isinstance(numbers, int) and "uint" in str(getattr(numbers, "dtype", "")):
        numbers = plain_integer(numbers)
    if type(numbers) is int and 2 ** (bits - 1) <= numbers < 2**bits:
        return numbers - 2**bits
    return numbers


def listed(framework: Framework, like: Any, name: str, numbers: Sequence[Any], dtype: str) -> Any:
    """An array of the numbers in a list, on the device of `like`."""
    leaves = leaves_of(numbers)
    if framework.is_capturing(like):
        raise RuntimeError(f"{name} is a list, which a CUDA graph cannot read: pass an array")
    may_be_booleans = dtype == "bool" or (name == "mask" and len(leaves) > 0)
    if may_be_booleans and all(is_bool(leaf) for leaf in leaves):
        return framework.moved(framework.on_host(numbers, "bool"), like)
    refusal = f"{name} is a list that does not make an array of {dtype}"
    for leaf in leaves:
        expect_readable(name, leaf)
        if not _converts_to(dtype, leaf):
            raise TypeError(f"{refusal}: it holds a {type(leaf)}")
    if name in _BIT_PATTERNS:
        numbers = _with_signs(numbers, _BIT_PATTERNS[name])
    try:
        host = framework.on_host(numbers, dtype)
    except (TypeError, ValueError, OverflowError, RuntimeError) as error:
        raise ValueError(f"{refusal}: {error}") from None
    if dtype != "float32":
        _warn_of_misreadings(like, name, leaves)
    return framework.moved(host, like)


def bytes_of_flags(framework: Framework, like: Any, name: str, flags: Any) -> Any:
    """Booleans as uint8, in the same memory."""
    if isinstance(flags, (list, tuple)):
        flags = listed(framework, like, name, flags, "bool")
    if not issubclass(type(flags), framework.array):
        raise wrong_array(framework, like, name, flags)
    if framework.dtype_name(flags.dtype) != "bool":
        if name == "out":
            raise TypeError(f"out has the dtype {flags.dtype}: it must be bool")
        raise wrong_dtype(framework, name, flags, "bool", "bool")
    return flags.view(framework.module.uint8)
