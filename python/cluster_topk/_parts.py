"""The results of several calls as the arrays that `merge` reads, of the shape `(parts, *rows, length)`."""

import math
from collections.abc import Sequence
from typing import Any

from ._frameworks import Framework, framework_of, is_compiling, looked_up

_EMPTY_IDS = {"int64": -1, "int32": -1, "uint32": 2**32 - 1}


def joined(values: Any, ids: Any, id_offsets: Any) -> tuple[Any, Any, Any]:
    """The three arguments, with an array for each list of parts."""
    are_ids_listed = isinstance(ids, (list, tuple)) and len(ids) > 0 and len(getattr(ids[0], "shape", ())) > 0
    if not isinstance(values, (list, tuple)):
        if are_ids_listed:
            framework = framework_of("values", values)
            ids = _stacked(framework, ids, max(_lengths(framework, "ids", ids)))
        return values, ids, id_offsets
    framework = framework_of("values[0]", values[0])
    lengths = _lengths(framework, "values", values)
    longest = max(lengths)
    if not are_ids_listed:
        if min(lengths) < longest and ids is not None:
            ids = framework.listed(values[0], "ids", ids, "int64") if isinstance(ids, (list, tuple)) else ids
            # The native module says what is wrong with any other.
            if issubclass(type(ids), framework.array) and ids.shape == (len(values), *values[0].shape[:-1], longest):
                for part, length in enumerate(lengths):
                    _expect_no_surplus(framework, part, ids[part], length)
        return _stacked(framework, values, longest), ids, id_offsets
    lengths = _common_lengths(framework, ids, lengths)
    values, ids = _cut(values, lengths), _cut(ids, lengths)
    longest, total = max(lengths), sum(lengths)
    if len(lengths) * longest <= 2 * total:
        return _stacked(framework, values, longest), _stacked(framework, ids, longest), id_offsets
    # Padded to the longest, the parts would be mostly empty. Pieces of the mean length are at most half empty.
    length = (total + len(lengths) - 1) // len(lengths)
    counts = [(each + length - 1) // length for each in lengths]
    id_offsets = _repeated(framework, id_offsets, counts)
    return _in_pieces(framework, values, length, counts), _in_pieces(framework, ids, length, counts), id_offsets


def with_signed_padding(framework: Framework, ids: Any) -> Any:
    """Ids of uint32 as int64, with -1 for their empty places. Any others as they are."""
    if not issubclass(type(ids), framework.array) or looked_up("ids", ids).dtype_name(ids.dtype) != "uint32":
        return ids
    with framework.working(ids):
        wide = framework.converted(ids, "int64")
        return framework.module.where(wide != _EMPTY_IDS["uint32"], wide, -1)


def _lengths(framework: Framework, name: str, parts: Sequence[Any]) -> list[int]:
    """Those of parts that agree in all else."""
    first = parts[0]
    for part in parts:
        if not isinstance(part, framework.array):
            raise TypeError(f"{name} holds a {type(part)}: all its parts must be of {framework.array}")
    for part in parts:
        if part.dtype != first.dtype:
            raise TypeError(f"{name} has parts of {first.dtype} and of {part.dtype}: they must have one dtype")
        if not part.shape or part.shape[:-1] != first.shape[:-1]:
            raise ValueError(f"{name} has a part of the shape {list(part.shape)}: all must be (*rows, length)")
        if getattr(part, "device", None) != getattr(first, "device", None):
            raise ValueError(f"{name} has parts on {first.device} and on {part.device}: they must be on one device")
    return [part.shape[-1] for part in parts]


def _common_lengths(framework: Framework, ids: Sequence[Any], of_values: list[int]) -> list[int]:
    """How many places of each part have both a value and an id. The others are empty."""
    of_ids = _lengths(framework, "ids", ids)
    if len(of_ids) != len(of_values):
        raise ValueError(f"ids has {len(of_ids)} parts: it must have {len(of_values)}, as values has")
    if max(of_ids) < max(of_values):
        raise ValueError(f"ids has parts of at most {max(of_ids)} items: one must have {max(of_values)}, as in values")
    for part, length in enumerate(of_values):
        _expect_no_surplus(framework, part, ids[part], length)
    return [min(one, other) for one, other in zip(of_ids, of_values, strict=True)]


def _expect_no_surplus(framework: Framework, part: int, ids: Any, length: int) -> None:
    """Refuses ids behind the `length` values of a part, unless they are empty places. For those a GPU is waited for."""
    if ids.shape[-1] <= length or not math.prod(ids.shape):
        return
    counts = f"part {part} has {ids.shape[-1]} ids and {length} values"
    if is_compiling() or framework.needs_operator(ids, None) or framework.is_capturing(ids):
        raise ValueError(f"{counts}: surplus ids cannot be read in a trace, in vmap or in a CUDA graph. Cut them off")
    empty = _EMPTY_IDS.get(framework.dtype_name(ids.dtype), -1)
    with framework.working(ids):
        if (framework.converted(ids[..., length:], "int64") != empty).max():
            raise ValueError(f"{counts}: an id without a value must be {empty}, an empty place")


def _cut(parts: Sequence[Any], lengths: list[int]) -> list[Any]:
    return [
        part[..., :length] if part.shape[-1] > length else part for part, length in zip(parts, lengths, strict=True)
    ]


def _empty_places(framework: Framework, like: Any, count: int, length: int) -> Any:
    dtype = framework.dtype_name(like.dtype)
    return framework.allocate(like, (count, *like.shape[:-1], length), dtype, _EMPTY_IDS.get(dtype, 0))


def _stacked(framework: Framework, parts: Sequence[Any], longest: int) -> Any:
    """Shorter parts end in empty places."""
    with framework.working(parts[0]):
        if all(part.shape[-1] == longest for part in parts) and framework.can_stack(parts):
            return framework.module.stack(list(parts))
        whole = _empty_places(framework, parts[0], len(parts), longest)
        for place, part in enumerate(parts):
            whole[place, ..., : part.shape[-1]] = part
        return whole


def _in_pieces(framework: Framework, parts: Sequence[Any], length: int, counts: list[int]) -> Any:
    """Each part cut into its count of pieces, the last of which may end in empty places. The items keep their order."""
    with framework.working(parts[0]):
        whole = _empty_places(framework, parts[0], sum(counts), length)
        place = 0
        for part, count in zip(parts, counts, strict=True):
            full = part.shape[-1] // length
            if full > 0:
                pieces = part[..., : full * length].reshape((*part.shape[:-1], full, length))
                whole[place : place + full] = framework.moved_first(pieces, -2)
            if full < count:
                whole[place + full, ..., : part.shape[-1] - full * length] = part[..., full * length :]
            place += count
        return whole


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
    with framework.working(given):
        repeated = framework.allocate(given, (sum(counts),), framework.dtype_name(given.dtype), None)
        place = 0
        for part, count in enumerate(counts):
            repeated[place : place + count] = given[part : part + 1]
            place += count
        return repeated
