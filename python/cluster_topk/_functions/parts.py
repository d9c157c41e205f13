"""The results of several calls as the arrays that `merge` reads, of the shape `(parts, *rows, length)`."""

import math
from collections.abc import Sequence
from typing import Any

from .. import _native
from .._arguments.scalars import expect_length, expect_within_limit
from .._frameworks import Framework, get_framework
from .._torch.probes import is_compiling

_EMPTY_IDS = {"int64": -1, "int32": -1, "uint32": 2**32 - 1}


def joined(values: Any, ids: Any, id_offsets: Any) -> tuple[Any, Any, Any]:
    """The three arguments, with one array in place of each list of parts."""
    if not isinstance(values, (list, tuple)):
        if is_list_of_arrays(ids):
            framework = get_framework("values", values)
            ids, lengths = _checked(framework, "ids", ids)
            _expect_limits(ids[0], lengths)
            ids = _stacked(framework, ids, lengths)
        return values, ids, id_offsets

    framework = get_framework("values[0]", values[0])
    if isinstance(ids, (list, tuple)) and (stacks := _stacked_if_alike(framework, values, ids)):
        return *stacks, id_offsets
    values, lengths = _checked(framework, "values", values)
    _expect_limits(values[0], lengths)
    if is_list_of_arrays(ids):
        return _joined_lists(framework, values, lengths, ids, id_offsets)

    # One array has the ids of all parts. If the parts differ in length, the shorter ones have surplus ids.
    longest = max(lengths)
    if min(lengths) < longest:
        if isinstance(ids, (list, tuple)):
            ids = framework.listed(values[0], "ids", ids, "int64")
        shape = (len(values), *values[0].shape[:-1], longest)
        # The native module says what is wrong with any other `ids`.
        if issubclass(type(ids), framework.array) and ids.shape == shape:
            ids = framework.readable("ids", ids)
            id_parts = [ids[part] for part in range(len(values))]
            if not _can_read(framework, ids):
                # This cuts the surplus off, so that the padding of the values is never selected.
                return _joined_lists(framework, values, lengths, id_parts, id_offsets)
            _expect_empty_surplus(framework, id_parts, [longest] * len(lengths), lengths)
    return _stacked(framework, values, lengths), ids, id_offsets


def _stacked_if_alike(framework: Framework, values: Sequence[Any], ids: Sequence[Any]) -> tuple[Any, Any] | None:
    """For the usual lists on the CPU, whose checks in Python would take longer than a merge of short parts."""
    parts = [*values, *ids]
    if len(values) != len(ids) or not framework.are_plain_on_cpu(parts):
        return None
    shape = values[0].shape
    if not shape or any(part.shape != shape for part in parts):
        return None
    _expect_limits(values[0], [len(values) * shape[-1]])
    of_values = _native.stack_alike(framework, list(values))
    of_ids = None if of_values is None else _native.stack_alike(framework, list(ids))
    return None if of_ids is None else (of_values, of_ids)


def _expect_limits(first: Any, lengths: list[int]) -> None:
    """Refuses too many rows, or too long ones, before the parts are copied."""
    expect_length(sum(lengths))
    expect_within_limit("the number of rows", math.prod(first.shape[:-1]))


def is_list_of_arrays(ids: Any) -> bool:
    """Ids may also be a list of numbers, or of lists."""
    if not isinstance(ids, (list, tuple)) or not ids:
        return False
    return len(getattr(ids[0], "shape", ())) > 0


