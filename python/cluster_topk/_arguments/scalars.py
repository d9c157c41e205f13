"""Checks and converts the scalar arguments of all functions. Each job has a table with the parser of each scalar.

The operator and sharded paths get their arguments from `parse_for_operator` and `parse`. A sharded call then makes
ordinary calls on its shards, which check their own arguments. The direct path and most calls with a gradient skip the
tables to save time: the native module reads plain Python values itself, and calls `bits`, `number` or `flag` for any
other value. Ranges and allowed strings are left to the native module on every path.

While torch traces a call, a scalar may be a *symbol* (`SymInt` or `SymFloat`). Comparing one adds a guard to the trace.
"""

import sys
from collections.abc import Callable, Mapping
from operator import index
from typing import Any, Literal

from .. import _native
from .._torch.probes import (
    as_tensor,
    guard_or_false,
    is_compiling,
    is_float_symbol,
    is_symbol,
    is_tensor,
    is_traced_numpy_number,
    may_be_symbolic,
)

# Takes an argument's name and value, and returns the value as a plain Python object or a symbol.
Parser = Callable[[str, Any], Any]
Parsers = Mapping[str, Parser]
Among = Literal["survivors", "vocabulary"]

# The largest `k` for the functions that allow `k` to exceed the row length.
MAX_K = 2**31 - 1
# These arguments are required, but default to None so that `x` can also be passed as `input`.
_REQUIRED = ("x", "logits", "k")
FLOAT_PARAMETERS = ("temperature", "min_p", "top_p")
# The parameters of sampling that take a scalar, or an array or list with one value per row.
ROW_PARAMETERS = ("seed", "position", *FLOAT_PARAMETERS)


def wrong_type(name: str, value: Any, required: str) -> TypeError:
    if value is None and name in _REQUIRED:
        return TypeError(f"{name} is missing: it must be {required}")
    return TypeError(f"{name} is of {type(value)}: it must be {required}")


def wrong_dtype(name: str, x: Any, required: str) -> TypeError:
    return TypeError(f"{name} has the dtype {x.dtype}: it must be {required}")


def unsupported_dtensor(name: str) -> TypeError:
    return TypeError(
        f"{name} is a DTensor, which only topk, select, sample, log_softmax_topk and route take, and only if "
        "their first argument is one: pass its to_local() for this rank's part, or its full_tensor()"
    )


def has_multiple_values(value: Any) -> bool:
    """Returns whether `value` is a list, tuple or range, or an array that does not have exactly one element."""
    return isinstance(value, (list, tuple, range)) or any(size != 1 for size in getattr(value, "shape", ()))


def _not_a_number(name: str, value: Any, required: str) -> TypeError:
    if name == "k" and has_multiple_values(value):
        required += ". For a k of each row pass them as ks, and the largest of them as k"
    elif name in (*ROW_PARAMETERS, "index_offsets") and has_multiple_values(value):
        required += ", or have one for each row as a list or an array"
    elif has_bools(value):
        required += ", not a bool"
    return wrong_type(name, value, required)


def expect_one_k(k: Any) -> None:
    """Rejects a per-row `k` in a function without `ks`, where the usual error message would suggest `ks`."""
    if not isinstance(k, int) and has_multiple_values(k):
        raise wrong_type("k", k, "one integer for all rows")


def expect_within_limit(what: str, value: Any) -> None:
    """Rejects a size above `MAX_K` early, for callers that copy arrays before the native module can check it."""
    # Comparing a symbol would restrict the dynamic shapes of an exported program.
    if isinstance(value, int) and not may_be_symbolic(value) and value > MAX_K:
        raise ValueError(f"{what} is {value}: it must be at most {MAX_K}")


def expect_length(length: int) -> None:
    expect_within_limit("max_length, or the length of a row,", length)


def is_readable(value: Any) -> bool:
    """Returns False for a tensor with too little storage or a NumPy array with masked elements, and otherwise True."""
    if isinstance(value, (int, float)):
        return True
    if is_tensor(value):
        from .._torch.storage import any_lacks_memory

        return not any_lacks_memory([value])
    masked = sys.modules.get("numpy.ma")
    return masked is None or not (isinstance(value, masked.MaskedArray) and masked.is_masked(value))


def expect_readable(name: str, value: Any) -> None:
    """Raises if `is_readable(value)` is false. Scalar arguments need this too, since they may be 0-d arrays."""
    if is_readable(value):
        return
    if is_tensor(value):
        raise BufferError(f"{name} has elements, but no memory: its storage has been freed, or is too small")
    raise TypeError(f"{name} is a masked array, whose mask would be ignored: pass its filled(…), or its data")


def is_bool(value: Any) -> bool:
    """Returns whether `value` is a Python or NumPy bool."""
    # Python scalars return early, because older versions of Dynamo cannot trace `type(value).__name__`.
    if isinstance(value, (int, float)):
        return isinstance(value, bool)
    return not is_traced_numpy_number(value) and type(value).__name__ in ("bool", "bool_")


