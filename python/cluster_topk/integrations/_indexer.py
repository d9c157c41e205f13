"""The *indexer*, or top-k of sparse attention. It writes the indices of each row's best scores, padded with -1."""

from typing import Any

import torch
from torch import Tensor

from .. import _native, select
from .._frameworks import path_and_framework
from .._tuning.indexer_orders import ORDERS
from . import _tuning_table
from ._comparison import ComparableKeys
from ._log import prepare_once, sizes_to_prepare
from ._order import index_order
from ._replacement import fall_back_unless

# The number of rows whose page tables `undo_paging` searches at once.
_CHECK_CHUNK_ROWS = 256
# The kinds of call whose kernels are already loaded. A *kind* is a call's dtype, device, `k`, outputs and option names.
_prepared_kinds: set[tuple[Any, ...]] = set()


def select_into(out: Tensor, scores: Tensor, options: dict[str, Any], raw_indices: Any = False) -> None:
    """Writes the indices of each row's best scores to `out`, whose number of columns is `k`.

    `options` holds options of `select`, and is modified so that a GPU can run the call with one launch. `raw_indices`
    is False, or a tensor for the indices before paging. Ties go to the smaller index in every order of `ORDERS`, so
    the selected items of a row depend only on its scores.

    This runs in every layer of every step, so it reads few tensor attributes: each read adds to the host's time.
    """
    shape = scores.shape
    fall_back_unless(len(shape) == 2 == out.ndim, "scores and indices must have two dimensions")
    max_length = width = shape[1]
    if "page_table" in options:
        table = options["page_table"]
        fall_back_unless(len(table_shape := table.shape) == 2, "the page table must have two dimensions")
        if table_shape[0] > shape[0] and "page_rows" not in options:
            table = table[: shape[0]]
        max_length = min(max_length, table_shape[1] * options["page_size"])
        # `select` would copy a table that has gaps between its rows, so make the gaps part of the rows.
        options["page_table"] = table if table.is_contiguous() else _widen_rows(table, table.stride(0))
    # Keep the caller's `max_length` only if it is positive and tighter than this one.
    if not 0 < options.get("max_length", 0) < max_length:
        options["max_length"] = max_length
    # The serving kernel's fast path loads 16 bytes at a time, even at the end of the last row, so widen the rows to a
    # multiple of 16 bytes. A multiple of 16 keys needs no widening in any dtype.
    if width % 16:
        scores = _widen_rows(scores, width + -width % (16 // scores.element_size()))
    options.update(ORDERS[index_order()])
    prepare_and_select(out, scores, options, raw_indices)


def _widen_rows(x: Tensor, width: int) -> Tensor:
    """Returns a view of `x` whose rows extend into their padding, to `width` columns, or `x` if that is impossible."""
    rows, length = x.shape
    strides = x.stride()
    if not length < width <= strides[0] or strides[1] != 1 or torch.compiler.is_compiling():
        return x
    end = x.storage_offset() + (rows - 1) * strides[0] + width
    return x.as_strided((rows, width), strides) if end * x.element_size() <= x.untyped_storage().nbytes() else x


def prepare_and_select(out: Any, scores: Any, options: Any, raw_indices: Any = False) -> None:
    """Runs `select`. The first call of each kind loads the kernels for all shapes, so that no later request waits."""
    k = out.shape[1]
    is_sorted = "order" in options
    dispatch_path, framework = path_and_framework("scores", scores)
    if dispatch_path != "direct":
        select(scores, k, sorted=is_sorted, values=False, indices=out, raw_indices=raw_indices, **options)
        return
    # Skip `select`, whose parsing of keywords would double the time on the host. The native module takes
    # `(x, k, dim, largest, sorted, options)`, and a flag or an array for each output, in the order of `Selected`.
    outputs = False, out, raw_indices, False, False, False, False
    native_args = framework, (scores, k, -1, True, is_sorted, options), outputs
    kind = scores.dtype, scores.device, k, raw_indices is False, *options
    if kind not in _prepared_kinds and _prepare(*native_args):
        _prepared_kinds.add(kind)
    _native.select(*native_args)
    # The edition is a counter that changes whenever the tuning table does. It is 0 without a table.
    if edition := _native.table_edition():
        _tuning_table.log_table_entry(edition, kind, native_args)
    framework.mark_written((out,) if raw_indices is False else (out, raw_indices))


def _prepare(framework: Any, arguments: Any, outputs: tuple[Any, ...]) -> bool:
    """Loads the kernels that this call needs for any shape. Returns False during compilation or graph capture."""
    scores, k, *_, options = arguments

    def prepare() -> None:
        lengths = sizes_to_prepare(max(scores.shape[1], 2**20))
        shapes = [(rows, length) for rows in sizes_to_prepare(2**16) for length in lengths]
        _native.prepare_select(framework, arguments, outputs, shapes)

    # The options that describe these kernels in the log.
    names = [name for name in options if name not in ("max_length", "page_size", "order")]
    if "order" in options:
        names.append("ascending")
    # The third output is `raw_indices`.
    if outputs[2] is not False:
        names.append("raw_indices")
    return prepare_once(("the indexer", scores.dtype, f"k={k}", *names), scores, prepare)


def indexer_keys(scores: Tensor, out: Tensor, positions: Tensor, starts: Tensor | None = None) -> ComparableKeys:
    """Returns the number of items in each row of `out`, followed by their sorted scores, for `CLUSTER_TOPK_CHECK`.

    `out` is the indexer's output, of which only the padding matters. `positions` holds the same indices before any
    offset or paging, relative to each row's entry in `starts`.
    """
    columns = positions.long() if starts is None else positions.long() + starts[:, None]
    is_item = out != -1
    is_in_bounds = (columns >= 0) & (columns < scores.shape[1])
    keys = scores.gather(1, columns.where(is_in_bounds, 0)).double().where(is_in_bounds, torch.nan)
    keys = keys.where(is_item, -torch.inf).sort(descending=True).values
    return ComparableKeys(torch.cat([is_item.sum(1, keepdim=True).double(), keys], 1))


def undo_paging(
    slots: Tensor, table: Tensor, page_size: int, lengths: Tensor, page_rows: Tensor | None = None
) -> Tensor:
    """Maps paged indices (`slots`) back to positions in the row. A slot outside the row's pages gives -1."""
    positions = torch.empty_like(slots, dtype=torch.int64)
    for start in range(0, len(slots), _CHECK_CHUNK_ROWS):
        rows = slice(start, min(start + _CHECK_CHUNK_ROWS, len(slots)))
        entries = table[rows if page_rows is None else page_rows[rows].long()].long()
        # Entries past the row's length are stale and may duplicate valid entries, so give them an impossible value.
        is_used = torch.arange(table.shape[1], device=table.device) * page_size < lengths[rows, None]
        entries, logical_pages = entries.where(is_used, 2**62).sort()
        physical_pages = slots[rows].long() // page_size
        matches = torch.searchsorted(entries, physical_pages.contiguous()).clamp(max=table.shape[1] - 1)
        unpaged = logical_pages.gather(1, matches) * page_size + slots[rows] % page_size
        positions[rows] = unpaged.where(entries.gather(1, matches) == physical_pages, -1)
    return positions
