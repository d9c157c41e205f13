"""The operator `merge`, the function that calls it, and the graph break for adding to an accumulator."""

from typing import Any

import torch
from torch import Tensor

from ... import _native
from ..._arguments.scalars import MAX_K
from ..calls.derivative_errors import expect_no_gradient, with_failing_backward
from ..calls.operands import expect_k, to_operand
from ..framework import TORCH
from .batching import InDims, batch_first, loop_over_batch, stack_results
from .definition import define


def _merge(
    values: Tensor,
    ids: Tensor,
    k: int,
    id_offsets: Tensor | None = None,
    *,
    largest: bool = True,
    nans: str = "largest",
    by_magnitude: bool = False,
) -> tuple[Tensor, Tensor]:
    best_values, best_ids = _native.merge(TORCH, values, locals())
    return best_values, best_ids


def _fake_merge(values: Tensor, ids: Tensor, k: int, *offsets: Any, **options: Any) -> tuple[Tensor, Tensor]:
    if values.dim() < 2:
        raise ValueError("values must have the shape (parts, *rows, length)")
    expect_k(k, MAX_K)
    shape = (*values.shape[1:-1], k)
    return values.new_empty(shape), values.new_empty(shape, dtype=torch.int64)


def _merge_with_gradient(no_grad_op: Any, values: Tensor, *arguments: Any, **options: Any) -> tuple[Tensor, Tensor]:
    best_values, ids = no_grad_op(values, *arguments, **options)
    return with_failing_backward("values", values, best_values, "merged values"), ids


def _vmap_merge(operator: Any, info: Any, in_dims: InDims, *arguments: Any, **options: Any) -> Any:
    batched = batch_first(info.batch_size, in_dims, arguments)
    values, ids, k = batched[:3]
    # All rows of a call share `id_offsets`, so mapped offsets need a loop. The slice is empty if torch omitted them.
    id_offsets = arguments[3:]
    are_offsets_batched = any(batch_dim is not None for batch_dim in in_dims[3:])
    if values.dim() < 3 or ids.dim() < 3 or are_offsets_batched:
        return stack_results(loop_over_batch(operator, info.batch_size, batched, options)), 0
    # The parts must stay in dimension 0, so the batch becomes the first dimension of rows.
    return operator(values.movedim(0, 1), ids.movedim(0, 1), k, *id_offsets, **options), 0


define("merge", _merge, _fake_merge, _vmap_merge, _merge_with_gradient)


def merge(values: Tensor, ids: Any, k: int, id_offsets: Any, **options: Any) -> Any:
    ids = to_operand("ids", ids, values, is_required=True)
    expect_no_gradient("values", values, "merged values")
    return torch.ops.cluster_topk.merge.default(values, ids, k, to_operand("id_offsets", id_offsets, values), **options)


def _accumulator_cannot_be_traced(accumulator: Any, x: Any, ids: Any, mask: Any) -> Any:
    """Calls `accumulator.add`. This function's name appears in the compiler's error under `fullgraph=True`."""
    return accumulator.add(x, ids=ids, mask=mask)


add_outside_the_graph = torch.compiler.disable(_accumulator_cannot_be_traced)
