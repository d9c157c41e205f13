"""Stacks the lists of parts that `merge` accepts into arrays of shape `(parts, *rows, length)`.

A part is the result of one selection. Shorter parts are padded with empty slots, which have an id from `_EMPTY_IDS` and
are never selected. If a part has more ids than values, the *surplus* ids must mark empty slots.
"""

import math
from collections.abc import Sequence
from typing import Any

from .. import _native
from .._arguments.scalars import expect_length, expect_within_limit
from .._frameworks import Framework, get_framework
from .._torch.probes import is_compiling

_EMPTY_IDS = {"int64": -1, "int32": -1, "uint32": 2**32 - 1}


def stack_arguments(values: Any, ids: Any, id_offsets: Any) -> tuple[Any, Any, Any]:
    """Returns these arguments of `merge`, with each list of parts stacked into one array."""
    if not isinstance(values, (list, tuple)):
        if is_list_of_arrays(ids):
            framework = get_framework("values", values)
            ids, lengths = _check_parts(framework, "ids", ids)
            _expect_limits(ids[0], lengths)
            ids = _stack(framework, ids, lengths)
        return values, ids, id_offsets

    framework = get_framework("values[0]", values[0])
    if isinstance(ids, (list, tuple)) and (stacks := _try_native_stack(framework, values, ids)):
        return *stacks, id_offsets
    values, lengths = _check_parts(framework, "values", values)
    _expect_limits(values[0], lengths)
    if is_list_of_arrays(ids):
        return _stack_lists(framework, values, lengths, ids, id_offsets)

    # One array has the ids of all parts. If the parts differ in length, the shorter ones have surplus ids.
    longest = max(lengths)
    if min(lengths) < longest:
        if isinstance(ids, (list, tuple)):
            ids = framework.listed(values[0], "ids", ids, "int64")
        shape = (len(values), *values[0].shape[:-1], longest)
        # The native module rejects `ids` of any other type or shape.
        if issubclass(type(ids), framework.array) and ids.shape == shape:
            ids = framework.readable("ids", ids)
            id_parts = [ids[part] for part in range(len(values))]
            if not _can_read_elements(framework, ids):
                # The surplus ids cannot be checked, so drop them. They could otherwise select a padded value.
                return _stack_lists(framework, values, lengths, id_parts, id_offsets)
            _expect_empty_surplus(framework, id_parts, [longest] * len(lengths), lengths)
    return _stack(framework, values, lengths), ids, id_offsets


def _try_native_stack(framework: Framework, values: Sequence[Any], ids: Sequence[Any]) -> tuple[Any, Any] | None:
    """Stacks plain CPU parts of equal shape in the native module, or returns None if the parts do not qualify.

    This is a fast path: for short parts, the general path's checks in Python take longer than the merge itself.
    """
    parts = [*values, *ids]
    if len(values) != len(ids) or not framework.are_plain_on_cpu(parts):
        return None
    shape = values[0].shape
    if not shape or any(part.shape != shape for part in parts):
        return None
    _expect_limits(values[0], [len(values) * shape[-1]])
    stacked_values = _native.stack_alike(framework, list(values))
    stacked_ids = None if stacked_values is None else _native.stack_alike(framework, list(ids))
    return None if stacked_ids is None else (stacked_values, stacked_ids)


def _expect_limits(first: Any, lengths: list[int]) -> None:
    """Rejects too many rows, or too large a total length, before the parts are copied. `first` is the first part."""
    expect_length(sum(lengths))
    expect_within_limit("the number of rows", math.prod(first.shape[:-1]))


def is_list_of_arrays(ids: Any) -> bool:
    """Returns whether `ids` is a list of arrays, as opposed to one array or a (nested) list of integers."""
    if not isinstance(ids, (list, tuple)) or not ids:
        return False
    return len(getattr(ids[0], "shape", ())) > 0