def _joined_lists(
    framework: Framework, values: Sequence[Any], value_lengths: list[int], ids: Sequence[Any], id_offsets: Any
) -> tuple[Any, Any, Any]:
    """`joined` for a list of values and a list of ids."""
    ids, id_lengths = _checked(framework, "ids", ids)
    lengths = _common_lengths(id_lengths, value_lengths)
    _expect_empty_surplus(framework, ids, id_lengths, value_lengths)
    values = _cut(values, value_lengths, lengths)
    ids = _cut(ids, id_lengths, lengths)
    total = sum(lengths)
    if len(lengths) * max(lengths) <= 2 * total:
        return _stacked(framework, values, lengths), _stacked(framework, ids, lengths), id_offsets

    # Padded to the longest, the parts would be mostly empty. Pieces of the mean length are at most half empty.
    piece_length = (total + len(lengths) - 1) // len(lengths)
    piece_counts = [(length + piece_length - 1) // piece_length for length in lengths]
    id_offsets = _repeated(framework, id_offsets, piece_counts)
    value_pieces = _in_pieces(framework, values, piece_length)
    id_pieces = _in_pieces(framework, ids, piece_length)
    return value_pieces, id_pieces, id_offsets


def _checked(framework: Framework, name: str, parts: Sequence[Any]) -> tuple[Sequence[Any], list[int]]:
    """The parts, ready for the framework's functions, and their lengths. Refuses parts that differ in anything else."""
    for part in parts:
        if not isinstance(part, framework.array):
            raise TypeError(f"{name} holds a {type(part)}: all its parts must be of {framework.array}")
    parts = framework.readable_parts(name, parts)
    first = parts[0]
    dtype = first.dtype
    rows = first.shape[:-1]
    device = getattr(first, "device", None)
    lengths = []
    # Each look at a tensor shows in the time of a call with many parts.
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
    """How many places of each part have both a value and an id. The others are empty."""
    if len(id_lengths) != len(value_lengths):
        raise ValueError(f"ids has {len(id_lengths)} parts: it must have {len(value_lengths)}, as values has")
    if max(id_lengths) < max(value_lengths):
        raise ValueError(
            f"ids has parts of at most {max(id_lengths)} items: one must have {max(value_lengths)}, as in values"
        )
    return [min(one, other) for one, other in zip(id_lengths, value_lengths, strict=True)]


def _can_read(framework: Framework, x: Any) -> bool:
    """Whether the host can see the elements: not in a trace, in `vmap` or in a CUDA graph."""
    return not is_compiling() and framework.dispatch_path(x, None) == "direct" and not framework.is_capturing(x)


def _expect_empty_surplus(
    framework: Framework, id_parts: Sequence[Any], id_lengths: list[int], value_lengths: list[int]
) -> None:
    """Refuses ids behind the values of a part, unless they are empty places or cannot be read. Waits for a GPU."""
    for part, length in enumerate(value_lengths):
        ids = id_parts[part]
        if id_lengths[part] <= length or not _can_read(framework, ids):
            continue
        if math.prod(ids.shape) == 0:
            continue
        empty = _EMPTY_IDS.get(framework.dtype_name(ids.dtype), -1)
        with framework.device_context(ids):
            surplus = framework.converted(ids[..., length:], "int64")
            if (surplus != empty).max():
                counts = f"part {part} has {ids.shape[-1]} ids and {length} values"
                raise ValueError(f"{counts}: an id without a value must be {empty}, an empty place")


def _cut(parts: Sequence[Any], present: list[int], lengths: list[int]) -> list[Any]:
    """Each part, which has its `present` length, without the places behind its new one."""
    return [
        part[..., :length] if now > length else part for part, now, length in zip(parts, present, lengths, strict=True)
    ]


def _piled(framework: Framework, piles: Sequence[Any], length: int) -> Any:
    """One array of piles of lists, each of the shape `(lists, *rows, length)`. Shorter lists end in empty places."""
    return framework.concatenate_padded(piles, length, _EMPTY_IDS.get(framework.dtype_name(piles[0].dtype), 0))


def _stacked(framework: Framework, parts: Sequence[Any], lengths: list[int]) -> Any:
    """The parts as one array."""
    longest = max(lengths)
    with framework.device_context(parts[0]):
        if all(length == longest for length in lengths) and framework.can_stack(parts):
            return framework.module.stack(list(parts))
        return _piled(framework, [part[None] for part in parts], longest)


def _in_pieces(framework: Framework, parts: Sequence[Any], length: int) -> Any:
    """Each part cut into pieces of that length, the last of which may be shorter. The items keep their order."""
    piles = []
    with framework.device_context(parts[0]):
        for part in parts:
            full_pieces = part.shape[-1] // length
            in_full_pieces = full_pieces * length
            if full_pieces > 0:
                pieces = part[..., :in_full_pieces].reshape((*part.shape[:-1], full_pieces, length))
                piles.append(framework.move_dim(pieces, -2, 0))
            if in_full_pieces < part.shape[-1]:
                piles.append(part[None, ..., in_full_pieces:])
        return _piled(framework, piles, length)


def _repeated(framework: Framework, id_offsets: Any, counts: list[int]) -> Any:
    """The offset of each piece. The native module says what is wrong with any other class."""
    is_list = isinstance(id_offsets, (list, tuple))
    if not is_list and not isinstance(id_offsets, framework.array):
        return id_offsets
    given: Any = id_offsets
    shape = [len(given)] if is_list else list(given.shape)
    if shape != [len(counts)]:
        raise ValueError(f"id_offsets has the shape {shape}: it must be [{len(counts)}]")
    if is_list:
        return [offset for offset, count in zip(given, counts, strict=True) for _ in range(count)]
    given = framework.readable("id_offsets", given)
    with framework.device_context(given):
        each = [framework.module.broadcast_to(given[part : part + 1], (count,)) for part, count in enumerate(counts)]
        return framework.concatenated(each, 0)
