"""Converts lists and arrays of booleans to the arrays that the engines read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .. import _native
from .._torch.probes import is_compiling, is_traced_numpy_number
from .scalars import converts_to, expect_readable, has_bools, wrong_dtype, wrong_type

if TYPE_CHECKING:
    from .._frameworks import Framework

# These arguments are 64-bit patterns, so both signed and unsigned values are accepted.
_BIT_PATTERNS = ("seed", "position")
# The input of the native `check_numbers`. It maps an argument's name to its shape and its flattened values, which are
# None if the host cannot read them.
Descriptions = dict[str, tuple[list[int], list[Any] | None]]


class Words(list[Any]):
    """A packed bitmask as nested lists of int32, as `token_mask` returns it for a list of tokens.

    The class marks these integers as packed bits. Any other list is a valid mask only if it holds booleans.
    """

    def __getitem__(self, index: Any) -> Any:
        part = super().__getitem__(index)
        return Words(part) if isinstance(index, slice) else part


def are_words(value: Any) -> bool:
    """Returns whether `value` is a `Words`, or nested lists of `Words`."""
    if isinstance(value, Words):
        return True
    return isinstance(value, (list, tuple)) and len(value) > 0 and all(are_words(part) for part in value)


def _to_plain_lists(values: Any) -> Any:
    """Rebuilds nested lists as plain `list`s, because `torch.tensor` rejects subclasses under `torch.compile`."""
    return [_to_plain_lists(item) for item in values] if isinstance(values, (list, tuple)) else values


def nested_shape(value: Any) -> list[int]:
    """Returns the shape of an array, a scalar or nested lists. It inspects only the first element of each list."""
    if isinstance(value, (list, tuple)):
        return [len(value), *(nested_shape(value[0]) if value else [])]
    return [] if isinstance(value, (int, float)) or is_traced_numpy_number(value) else list(getattr(value, "shape", ()))


def flatten_list(values: Any) -> list[Any]:
    """Returns the leaves of nested lists and tuples as one flat list. Any other value counts as a single leaf."""
    if not isinstance(values, (list, tuple)):
        return [values]
    return [leaf for item in values for leaf in flatten_list(item)]


def _without_unsigned(values: Any, wrap_around: bool) -> Any:
    """Replaces unsigned scalars and arrays in nested lists with Python ints, so that no value wraps silently.

    With `wrap_around`, an integer from 2^63 to 2^64 - 1 becomes the negative int64 that has the same bits.
    """
    if not isinstance(values, (int, list, tuple)) and "uint" in str(getattr(values, "dtype", "")):
        values = values.tolist()
    if isinstance(values, (list, tuple)):
        return [_without_unsigned(item, wrap_around) for item in values]
    return values - 2**64 if wrap_around and type(values) is int and 2**63 <= values < 2**64 else values


def _stack_booleans(framework: Framework, like: Any, name: str, flags: Any) -> Any:
    """Stacks nested lists of booleans, some of whose elements are already arrays, into one array."""
    if issubclass(type(flags), framework.array):
        if not has_bools(flags):
            raise wrong_dtype(f"a part of {name}", flags, "bool")
        if getattr(flags, "device", None) != getattr(like, "device", None):
            raise ValueError(f"a part of {name} is on {flags.device}: it must be on {like.device}")
        return framework.readable(name, flags)
    if not any(isinstance(leaf, framework.array) for leaf in flatten_list(flags)):
        return listed(framework, like, name, flags, "bool")
    parts = [_stack_booleans(framework, like, name, part) for part in flags]
    if any(part.shape != parts[0].shape for part in parts):
        raise ValueError(f"{name} is a list whose parts differ in shape: they must have one")
    with framework.device_context(like):
        return framework.module.stack(parts)


def listed(framework: Framework, like: Any, name: str, values: Sequence[Any], dtype: str) -> Any:
    """Converts the list argument `name` to an array of `dtype` on the device of `like`. `Words` become int32."""
    if framework.is_capturing(like):
        raise RuntimeError(f"{name} is a list, which a CUDA graph cannot read: pass an array")
    if are_words(values):
        return _words_to_array(framework, like, name, values)
    leaves = flatten_list(values)
    if dtype == "bool" and any(isinstance(leaf, framework.array) for leaf in leaves):
        return _stack_booleans(framework, like, name, values)
    for leaf in leaves:
        expect_readable(name, leaf)
        if not converts_to(dtype, leaf):
            raise wrong_leaf(name, dtype, type(leaf))
    if dtype == "int64":
        values = _without_unsigned(values, name in _BIT_PATTERNS)
    return _list_to_array(framework, like, name, values, dtype)


def _words_to_array(framework: Framework, like: Any, name: str, words: Sequence[Any]) -> Any:
    """Converts `Words` to an int32 array on the device of `like`.

    If the call is not traced, the native module flattens the lists. For a vocabulary's mask, the framework's own
    conversion would take longer than the selection.
    """
    if not is_compiling() and framework.dispatch_path(like, None) != "operator":
        shape = nested_shape(words)
        if buffer := _native.bytes_of_words(words, shape):
            return framework.to_device(framework.from_bytes(buffer, "int32").reshape(shape), like)
    return _list_to_array(framework, like, name, _to_plain_lists(words), "int32")


def _list_to_array(framework: Framework, like: Any, name: str, values: Any, dtype: str) -> Any:
    try:
        host_array = framework.from_list(values, dtype)
    except (TypeError, ValueError, OverflowError, RuntimeError) as error:
        raise ValueError(f"{name} is a list that does not make an array of {dtype}: {error}") from None
    return framework.to_device(host_array, like)


def wrong_leaf(name: str, dtype: str, leaf_type: object) -> TypeError:
    """Returns the error for a list with an element of the wrong type. `leaf_type` is its class or its dtype."""
    text = f"{name} is a list that does not make an array of {dtype}: it holds a {leaf_type}"
    return TypeError(f"{text}. Words must be an array, and ids their token_mask" if name == "mask" else text)


def bytes_of_flags(framework: Framework, like: Any, name: str, flags: Any) -> Any:
    """Returns a uint8 view of the boolean array `flags`. A list is converted to an array first."""
    if isinstance(flags, (list, tuple)):
        flags = listed(framework, like, name, flags, "bool")
    if not issubclass(type(flags), framework.array):
        raise wrong_type(name, flags, f"of {framework.array}")
    if framework.dtype_name(flags.dtype) != "bool":
        raise wrong_dtype(name, flags, "bool")
    return flags.view(framework.module.uint8)
