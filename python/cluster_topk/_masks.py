"""Masks from booleans and from token ids. They are made by the framework, on the device of their argument."""

from typing import Any

from ._frameworks import FRAMEWORKS


def pack_mask(allowed: Any) -> Any:
    """The `mask` that allows the elements whose boolean in `allowed`, of shape `(*rows, length)`, is true."""
    framework = FRAMEWORKS[type(allowed)]
    if framework.dtype_name(allowed.dtype) != "bool":
        raise TypeError(f"allowed has the dtype {allowed.dtype}: it must be bool")
    if not allowed.shape:
        raise ValueError("allowed has no dimensions: it must have at least one")
    *rows, length = allowed.shape
    words = (length + 31) // 32
    bits = framework.allocate(allowed, (*rows, 32 * words), "int32", 0)
    bits[..., :length] = allowed
    bits = bits.reshape(*rows, words, 32)
    for half in (16, 8, 4, 2, 1):
        bits = bits[..., :half] | bits[..., half:] << half
    return bits[..., 0]


def token_mask(tokens: Any, length: int, *, allowed: bool) -> Any:
    """The `mask` for rows of `length` elements that allows only `tokens`, or if not `allowed`, all others.

    `tokens` are integers of shape `(*rows, count)`. Those outside the row, such as -1, are padding.
    """
    framework = FRAMEWORKS[type(tokens)]
    if "int" not in framework.dtype_name(tokens.dtype):
        raise TypeError(f"tokens has the dtype {tokens.dtype}: it must be one of integers")
    if not tokens.shape or length < 0:
        raise ValueError("tokens must have a dimension, and length must not be negative")
    places = framework.allocate(tokens, tuple(tokens.shape), "int64", None)
    places[...] = tokens
    # Padding marks one more column, since to leave it out would wait for the device.
    places[(places < 0) | (places >= length)] = length
    marks = framework.allocate(tokens, (*tokens.shape[:-1], length + 1), "bool", not allowed)
    framework.put(marks, places, allowed)
    return pack_mask(marks[..., :length])
