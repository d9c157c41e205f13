"""`topk` and `select` of a `DTensor`."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from .. import private
from ..calls.determinism import deterministic_options
from ..calls.operands import TOPK_LIMIT, expect_k, wrap_dim
from ..calls.selection import RESULTS
from ..framework import TORCH
from ..probes import is_compiling
from .arguments import expect_no_outputs, local_options, make_rows
from .order import in_default_order
from .replicated import Check, check_replicated
from .split import SplitRows, sends_candidates
from .strided import call_eagerly, is_strided

_assert = private.ASSERT.get()
# These results have a dimension for the items of a row. The others have one element for each row.
_PER_ITEM_RESULTS = ("values", "indices", "raw_indices")
# With only these options, each shard's best `k` items determine all results except `tie_counts`.
_CANDIDATE_OPTIONS = ("by_magnitude", "nans", "determinism", "tie_break", "order", "index_dtype", "mask")
# The arguments whose values the CPU engine checks against a range.
_RANGE_CHECKED = ("lengths", "starts", "ends", "ks", "mask_rows", "index_offsets", "page_table", "page_rows")


def _device_independent_options(options: dict[str, Any]) -> dict[str, Any]:
    """Returns options under which every device selects the same elements. Invalid options are left to raise later."""
    options = dict(options)
    # A tie-break combined with a weaker determinism is an error, which a stronger determinism would hide.
    has_tie_break = options.get("tie_break") not in (None, "unspecified")
    if options.get("determinism") in ("run_to_run", "not_guaranteed") and not has_tie_break:
        options["determinism"] = "gpu_to_gpu"
    # Without a tie-break, only GPUs of the same architecture agree.
    if options.get("tie_break") == "unspecified":
        options["tie_break"] = "prefer_smaller_index"
    return options


def _indices_at(indices: Tensor, dim: int, slots: Tensor) -> Tensor:
    """Gathers `indices` at `slots`, in the dtype of `slots`. A padding slot, with all bits set, stays padding."""
    signed = slots.int()
    return indices.gather(dim, signed.clamp(min=0).long()).where(signed >= 0, -1).to(slots.dtype)


def _expect_k_within_rows(k: int, shard_lengths: Tensor, length_in_shape: int) -> None:
    """Raises the error of `topk` if `k` exceeds the true row length, which the tensor's shape may misstate."""
    length = shard_lengths.sum()
    # Reading the length synchronises a GPU, so do it only if the call is about to raise. A trace cannot read it at all.
    reads_length = TORCH.is_plain_on_cpu(length) or (TORCH.is_plain_on_gpu(length) and k > length_in_shape)
    expect_k(k, int(length) if reads_length else length_in_shape, TOPK_LIMIT)
    _assert(length >= k, "k must be at most the length of a row")


def select(
    function: Callable[..., Any], select_plain: Callable[..., Any], check: Check, x: Any, outputs: Any, arguments: Any
) -> list[Any]:
    """Runs `function`, which is the public `topk` or `select`, on the `DTensor` `x`.

    `outputs` holds the keywords that request results, and `arguments` all others. `select_plain` is always the public
    `select`, which finds a shard's candidates.
    """
    if is_compiling() and is_strided(x.placements):
        return list(call_eagerly(select, function, select_plain, check, x, outputs, arguments))
    options = dict(arguments)
    k, dim, largest, sorted = options.pop("k"), options.pop("dim"), options.pop("largest"), options.pop("sorted")
    expect_no_outputs(outputs)
    x, dim = in_default_order(x), wrap_dim(x, dim)
    needs_full_rows = any(options[name] is not None for name in options if name not in _CANDIDATE_OPTIONS)
    is_split = not needs_full_rows and outputs.get("tie_counts", False) is False and sends_candidates(x, dim, k)
    rows = SplitRows(x, dim, k) if is_split else make_rows(x, dim)
    check_replicated(check, rows, arguments, _RANGE_CHECKED)
    options = local_options(rows, options)
    # Ranks with the same rows must get the same results.
    if any(each.is_replicate() and x.device_mesh.size(axis) > 1 for axis, each in enumerate(rows.item_placements)):
        sorted, options = deterministic_options(rows.keys, k, sorted, _device_independent_options(options))
    if isinstance(rows, SplitRows):
        # Candidates are sorted by index, so that ties and the output order come out as they would for the full row.
        shard_options = {**options, "order": "sorted_by_index", "index_dtype": torch.int32}
        candidates = rows.shards.exchange_candidates(*select_plain(rows.keys, k, dim, largest, **shard_options)[:2])
        if function is not select_plain:
            _expect_k_within_rows(k, candidates.shard_lengths, x.shape[dim])
        # A short or masked shard has sent padding, which must not tie with the worst keys.
        options["mask"] = candidates.indices >= 0
        results = list(function(candidates.keys, k, dim, largest, sorted, **outputs, **options))
        for position, part in enumerate(results):
            if part is not None and RESULTS[position] in ("indices", "raw_indices"):
                results[position] = _indices_at(candidates.indices, dim, part)
    else:
        results = function(rows.keys, k, dim, largest, sorted, **outputs, **options)
    return [
        None if part is None else rows.to_dtensor(part, has_items=RESULTS[position] in _PER_ITEM_RESULTS)
        for position, part in enumerate(results)
    ]
