"""Converts lists and arrays of booleans to the arrays that the engines read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .. import _native
from .._torch.probes import is_compiling, is_traced_numpy_number
from .scalars import converts_to, expect_readable, has_bools, wrong_dtype, wrong_type

if TYPE_CHECKING:
    from .._frameworks import Framework

# Of these arguments only the 64 bits count, so they may have a sign or not.
_BIT_PATTERNS = ("seed", "position")
# For the library's check: by its name, the shape of each argument, and its numbers if the host has them.
Descriptions = dict[str, tuple[list[int], list[Any] | None]]


class Words(list[Any]):
    """What `token_mask` makes of a list: nested lists of int32. Any other list is a mask only if it has booleans."""

    def __getitem__(self, place: Any) -> Any:
        part = super().__getitem__(place)
        return Words(part) if isinstance(place, slice) else part


def are_words(given: Any) -> bool:
    """Whether it is `Words`, or nested lists of them."""
    if isinstance(given, Words):
        return True
    return isinstance(given, (list, tuple)) and len(given) > 0 and all(are_words(part) for part in given)


def _plain(numbers: Any) -> Any:
    """Nested lists without subclasses, which a compiled `torch.tensor` does not take."""
    return [_plain(each) for each in numbers] if isinstance(numbers, (list, tuple)) else numbers


def nested_shape(given: Any) -> list[int]:
    """That of an array, or of nested lists by their first elements."""
    if isinstance(given, (list, tuple)):
        return [len(given), *(nested_shape(given[0]) if given else [])]
    return [] if isinstance(given, (int, float)) or is_traced_numpy_number(given) else list(getattr(given, "shape", ()))


def flatten_list(numbers: Any) -> list[Any]:
    """The elements of nested lists in one flat list."""
    if not isinstance(numbers, (list, tuple)):
        return [numbers]
    return [leaf for each in numbers for leaf in flatten_list(each)]


def _signed(numbers: Any, wraps: bool) -> Any:
    """Nested lists without unsigned dtypes, which a framework would wrap around. With `wraps` that is wanted."""
    if not isinstance(numbers, (int, list, tuple)) and "uint" in str(getattr(numbers, "dtype", "")):
        numbers = numbers.tolist()
    if isinstance(numbers, (list, tuple)):
        return [_signed(each, wraps) for each in numbers]
    return numbers - 2**64 if wraps and type(numbers) is int and 2**63 <= numbers < 2**64 else numbers


def _stacked_flags(framework: Framework, like: Any, name: str, flags: Any) -> Any:
    """One array for nested lists in which some parts are arrays of booleans already."""
    if issubclass(type(flags), framework.array):
        if not has_bools(flags):
            raise wrong_dtype(f"a part of {name}", flags, "bool")
        if getattr(flags, "device", None) != getattr(like, "device", None):
            raise ValueError(f"a part of {name} is on {flags.device}: it must be on {like.device}")
        return framework.readable(name, flags)
    if not any(isinstance(leaf, framework.array) for leaf in flatten_list(flags)):
        return listed(framework, like, name, flags, "bool")
    parts = [_stacked_flags(framework, like, name, part) for part in flags]
    if any(part.shape != parts[0].shape for part in parts):
        raise ValueError(f"{name} is a list whose parts differ in shape: they must have one")
    with framework.device_context(like):
        return framework.module.stack(parts)


def listed(framework: Framework, like: Any, name: str, numbers: Sequence[Any], dtype: str) -> Any:
    """An array of the numbers in a list, on the device of `like`."""
    if framework.is_capturing(like):
        raise RuntimeError(f"{name} is a list, which a CUDA graph cannot read: pass an array")
    if are_words(numbers):
        return _listed_words(framework, like, name, numbers)
    leaves = flatten_list(numbers)
    if dtype == "bool" and any(isinstance(leaf, framework.array) for leaf in leaves):
        return _stacked_flags(framework, like, name, numbers)
    for leaf in leaves:
        expect_readable(name, leaf)
        if not converts_to(dtype, leaf):
            raise wrong_leaf(name, dtype, type(leaf))
    if dtype == "int64":
        numbers = _signed(numbers, name in _BIT_PATTERNS)
    return _converted(framework, like, name, numbers, dtype)


def _listed_words(framework: Framework, like: Any, name: str, words: Sequence[Any]) -> Any:
    """A framework would take longer to read the words of a vocabulary than a call takes to select from it."""
    if not is_compiling() and framework.dispatch_path(like, None) != "operator":
        shape = nested_shape(words)
        if elements := _native.bytes_of_words(words, shape):
            return framework.to_device(framework.from_bytes(elements, "int32").reshape(shape), like)
    return _converted(framework, like, name, _plain(words), "int32")


def _converted(framework: Framework, like: Any, name: str, numbers: Any, dtype: str) -> Any:
    try:
        host = framework.from_list(numbers, dtype)
    except (TypeError, ValueError, OverflowError, RuntimeError) as error:
        raise ValueError(f"{name} is a list that does not make an array of {dtype}: {error}") from None
    return framework.to_device(host, like)


def wrong_leaf(name: str, dtype: str, given: object) -> TypeError:
    """For a list that holds something of the class or the dtype that is `given`."""
    text = f"{name} is a list that does not make an array of {dtype}: it holds a {given}"
    return TypeError(f"{text}. Words must be an array, and ids their token_mask" if name == "mask" else text)


def bytes_of_flags(framework: Framework, like: Any, name: str, flags: Any) -> Any:
    """Booleans as uint8, in the same memory."""
    if isinstance(flags, (list, tuple)):
        flags = listed(framework, like, name, flags, "bool")
    if not issubclass(type(flags), framework.array):
        raise wrong_type(name, flags, f"of {framework.array}")
    if framework.dtype_name(flags.dtype) != "bool":
        raise wrong_dtype(name, flags, "bool")
    return flags.view(framework.module.uint8)