def has_bools(value: Any) -> bool:
    """Returns whether `value` is a bool or a boolean array. Either would silently convert to a number."""
    if isinstance(value, (int, float)):
        return isinstance(value, bool)
    if is_traced_numpy_number(value):
        value = as_tensor(value)
    return str(getattr(value, "dtype", None)) in ("bool", "torch.bool")


def flag(name: str, value: Any) -> bool:
    """Parses a boolean argument, which must be a Python or NumPy bool."""
    if type(value) is bool:
        return value
    if not is_bool(value):
        raise wrong_type(name, value, "a bool")
    return bool(value)


def unwrap_integer(value: Any) -> Any:
    """Converts an integer-like value, such as a 0-d array, to an int. Returns any other value unchanged."""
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
    # Unlike `index`, `int` makes `torch.jit.trace` warn that it records the value as a constant.
    return int(value)


def is_integer(value: Any) -> bool:
    """Returns whether `value` is an int or a `SymInt`. As in torch, a bool is not: it is likely a misplaced flag."""
    return (isinstance(value, int) and not isinstance(value, bool)) or is_symbol(value)


def any_integer(name: str, value: Any) -> Any:
    """Parses an integer argument of any magnitude."""
    if type(value) is int:
        return value
    value = unwrap_integer(value)
    if not is_integer(value):
        expect_readable(name, value)
        raise _not_a_number(name, value, "an integer")
    return value


def converts_to(dtype: str, leaf: Any) -> bool:
    """Returns whether a list for an array of `dtype` may contain the scalar `leaf`.

    This is stricter than the frameworks, which would truncate a fraction, and read a string or a bool as a number.
    """
    if dtype == "bool":
        return is_bool(leaf)
    if has_bools(leaf):
        return False
    if dtype == "float32":
        return isinstance(leaf, (int, float)) or hasattr(leaf, "__float__")
    if isinstance(leaf, int) or is_symbol(leaf):
        return True
    return hasattr(leaf, "__index__") and "int" in str(getattr(leaf, "dtype", "int"))


def _too_large(name: str) -> OverflowError:
    return OverflowError(f"{name} is too large: 64 bits cannot hold it")


def bits(name: str, value: Any) -> Any:
    """Parses an integer argument that must fit in either int64 or uint64."""
    # This fast path avoids the slow `guard_or_false`. Under Dynamo it is unsafe, because symbols look like ints.
    if type(value) is int and not is_compiling() and -(2**63) <= value < 2**64:
        return value
    value = any_integer(name, value)
    if isinstance(value, int) and (guard_or_false(value < -(2**63)) or guard_or_false(value >= 2**64)):
        raise _too_large(name)
    return value


def _expect_int64(name: str, value: Any) -> Any:
    if type(value) is int and guard_or_false(value >= 2**63):
        raise ValueError(f"{name} is {value}: int64 cannot hold it")
    return value


def integer(name: str, value: Any) -> Any:
    """Parses an integer argument that must fit in int64."""
    return _expect_int64(name, bits(name, value))


def _signed_bits(name: str, value: Any) -> Any:
    """Returns the int64 that has the bits of a 64-bit integer, because torch's operators take no unsigned ones."""
    value = bits(name, value)
    return value - 2**64 if type(value) is int and guard_or_false(value >= 2**63) else value


def _to_float(value: Any) -> Any:
    """Returns `float(value)`, without flushing a subnormal NumPy scalar to zero."""
    # Only NumPy scalars are converted in the default floating-point mode. Other types may call into torch, which could
    # start its worker threads, and those threads would inherit the mode permanently.
    if not is_compiling() and type(value).__module__ == "numpy":
        return _native.call_in_default_float_mode(lambda: float(value))
    return float(value)


def number(name: str, value: Any) -> Any:
    """Parses a real-valued argument, and returns a float or a `SymFloat`."""
    if type(value) is float or is_float_symbol(value):
        return value
    expect_readable(name, value)
    # `float` would also parse a string. NumPy's strings have `__float__`, so strings need their own check.
    is_convertible = isinstance(value, (int, float)) or hasattr(value, "__float__") or hasattr(value, "__index__")
    try:
        if is_convertible and not isinstance(value, (str, bytes)) and not has_bools(value):
            return _to_float(value)
    except OverflowError:
        raise _too_large(name) from None
    except TypeError:
        pass
    raise _not_a_number(name, value, "a number")


def _string(name: str, value: Any) -> str:
    return value if isinstance(value, str) else str(value)


def parameter(name: str, value: Any) -> Any:
    """Parses one of `ROW_PARAMETERS`. Tensors, lists and the NumPy scalars of compiled code are returned unchanged."""
    if type(value) not in (int, float):
        if is_traced_numpy_number(value) or isinstance(value, (list, tuple)) or is_tensor(value):
            return value
        # This is an array of another framework. NumPy's scalars have `__dlpack__` too, but no length.
        if hasattr(value, "__dlpack__") and hasattr(value, "__len__"):
            raise wrong_type(name, value, "of <class 'torch.Tensor'>")
    return number(name, value) if name in FLOAT_PARAMETERS else _signed_bits(name, value)