def _stack_lists(
    framework: Framework, values: Sequence[Any], value_lengths: list[int], ids: Sequence[Any], id_offsets: Any
) -> tuple[Any, Any, Any]:
    """Stacks a list of values and a list of ids, and returns both arrays and the matching `id_offsets`."""
    ids, id_lengths = _check_parts(framework, "ids", ids)
    lengths = _common_lengths(id_lengths, value_lengths)
    _expect_empty_surplus(framework, ids, id_lengths, value_lengths)
    values = _truncate(values, value_lengths, lengths)
    ids = _truncate(ids, id_lengths, lengths)
    total = sum(lengths)
    if len(lengths) * max(lengths) <= 2 * total:
        return _stack(framework, values, lengths), _stack(framework, ids, lengths), id_offsets

    # Padding every part to the longest would more than double the size. Split the parts into pieces of the mean length
    # instead, which bounds the padding at half of the result. The merge then treats each piece as a part.
    piece_length = (total + len(lengths) - 1) // len(lengths)
    piece_counts = [(length + piece_length - 1) // piece_length for length in lengths]
    id_offsets = _repeat_offsets(framework, id_offsets, piece_counts)
    value_pieces = _stack_pieces(framework, values, piece_length)
    id_pieces = _stack_pieces(framework, ids, piece_length)
    return value_pieces, id_pieces, id_offsets


def _check_parts(framework: Framework, name: str, parts: Sequence[Any]) -> tuple[Sequence[Any], list[int]]:
    """Checks that the `parts` are readable and differ only in length. Returns them as plain arrays, and the lengths."""
    for part in parts:
        if not isinstance(part, framework.array):
            raise TypeError(f"{name} holds a {type(part)}: all its parts must be of {framework.array}")
    parts = framework.readable_parts(name, parts)
    first = parts[0]
    dtype = first.dtype
    rows = first.shape[:-1]
    device = getattr(first, "device", None)
    lengths = []
    # Read each attribute only once: with many parts, tensor attribute lookups are a noticeable cost.
    for part in parts:
        shape = part.shape
        if part.dtype != dtype:
            raise TypeError(f"{name} has parts of {dtype} and of {part.dtype}: they must have one dtype")
        if not shape or shape[:-1] != rows:
            raise ValueError(f"{name} has a part of the shape {list(shape)}: all must be (*rows, length)")
        if getattr(part, "device", None) != device:
            raise ValueError(f"{name} has parts on {device} and on {part.device}: they must be on one device")
        lengths.append(shape[-1])
    return parts, lengths


def _common_lengths(id_lengths: list[int], value_lengths: list[int]) -> list[int]:
    """Returns, for each part, the number of slots that have both a value and an id. Its other slots count as empty."""
    if len(id_lengths) != len(value_lengths):
        raise ValueError(f"ids has {len(id_lengths)} parts: it must have {len(value_lengths)}, as values has")
    if max(id_lengths) < max(value_lengths):
        raise ValueError(
            f"ids has parts of at most {max(id_lengths)} items: one must have {max(value_lengths)}, as in values"
        )
    return [min(id_length, value_length) for id_length, value_length in zip(id_lengths, value_lengths, strict=True)]


def _can_read_elements(framework: Framework, x: Any) -> bool:
    """Returns whether Python can read the elements of `x`. It cannot in a trace, in `vmap` or during graph capture."""
    return not is_compiling() and framework.dispatch_path(x, None) == "direct" and not framework.is_capturing(x)


def _expect_empty_surplus(
    framework: Framework, id_parts: Sequence[Any], id_lengths: list[int], value_lengths: list[int]
) -> None:
    """Raises unless all surplus ids mark empty slots. This synchronises, and skips ids that Python cannot read."""
    for part, length in enumerate(value_lengths):
        ids = id_parts[part]
        if id_lengths[part] <= length or not _can_read_elements(framework, ids):
            continue
        if math.prod(ids.shape) == 0:
            continue
        empty_id = _EMPTY_IDS.get(framework.dtype_name(ids.dtype), -1)
        with framework.device_context(ids):
            surplus = framework.converted(ids[..., length:], "int64")
            if (surplus != empty_id).max():
                counts = f"part {part} has {ids.shape[-1]} ids and {length} values"
                raise ValueError(f"{counts}: an id without a value must be {empty_id}, an empty place")


def _truncate(parts: Sequence[Any], old_lengths: list[int], new_lengths: list[int]) -> list[Any]:
    """Truncates each part from its entry in `old_lengths` to its entry in `new_lengths`."""
    return [
        part[..., :new] if old > new else part for part, old, new in zip(parts, old_lengths, new_lengths, strict=True)
    ]


def _concatenate_stacks(framework: Framework, stacks: Sequence[Any], length: int) -> Any:
    """Concatenates `stacks` along their first dimension, and pads their rows to `length` with empty slots."""
    return framework.concatenate_padded(stacks, length, _EMPTY_IDS.get(framework.dtype_name(stacks[0].dtype), 0))


def _stack(framework: Framework, parts: Sequence[Any], lengths: list[int]) -> Any:
    """Stacks `parts` along a new first dimension, and pads the shorter ones with empty slots."""
    longest = max(lengths)
    with framework.device_context(parts[0]):
        if all(length == longest for length in lengths) and framework.can_stack(parts):
            return framework.module.stack(list(parts))
        return _concatenate_stacks(framework, [part[None] for part in parts], longest)


def _stack_pieces(framework: Framework, parts: Sequence[Any], length: int) -> Any:
    """Splits each part into pieces of `length`, pads its last piece, and stacks all pieces in their original order."""
    stacks = []
    with framework.device_context(parts[0]):
        for part in parts:
            full_pieces = part.shape[-1] // length
            tail_start = full_pieces * length
            if full_pieces > 0:
                pieces = part[..., :tail_start].reshape((*part.shape[:-1], full_pieces, length))
                stacks.append(framework.move_dim(pieces, -2, 0))
            if tail_start < part.shape[-1]:
                stacks.append(part[None, ..., tail_start:])
        return _concatenate_stacks(framework, stacks, length)


def _repeat_offsets(framework: Framework, id_offsets: Any, counts: list[int]) -> Any:
    """Repeats each part's id offset once for each of its pieces. Other types are left to the native module to check."""
    is_list = isinstance(id_offsets, (list, tuple))
    if not is_list and not isinstance(id_offsets, framework.array):
        return id_offsets
    offsets: Any = id_offsets
    shape = [len(offsets)] if is_list else list(offsets.shape)
    if shape != [len(counts)]:
        raise ValueError(f"id_offsets has the shape {shape}: it must be [{len(counts)}]")
    if is_list:
        return [offset for offset, count in zip(offsets, counts, strict=True) for _ in range(count)]
    offsets = framework.readable("id_offsets", offsets)
    with framework.device_context(offsets):
        repeated = [
            framework.module.broadcast_to(offsets[part : part + 1], (count,)) for part, count in enumerate(counts)
        ]
        return framework.concatenated(repeated, 0)
