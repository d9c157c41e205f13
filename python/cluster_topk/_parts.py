"""The results of several calls as the arrays that `merge` reads, of the shape `(parts, *rows, length)`."""

from collections.abc import Sequence
from typing import Any

from ._frameworks import Framework, framework_of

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
            raise ValueError(f"values has parts of {min(lengths)} to {longest} items: ids must be a list of such parts")
        return _stacked(framework, values, longest), ids, id_offsets
    _expect_lengths(_lengths(framework, "ids", ids), lengths)
    total = sum(lengths)
    if len(lengths) * longest <= 2 * total:
        return _stacked(framework, values, longest), _stacked(framework, ids, longest), id_offsets
    # Padded to the longest, the parts would be mostly empty. Pieces of the mean length are at most half empty.
    length = (total + len(lengths) - 1) // len(lengths)
    counts = [(each + length - 1) // length for each in lengths]
    id_offsets = _repeated(framework, id_offsets, counts)
    return _in_pieces(framework, values, length, counts), _in_pieces(framework, ids, length, counts), id_offsets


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


def _expect_lengths(of_ids: list[int], of_values: list[int]) -> None:
    if len(of_ids) != len(of_values):
        raise ValueError(f"ids has {len(of_ids)} parts: it must have {len(of_values)}, as values has")
    for part, (ids, values) in enumerate(zip(of_ids, of_values, strict=True)):
        if ids != values:
            raise ValueError(f"part {part} has {ids} ids and {values} values: it must have an id for each value")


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
