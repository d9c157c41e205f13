"""Numbers, flags and words. In a trace a number may be a symbol, and a comparison would put a condition on it."""

import sys
from operator import index
from typing import Any

from .._torch.probes import (
    as_tensor,
    holds,
    is_bool_tensor,
    is_float_symbol,
    is_open,
    is_symbol,
    is_tensor,
    is_traced_numpy_number,
)
from .float_mode import to_float

# The greatest `k` of a function that allows one above the length of the rows.
MOST_K = 2**31 - 1
# None stands for these if a call leaves them out, since `x` may come as `input`.
_REQUIRED = ("x", "logits", "k")
# Each is a number, or an array or a list with one for each row.
_FOR_ALL_OR_EACH = ("seed", "position", "temperature", "min_p", "top_p", "index_offsets")


def wrong_class(name: str, value: Any, required: str) -> TypeError:
    if value is None and name in _REQUIRED:
        return TypeError(f"{name} is missing: it must be {required}")
    return TypeError(f"{name} is of {type(value)}: it must be {required}")


def not_an_array(name: str, value: Any) -> TypeError:
    """For the first array of a call, which may be of any framework."""
    return wrong_class(name, value, "an array of torch, NumPy or CuPy")


def wrong_dtype(name: str, x: Any, required: str) -> TypeError:
    return TypeError(f"{name} has the dtype {x.dtype}: it must be {required}")


def are_several(value: Any) -> bool:
    """Whether it is a list, or an array of any library that cannot stand for one number."""
    return isinstance(value, (list, tuple, range)) or any(size != 1 for size in getattr(value, "shape", ()))


def _not_a_number(name: str, value: Any, required: str) -> TypeError:
    if name == "k" and are_several(value):
        required += ". For a k of each row pass them as ks, and the largest of them as k"
    elif name in _FOR_ALL_OR_EACH and are_several(value):
        required += ", or have one for each row as a list or an array"
    elif has_bools(value):
        required += ", not a bool"
    return wrong_class(name, value, required)


def expect_one_k(k: Any) -> None:
    """For a function that has no `ks`, which the usual refusal would advise."""
    if not isinstance(k, int) and are_several(k):
        raise wrong_class("k", k, "one integer for all rows")


def expect_within_limit(what: str, number: Any) -> None:
    """Refuses too large a number, for a caller that would copy arrays before the native module does so."""
    # A condition on a symbol would limit the sizes of an exported program.
    if isinstance(number, int) and not is_open(number) and number > MOST_K:
        raise ValueError(f"{what} is {number}: it must be at most {MOST_K}")


def expect_length(length: int) -> None:
    """The same for the length of a row."""
    expect_within_limit("max_length, or the length of a row,", length)


def is_readable(value: Any) -> bool:
    if isinstance(value, (int, float)):
        return True
    if is_tensor(value):
        from .._torch.storage import any_lacks_memory

        return not any_lacks_memory([value])
    masked = sys.modules.get("numpy.ma")
    return masked is None or not (isinstance(value, masked.MaskedArray) and masked.is_masked(value))


def expect_readable(name: str, value: Any) -> None:
    """Refuses an array whose memory does not hold its values. One without dimensions may stand for a number."""
    if is_readable(value):
        return
    if is_tensor(value):
        raise BufferError(f"{name} has elements, but no memory: its storage has been freed, or is too small")
    raise TypeError(f"{name} is a masked array, whose mask would be ignored: pass its filled(…), or its data")


def is_bool(value: Any) -> bool:
    """Whether it is a bool of Python or of NumPy."""
    # The compiler of older versions of torch knows no names of classes.
    if isinstance(value, (int, float)):
        return isinstance(value, bool)
    return not is_traced_numpy_number(value) and type(value).__name__ in ("bool", "bool_")


def has_bools(value: Any) -> bool:
    """Whether it is a bool, or an array of them. Either would pass for a number."""
    if isinstance(value, (int, float)):
        return isinstance(value, bool)
    if is_traced_numpy_number(value):
        value = as_tensor(value)
    return is_bool_tensor(value) if is_tensor(value) else str(getattr(value, "dtype", None)) == "bool"


def flag(name: str, value: Any) -> bool:
    if not is_bool(value):
        raise wrong_class(name, value, "a bool")
    return bool(value)


def plain_integer(value: Any) -> Any:
    """The int for an integer in any other form, such as an array without dimensions. All else stays as it is."""
    if value is None or isinstance(value, (int, float)) or is_symbol(value) or has_bools(value):
        return value
    if is_traced_numpy_number(value):
        return as_tensor(value).item()
    if not is_readable(value):
        return value
    try:
        index(value)
    except TypeError:
        return value
    # Unlike `index`, this has `jit.trace` warn that it records a constant.
    return int(value)


def is_integer(value: Any) -> bool:
    """As in torch, a bool is none: it is a flag in the wrong place."""
    return (isinstance(value, int) and not isinstance(value, bool)) or is_symbol(value)


def any_integer(name: str, value: Any) -> Any:
    value = plain_integer(value)
    if not is_integer(value):
        expect_readable(name, value)
        raise _not_a_number(name, value, "an integer")
    return value


def _too_large(name: str) -> OverflowError:
    return OverflowError(f"{name} is too large: 64 bits cannot hold it")


def bits(name: str, value: Any) -> Any:
    """An integer of 64 bits, with or without a sign."""
    value = any_integer(name, value)
    if isinstance(value, int) and (holds(value < -(2**63)) or holds(value >= 2**64)):
        raise _too_large(name)
    return value


def integer(name: str, value: Any) -> Any:
    """An integer that int64 can hold."""
    value = bits(name, value)
    if type(value) is int and holds(value >= 2**63):
        raise ValueError(f"{name} is {value}: int64 cannot hold it")
    return value


def number(name: str, value: Any) -> Any:
    if type(value) is float or is_float_symbol(value):
        return value
    expect_readable(name, value)
    # `float` would also read a text, and those of NumPy have its method.
    has_method = isinstance(value, (int, float)) or hasattr(value, "__float__") or hasattr(value, "__index__")
    try:
        if has_method and not isinstance(value, (str, bytes)) and not has_bools(value):
            return to_float(value)
    except OverflowError:
        raise _too_large(name) from None
    except TypeError:
        pass
    raise _not_a_number(name, value, "a number")


def word(value: Any) -> str:
    """A string. The native module checks it, and names the allowed ones."""
    return value if isinstance(value, str) else str(value)
