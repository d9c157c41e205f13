"""The ranges of the numbers in lists beside an array on a GPU.

The CPU engine refuses a number outside its range. A kernel cannot, and clamps it. But the host has the numbers of a
list, so these checks give the CPU's errors for them, before the list becomes an array. They leave every other fault,
such as a wrong shape or a text in a list, to the code that follows.

A row whose length only the GPU knows counts as having one key.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from .._torch.probes import holds, is_compiling, is_plain_tensor_on_cpu, is_tensor
from .lists import leaves_of
from .scalars import MOST_K, is_integer, is_readable, plain_integer

FLOATS = ("temperature", "min_p", "top_p")
_INDEX_RANGES = {"int32": (-(2**31), 2**31 - 1), "uint32": (0, 2**32 - 1), "int64": (-(2**63), 2**63 - 1)}
_Options = Mapping[str, Any]


def _has_list(options: _Options) -> bool:
    for name in options:  # noqa: SIM110  Every call with options passes here, and a generator shows in its time.
        if isinstance(options[name], (list, tuple)):
            return True
    return False


def _has_numbers_on_host(leaf: Any) -> bool:
    is_on_host = is_plain_tensor_on_cpu(leaf) if is_tensor(leaf) else hasattr(leaf, "__array_interface__")
    return is_on_host and is_readable(leaf)


def _numbers(given: Any) -> list[Any]:
    """The elements of a list, flat, and those of the arrays in it. Compiled code cannot read the latter."""
    if not isinstance(given, (list, tuple)):
        return []
    leaves = leaves_of(given)
    if is_compiling() or all(isinstance(leaf, (int, float)) for leaf in leaves):
        return leaves
    return leaves_of([leaf.tolist() if _has_numbers_on_host(leaf) else leaf for leaf in leaves])


def _integers(given: Any, count: int | None = None) -> list[int] | None:
    """The integers of a list, flat. None for anything else, and unless there are `count` of them."""
    if not isinstance(given, (list, tuple)):
        return None
    numbers = [plain_integer(leaf) for leaf in _numbers(given)]
    are_known = all(is_integer(number) and not _is_outside(number, *_INDEX_RANGES["int64"]) for number in numbers)
    return numbers if are_known and (count is None or holds(len(numbers) == count)) else None


def _integer(given: Any, default: Any) -> Any:
    given = plain_integer(given)
    return given if is_integer(given) else default


def _place(rows: Sequence[int], row: int) -> list[int]:
    """The numbers that index a row."""
    place: list[int] = []
    for size in reversed(rows):
        place, row = [row % size, *place], row // size
    return place


def _entry(name: str, rows: Sequence[int], row: int) -> str:
    return f"{name}{_place(rows, row)}"


def _row(rows: Sequence[int], row: int) -> str:
    return f"row {_place(rows, row) if len(rows) > 1 else row}"


def _is_outside(number: int, least: int, most: int) -> bool:
    return holds(number < least) or holds(number > most)


def _outside(what: str, number: int, least: int, most: int, why: str = "") -> ValueError:
    return ValueError(f"{what} is {number}: it must be from {least} to {most}{why}")


def _too_long(what: str, length: int, most: int) -> ValueError:
    return _outside(what, length, 0, most, ", which x and any max_length allow")


def _beyond_keys(row: str, begin: int, end: int, length: int) -> ValueError:
    return ValueError(f"{row} begins at {begin} and ends at {end}: both must be from 0 to {length}")


def _check_entries(name: str, numbers: list[int] | None, rows: Sequence[int], least: int, most: int) -> None:
    for row, number in enumerate(numbers or []):
        if _is_outside(number, least, most):
            raise _outside(_entry(name, rows, row), number, least, most)


def _between_offsets(length: int, options: _Options) -> list[int] | None:
    offsets = _integers(options["offsets"])
    if offsets is None:
        return None
    for place, offset in enumerate(offsets):
        if _is_outside(offset, 0, length):
            raise _outside(f"offsets[{place}]", offset, 0, length, ", the length of x")
    lengths = [offsets[row + 1] - offsets[row] for row in range(len(offsets) - 1)]
    for row, own in enumerate(lengths):
        if holds(own < 0):
            both = f"offsets[{row}] is {offsets[row]} and offsets[{row + 1}] is {offsets[row + 1]}"
            raise ValueError(f"{both}: they must not decrease")
    return lengths


def _of_windows(length: int, count: int, options: _Options) -> list[int] | None:
    begins, ends = _integers(options["begins"], count), _integers(options.get("ends"), count)
    if begins is None or ends is None:
        _check_entries("begins", begins, [count], 0, length)
        _check_entries("ends", ends, [count], 0, length)
        return None
    lengths = []
    for row in range(count):
        begin, end = begins[row], ends[row]
        is_empty = holds(end <= begin) or holds(end <= 0)
        if not is_empty and (holds(begin < 0) or holds(end > length)):
            raise _beyond_keys(f"row {row}", begin, end, length)
        lengths.append(0 if is_empty else end - begin)
    return lengths


def _of_ragged_rows(length: int, options: _Options) -> tuple[int, list[int] | None]:
    """How many rows there are, and their lengths if the host has them."""
    has_offsets = options.get("offsets") is not None
    cuts = options["offsets" if has_offsets else "begins"]
    count = len(cuts) if isinstance(cuts, (list, tuple)) else math.prod(getattr(cuts, "shape", ()))
    lengths = _between_offsets(length, options) if has_offsets else _of_windows(length, count, options)
    most = _integer(options.get("max_length"), MOST_K)
    for row, own in enumerate(lengths or []):
        if holds(own > most):
            raise _too_long(f"the length of row {row}", own, most)
    return count - 1 if has_offsets else count, lengths


def _of_padded_rows(rows: list[int], length: int, options: _Options) -> list[int] | None:
    """The lengths of rows with `lengths` or `ends`, if the host has them."""
    count, next_n = math.prod(rows), max(_integer(options.get("next_n"), 1), 1)
    are_ends, has_starts = options.get("lengths") is None, options.get("starts") is not None
    sizes = _integers(options["ends" if are_ends else "lengths"], count // next_n)
    starts = _integers(options.get("starts"), count)
    if sizes is None or (are_ends and starts is None) or holds(count % next_n != 0):
        _check_entries("starts", starts, rows, 0, length)
        _check_entries("ends", sizes if are_ends and next_n == 1 else None, rows, 0, length)
        return None
    most = min(length, _integer(options.get("max_length"), length))
    lengths = []
    for row in range(count):
        begin = starts[row] if has_starts and starts is not None else 0
        own = max(sizes[row // next_n] - (next_n - 1 - row % next_n) - (max(begin, 0) if are_ends else 0), 0)
        if starts is not None and (holds(begin < 0) or holds(begin + own > length)):
            raise _beyond_keys(_row(rows, row), begin, begin + own, length)
        if holds(own > most):
            is_entry = not are_ends and next_n == 1
            raise _too_long(_entry("lengths", rows, row) if is_entry else f"the length of {_row(rows, row)}", own, most)
        lengths.append(own)
    return lengths


def _shape_of(table: Any) -> list[int]:
    if isinstance(table, (list, tuple)):
        return [len(table), *(_shape_of(table[0]) if table else [])]
    return list(getattr(table, "shape", ()))


def _check_row_maps(rows: list[int], selecting: list[int], options: _Options) -> None:
    """Only the rows that may select a key need a row of a table."""
    for name, table, least in (("mask_rows", "mask", -1), ("page_rows", "page_table", 0)):
        row_map, shape = _integers(options.get(name), math.prod(rows)), _shape_of(options.get(table))
        if row_map is None or not shape:
            continue
        most = shape[0] - 1 if len(shape) > 1 else 0
        for row in selecting:
            # Any negative row of a mask allows all keys.
            if holds(row_map[row] > most) or (name == "page_rows" and holds(row_map[row] < 0)):
                raise _outside(_entry(name, rows, row), row_map[row], least, most)


def _check_indices(rows: list[int], lengths: dict[int, int], options: _Options, dtype: str) -> None:
    """Refuses keys without a place in the page table, or with an index that the `dtype` cannot hold.

    `lengths` are those of the rows that may select a key.
    """
    count, given = math.prod(rows), options.get("index_offsets")
    page_size, table = _integer(options.get("page_size"), 0), _shape_of(options.get("page_table"))
    is_paged = bool(table) and holds(page_size > 0)
    if is_paged and given is None:
        needed = (max([0, *lengths.values()]) + page_size - 1) // page_size
        if holds(table[-1] < needed):
            too_short = f"its last dimension is {table[-1]}, and must be at least {needed} for the longest row"
            raise ValueError(f"page_table is too short: {too_short}")
    offsets = [given or 0] * count if given is None or is_integer(given) else _integers(given, count)
    # The keys that are left out may have any index.
    if offsets is None or options.get("mask") is not None or options.get("skip_negative_infinity"):
        return
    entries = _integers(options.get("page_table"), math.prod(table)) if is_paged else None
    page_rows = list(range(count)) if options.get("page_rows") is None else _integers(options["page_rows"], count)
    for row, length in lengths.items():
        first, last = offsets[row], offsets[row] + length - 1
        spans = [(first, last)]
        if is_paged:
            what = f"with its index_offsets, an index of {_row(rows, row)}"
            _check_span(what, first, last, 0, table[-1] * page_size - 1, ", which page_table covers")
            if entries is None or page_rows is None or len(entries) < (page_rows[row] + 1) * table[-1]:
                continue
            spans = []
            for page in range(first // page_size, last // page_size + 1):
                shift = (entries[page_rows[row] * table[-1] + page] - page) * page_size
                spans.append((shift + max(first, page * page_size), shift + min(last, (page + 1) * page_size - 1)))
        for span in spans:
            what = f"after index_offsets and page_table, an index of {_row(rows, row)}"
            _check_span(what, *span, *_INDEX_RANGES[dtype], ", which the dtype of the indices holds")


def _check_span(what: str, first: int, last: int, least: int, most: int, why: str) -> None:
    """Names the first of the numbers from `first` to `last` that is outside the range."""
    if _is_outside(first, least, most):
        raise _outside(what, first, least, most, why)
    if holds(last > most):
        raise _outside(what, most + 1, least, most, why)


def _index_dtype(given: Any) -> str:
    text = str(given)
    return "uint32" if "uint32" in text else "int32" if "int32" in text else "int64"


def check_selection(
    shape: Sequence[int], k: Any, dim: Any, options: _Options, indices: Any = True, *, has_offset_as_array: bool = False
) -> None:
    """For `topk` and `select`. `indices` is the array for them, if the caller has given one.

    With `has_offset_as_array`, a number as `index_offsets` reaches the native module as an array, as a list does.
    """
    has_list = _has_list(options)
    if not has_list and not (has_offset_as_array and is_integer(options.get("index_offsets"))):
        return
    dtype = _index_dtype(getattr(indices, "dtype", options.get("index_dtype")))
    if not has_list and dtype == "int64" and options.get("page_table") is None:
        return
    k, dim = _integer(k, -1), _integer(dim, len(shape))
    if holds(k < 0) or not -len(shape) <= dim < len(shape):
        return
    dim %= len(shape)
    rows, length = [*shape[:dim], *shape[dim + 1 :]], shape[dim]
    if not has_list:
        # All rows are alike to the host, so one stands for all.
        is_whole = all(options.get(name) is None for name in ("offsets", "lengths", "ends"))
        if holds(k > 0) and holds(length > 0) and holds(math.prod(rows) > 0):
            _check_indices([1], {0: length if is_whole else 1}, options, dtype)
        return
    lengths: list[int] | None
    if options.get("offsets") is not None or options.get("begins") is not None:
        if rows:
            return
        count, lengths = _of_ragged_rows(length, options)
        rows = [max(count, 0)]
    elif options.get("lengths") is not None or options.get("ends") is not None:
        lengths = _of_padded_rows(rows, length, options)
    else:
        lengths = [length] * math.prod(rows)
    count = math.prod(rows)
    ks = _integers(options.get("ks"), count)
    _check_entries("ks", ks, rows, 0, k)
    if all(options.get(name) is None for name in ("mask_rows", "page_table", "index_offsets")):
        return
    selecting = {}
    for row in range(count):
        own = 1 if lengths is None else lengths[row]
        if holds(own > 0) and holds((k if ks is None else ks[row]) > 0):
            selecting[row] = own
    _check_row_maps(rows, list(selecting), options)
    _check_indices(rows, selecting, options, dtype)


def _check_sparsify(shape: Sequence[int], arguments: _Options) -> None:
    if arguments["dim"] is not None and isinstance(arguments["ks"], (list, tuple)):
        check_selection(shape, arguments["k"], arguments["dim"], {"ks": arguments["ks"]})


def _check_packed(shape: Sequence[int], arguments: _Options) -> None:
    if len(shape) != 1 or not _has_list(arguments):
        return
    k, size = _integer(arguments["k"], -1), _integer(arguments["size"], None)
    count, lengths = _of_ragged_rows(shape[0], arguments)
    ks = _integers(arguments["ks"], count)
    if holds(k < 0):
        return
    _check_entries("ks", ks, [count], 0, k)
    if size is None or lengths is None or arguments["mask"] is not None or (ks is None) != (arguments["ks"] is None):
        return
    items = sum([min(own, k if ks is None else ks[row]) for row, own in enumerate(lengths)])
    if holds(size >= 0) and holds(size < items):
        raise ValueError(f"size is {size}: it must be at least {items}, the number of items")


def check_filters(shape: Sequence[int], arguments: _Options) -> None:
    if not _has_list(arguments):
        return
    rows = shape[:-1]
    count = math.prod(rows)
    for name in FLOATS:
        numbers = _numbers(arguments[name])
        # The second is the last number that becomes 1 as a float32.
        most, required = (math.inf, "0 or more") if name == "temperature" else (1 + 2**-24, "from 0 to 1")
        for row, number in enumerate(numbers if len(numbers) == count else []):
            if isinstance(number, (int, float)) and not 0 <= number <= most:
                raise ValueError(f"{_entry(name, rows, row)} is {number}: it must be {required}")


# By the name of a job. Each gets the shape of the first argument, and the others by name.
CHECKS: dict[str, Callable[[Sequence[int], _Options], None]] = {
    "sparsify": _check_sparsify,
    "topk_packed": _check_packed,
    "sample": check_filters,
    "filter_logits": check_filters,
}
