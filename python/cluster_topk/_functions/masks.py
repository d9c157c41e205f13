"""`pack_mask` and `token_mask`: build packed bitmasks from booleans or token ids, on the device of the input."""

from typing import Any

from .. import _native
from .._arguments.lists import Words, flatten_list, nested_shape, wrong_leaf
from .._arguments.masks import words
from .._arguments.scalars import any_integer, converts_to, expect_readable, wrong_dtype
from .._frameworks import get_framework
from .._torch.probes import guard_or_false

_SHAPE_MISMATCH = "tokens is a list whose parts differ in shape: only the last dimension may"


def pack_mask(allowed: Any) -> Any:
    """Packs booleans into a bitmask, which you can pass as the `mask` of the other functions.

    Key `i` of a row is allowed if bit `i % 32` of word `i // 32` is set. The functions also accept booleans, but a GPU
    then packs them in every call, so pack a mask once if you reuse it. A bitmask only works along the last dimension.
    `docs/python/selection.md` has the rules for `starts` and ragged rows.

    >>> import numpy as np
    >>> pack_mask(np.array([True, False, True]))
    array([5], dtype=int32)

    Args:
        allowed: Booleans of shape `(length,)` or `(*rows, length)`, true for the keys that may be selected. A bitmask
            does not broadcast along a row, so `length` must be the full length of the rows.

    Returns:
        An int32 array of shape `(words,)` or `(*rows, words)`, with one word for every 32 keys.
    """
    framework = get_framework("allowed", allowed)
    allowed = framework.readable("allowed", allowed)
    if framework.dtype_name(allowed.dtype) != "bool":
        raise wrong_dtype("allowed", allowed, "bool")
    if not allowed.shape:
        raise ValueError("allowed has no dimensions: it must have at least one")
    return words(framework, allowed)


def _mask_from_lists(tokens: Any, shape: list[int], length: int, allowed: bool) -> Words:
    """Runs `token_mask` on nested lists of integers, and returns nested lists of int32 words.

    `tokens` must have the given `shape`, except in the last dimension, where the rows may differ in length.
    """
    if not isinstance(tokens, (list, tuple)) or (len(shape) > 1 and len(tokens) != shape[0]):
        raise ValueError(_SHAPE_MISMATCH)
    if len(shape) > 1:
        return Words([_mask_from_lists(row, shape[1:], length, allowed) for row in tokens])
    initial_word = 0 if allowed else -1
    row = [initial_word] * (length // 32)
    if length % 32:
        # The bits past the end of the row are 0.
        row.append(initial_word & ((1 << length % 32) - 1))
    for token in tokens:
        if not converts_to("int64", token):
            raise wrong_leaf("tokens", "int64", type(token))
        if 0 <= int(token) < length:
            word, bit = divmod(int(token), 32)
            # The highest bit of an int32 is its sign.
            bit_value = 1 << bit if bit < 31 else -(1 << 31)
            row[word] = row[word] | bit_value if allowed else row[word] & ~bit_value
    return Words(row)


def _mask_from_arrays(tokens: Any, like: Any, length: int, allowed: bool) -> Any:
    """Runs `token_mask` on each part of the list `tokens`, and stacks the masks. `like` is an array in that list."""
    framework = get_framework("tokens", like)
    parts = [token_mask(part, length, allowed=allowed) for part in tokens]
    parts = [framework.listed(like, "tokens", part, "int32") if isinstance(part, list) else part for part in parts]
    for part in parts:
        if not issubclass(type(part), framework.array):
            raise TypeError(f"tokens holds a {type(part)}: all its arrays must be of {framework.array}")
        if getattr(part, "device", None) != getattr(like, "device", None):
            raise ValueError(f"tokens has parts on {like.device} and on {part.device}: they must be on one device")
        if part.shape != parts[0].shape:
            raise ValueError(_SHAPE_MISMATCH)
    with framework.device_context(like):
        return framework.concatenated([part[None] for part in parts], 0)


def token_mask(tokens: Any, length: int, *, allowed: bool) -> Any:
    """Builds a packed bitmask from the indices of the tokens to allow or to ban.

    The result has the format that `pack_mask` describes.

    >>> import numpy as np
    >>> token_mask(np.array([0, 2]), 4, allowed=True)
    array([5], dtype=int32)
    >>> token_mask(np.array([0, 2]), 4, allowed=False)
    array([10], dtype=int32)

    Args:
        tokens: Integers of shape `(count,)` or `(*rows, count)`, or a list with one array per row. The arrays in a list
            may differ in length. Indices outside the row, such as -1, are ignored.
        length: The length of the rows, such as the vocabulary size.
        allowed: True allows only the listed tokens. False allows all tokens except the listed ones.

    Returns:
        An array, unless `tokens` is a plain list of integers. In that case the mask is also a list, which works with
        any framework and device, but is converted again in every call.
    """
    expect_readable("allowed", allowed)
    length = any_integer("length", length)
    if guard_or_false(length < 0) or guard_or_false(length >= 2**31):
        raise ValueError(f"length is {length}: it must be from 0 to 2147483647")
    if isinstance(tokens, (list, tuple)):
        arrays = [leaf for leaf in flatten_list(tokens) if nested_shape(leaf)]
        if arrays:
            return _mask_from_arrays(tokens, arrays[0], length, bool(allowed))
        return _mask_from_lists(tokens, nested_shape(tokens), length, bool(allowed))
    framework = get_framework("tokens", tokens)
    framework.expect_readable("tokens", tokens)
    if "int" not in framework.dtype_name(tokens.dtype):
        raise wrong_dtype("tokens", tokens, "an integer dtype")
    if not tokens.shape:
        raise ValueError("tokens has no dimensions: it must have at least one")
    if framework.is_plain_on_cpu(tokens):
        return _native.token_mask(framework, tokens, length, bool(allowed))
    framework.assume(length >= 0)
    # Filtering out the out-of-range tokens would synchronise, so they go to an extra column that is then sliced off.
    with framework.device_context(tokens):
        columns = framework.converted(tokens, "int64")
        columns = framework.module.where((columns < 0) | (columns >= length), length, columns)
        is_allowed = framework.allocate(tokens, (*tokens.shape[:-1], length + 1), "bool", not allowed)
        return words(framework, framework.put(is_allowed, columns, bool(allowed))[..., :length])