def _optional(parser: Parser) -> Parser:
    return lambda name, value: None if value is None else parser(name, value)


# The fills and `index_offsets` depend on the call's arrays, so `parse_call` or the native module parses them.
SELECTION_PARSERS: Parsers = {
    "k": bits,
    "dim": integer,
    **dict.fromkeys(("largest", "sorted"), flag),
    **dict.fromkeys(("max_length", "always_first", "always_last", "page_size"), _optional(bits)),
    **dict.fromkeys(("skip_negative_infinity", "by_magnitude"), _optional(flag)),
    **dict.fromkeys(("nans", "determinism", "tie_break", "order"), _optional(_string)),
    "next_n": _optional(integer),
}
_FILTERS: Parsers = {**dict.fromkeys(ROW_PARAMETERS, parameter), "k": _optional(_signed_bits), "top_p_among": _string}
FILTER_PARSERS: Parsers = {**_FILTERS, "keep_ties": flag}
SAMPLE_PARSERS: Parsers = {**_FILTERS, "id_offset": integer, "survivors": flag, "log_probabilities": _optional(_string)}
LOG_SOFTMAX_PARSERS: Parsers = {"k": bits, "temperature": parameter}
ROUTE_PARSERS: Parsers = {
    **dict.fromkeys(("k", "groups", "best_groups"), bits),
    **dict.fromkeys(("activation", "group_score"), _string),
    **dict.fromkeys(("weight_sum", "weight_factor"), _optional(number)),
    "select_by_logits": flag,
}
MERGE_PARSERS: Parsers = {"k": bits, "largest": flag, "by_magnitude": flag, "nans": _string}
SPARSIFY_PARSERS: Parsers = {**MERGE_PARSERS, "tie_break": _string, "dim": _optional(bits), "flags": flag}
PACKED_PARSERS: Parsers = {
    **MERGE_PARSERS,
    **dict.fromkeys(("tie_break", "order"), _string),
    **dict.fromkeys(("size", "max_length"), _optional(bits)),
    "global_indices": flag,
}


def parse(parsers: Parsers, arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Returns `arguments` with each scalar checked and converted. Arguments without a parser are unchanged."""
    return {name: parsers[name](name, value) if name in parsers else value for name, value in arguments.items()}


def parse_for_operator(parsers: Parsers, arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Like `parse`, but also rejects the integers that torch's operators cannot take."""
    return {
        name: _expect_int64(name, parsers[name](name, value)) if name in parsers else value
        for name, value in arguments.items()
    }


def top_k_arguments(k: Any, ks: Any, max_k: Any) -> dict[str, Any]:
    """Checks that `k`, `ks` and `max_k` are a valid combination, and returns them as a dictionary."""
    if k is not None and not isinstance(k, int) and has_multiple_values(k):
        raise wrong_type("k", k, "one integer for all rows. For a k of each row pass them as ks, in its place")
    if k is not None and ks is not None:
        raise TypeError("k and ks are both given: pass one of them. A bound of ks, which is faster on a GPU, is max_k")
    if max_k is not None:
        if ks is None:
            raise TypeError("max_k is given without ks, of which it is the bound: for all rows alike pass k")
        max_k = any_integer("max_k", max_k)
        if guard_or_false(max_k < 1) or guard_or_false(max_k > MAX_K):
            raise ValueError(f"max_k is {max_k}: it must be from 1 to {MAX_K}, or None")
    return {"k": k, "ks": ks, "max_k": max_k}


def filter_arguments(temperature: Any, min_p: Any, top_p: Any, top_p_among: Among) -> dict[str, Any]:
    """Returns the sampling filters as a dictionary, with each None replaced by the value that has no effect."""
    return {
        "top_p_among": top_p_among,
        "temperature": 1.0 if temperature is None else temperature,
        "min_p": 0.0 if min_p is None else min_p,
        "top_p": 1.0 if top_p is None else top_p,
    }


def checked_best_groups(groups: Any, best_groups: Any) -> Any:
    """Returns `best_groups` for `route`. It may be omitted only if there is a single group, and is then 1."""
    if best_groups is not None:
        return best_groups
    groups = any_integer("groups", groups)
    if guard_or_false(groups > 1):
        raise ValueError("groups needs best_groups: how many of the groups are selected for a token")
    return 1


def checked_min_tokens(min_tokens: Any) -> Any:
    """Parses `min_tokens_to_keep`, for which None means 0."""
    if min_tokens is None:
        return 0
    min_tokens = any_integer("min_tokens_to_keep", min_tokens)
    if guard_or_false(min_tokens < 0):
        raise ValueError(f"min_tokens_to_keep is {min_tokens}: it must not be negative")
    return min_tokens
