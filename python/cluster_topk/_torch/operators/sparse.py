"""The operators `sparsify` and `topk_packed`, and the functions that call them."""

from typing import Any

import torch
from torch import Tensor

from ..._arguments.masks import broadcasts
from ..._frameworks.sparse_calls import run_sparsify, run_topk_packed
from ..calls.operands import ROW_LIMIT, copy_out, expect_k, expect_tensor, length_along, to_operand, wrap_dim
from ..derivatives.kept import kept_elements, packed_with_gradient
from ..framework import TORCH
from .batching import InDims, align_with_batch, batch_first, expand_mask_to_rows, loop_over_batch, stack_results
from .definition import define
from .lean import register_lean

_RANKING_PARAMETERS = "bool largest, bool by_magnitude, str nans, str tie_break"
# The public `sparsify` always passes `preserve_format`. A saved program that omits it expects a contiguous result.
_SPARSIFY_SCHEMA = (
    f"(Tensor x, SymInt k, Tensor? ks, Tensor? mask=None, *, SymInt? dim, bool flags, {_RANKING_PARAMETERS}, "
    "bool preserve_format=False) -> Tensor"
)
_PACKED_SCHEMA = (
    "(Tensor x, SymInt k, Tensor offsets, Tensor? ks, Tensor? mask=None, *, SymInt? size, SymInt? max_length, "
    f"bool global_indices, {_RANKING_PARAMETERS}, str order) -> (Tensor, Tensor, Tensor)"
)


def _sparsify(x: Tensor, k: int, ks: Any, mask: Any = None, **options: Any) -> Any:
    return run_sparsify(TORCH, x, {"k": k, "ks": ks, "mask": mask, "out": None, "preserve_format": False, **options})


def _topk_packed(x: Tensor, k: int, offsets: Tensor, ks: Any, mask: Any = None, **options: Any) -> Any:
    return run_topk_packed(TORCH, x, {"k": k, "offsets": offsets, "ks": ks, "mask": mask, **options})


def _fake_sparsify(x: Tensor, k: int, *arrays: Any, dim: Any, flags: bool, **options: Any) -> Tensor:
    expect_k(k, x.numel() if dim is None else length_along(x, dim), ROW_LIMIT)
    memory_format = torch.preserve_format if options.get("preserve_format") else torch.contiguous_format
    return torch.empty_like(x, dtype=torch.bool if flags else x.dtype, memory_format=memory_format)


def _fake_packed(x: Tensor, k: int, offsets: Tensor, *arrays: Any, size: Any, **options: Any) -> Any:
    if size is None:
        size = torch.library.get_ctx().new_dynamic_size()
    values = x.new_empty(size)
    indices = x.new_empty(size, dtype=torch.int64)
    item_offsets = x.new_empty(max(offsets.shape[0], 1), dtype=torch.int64)
    return values, indices, item_offsets


def _sparsify_with_gradient(no_grad_op: Any, x: Tensor, *arguments: Any, flags: bool, **options: Any) -> Tensor:
    # Ask for flags, because the sparse result cannot distinguish a kept zero from a dropped element.
    is_kept = no_grad_op(x, *arguments, flags=True, **options)
    return is_kept if flags else kept_elements(x, is_kept)


def _vmap_sparsify(operator: Any, info: Any, in_dims: InDims, *arguments: Any, dim: int | None, **options: Any) -> Any:
    x, k, ks, *masks = batch_first(info.batch_size, in_dims, arguments)
    mask = masks[0] if masks else None
    key_dim = None if dim is None else wrap_dim(x, dim, batched=1) + 1
    if key_dim is not None and x.dim() > 1:
        return operator(x, k, ks, expand_mask_to_rows(mask, x, key_dim), dim=key_dim, **options), 0
    # `dim` is None or the examples are scalars, so each example of the batch is flattened into one row.
    if mask is not None and mask.dtype == torch.bool and broadcasts(mask.shape[1:], x.shape[1:]):
        mask = align_with_batch(mask, x).expand(x.shape)
    if mask is not None and mask.shape == x.shape:
        mask = mask.unsqueeze(1).flatten(1)
    rows = x.unsqueeze(1).flatten(1)
    return operator(rows, k, ks, expand_mask_to_rows(mask, rows, 1), dim=1, **options).view(x.shape), 0


def _vmap_packed(operator: Any, info: Any, in_dims: InDims, *arguments: Any, **options: Any) -> Any:
    results = loop_over_batch(operator, info.batch_size, batch_first(info.batch_size, in_dims, arguments), options)
    if any(values.shape != results[0][0].shape for values, _, _ in results):
        raise ValueError("within vmap the packed results differ in their numbers of items: pass a size")
    return stack_results(results), 0


define("sparsify", _sparsify, _fake_sparsify, _vmap_sparsify, _sparsify_with_gradient, schema=_SPARSIFY_SCHEMA)
register_lean("sparsify", _sparsify)
define("topk_packed", _topk_packed, _fake_packed, _vmap_packed, packed_with_gradient, schema=_PACKED_SCHEMA)


def sparsify(x: Tensor, k: int, ks: Any, mask: Any, out: Any, **options: Any) -> Any:
    if out is not None:
        expect_tensor("out", out)
    operands = x, k, to_operand("ks", ks, x), to_operand("mask", mask, x)
    return copy_out([torch.ops.cluster_topk.sparsify.default(*operands, **options)], {"out": out})[0]


def topk_packed(x: Tensor, k: int, offsets: Any, ks: Any, mask: Any, **options: Any) -> Any:
    offsets = to_operand("offsets", offsets, x, is_required=True)
    operands = x, k, offsets, to_operand("ks", ks, x), to_operand("mask", mask, x)
    return torch.ops.cluster_topk.topk_packed.default(*operands, **options)
