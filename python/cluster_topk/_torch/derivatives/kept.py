"""The derivatives of the elements that `sparsify`, `filter_logits` and `topk_packed` keep."""

from typing import Any

import torch
from torch import Tensor

from ..calls.determinism import deterministic_order
from .items import gather_items


def kept_elements(x: Tensor, is_kept: Tensor) -> Tensor:
    """Returns a differentiable result of `sparsify`. It and its gradient get the memory format of `is_kept`."""
    return x.where(is_kept, 0)


def kept_logits(logits: Tensor, is_kept: Tensor) -> Tensor:
    """Returns a differentiable result of `filter_logits`."""
    return logits.where(is_kept, -torch.inf).contiguous()


def packed_with_gradient(
    plain: Any, x: Tensor, k: int, offsets: Tensor, *arrays: Any, global_indices: bool, **options: Any
) -> Any:
    """Runs `topk_packed` with differentiable values. `plain` runs the same operator without derivatives."""
    options["order"] = deterministic_order(x, options["order"])
    values, indices, item_offsets = plain(x, k, offsets, *arrays, global_indices=True, **options)
    values = gather_items(x, 0, indices.clone(), values)
    if not global_indices and offsets.numel():
        begins = offsets.long().contiguous()
        rows = torch.searchsorted(begins, indices, right=True) - 1
        indices = (indices - begins[rows]).where(indices >= 0, indices)
    return values, indices, item_offsets
