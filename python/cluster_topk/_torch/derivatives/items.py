"""The derivatives of selected values: one autograd node, which saves only their positions in `x`.

`gather` would save `x` itself, and its backward pass would fail if `x` had been modified. `torch.topk` does neither.

The two forward passes of `torch.utils.checkpoint` may take different dispatch paths, since the second runs under the
modes that are active in `backward`. Both must save the same tensors. So the gradient and operator paths share this
node, and differ only in where its values come from.

`positions` are int64 indices along `dim`, negative for padding. Autograd saves them, so they must not reach the user.
"""

import math
from typing import Any

import torch
from torch import Tensor

from .. import private
from ..dispatch_paths import are_transforms_active, is_observed
from ..probes import is_symbol
from ..storage import is_wrapped

_unsafe_view = private.UNSAFE_VIEW.get()
_is_batched = private.IS_BATCHED_GRADIENT.get()


def bare_apply(function: Any) -> Any:
    """Returns `function.apply` without its Python wrapper.

    Only `torch.func` needs the wrapper, which takes as long as a small call.
    """
    return super(torch.autograd.Function, function).apply


def can_write(gradient: Tensor) -> bool:
    """Returns whether a backward pass may combine `gradient` with a plain tensor in place.

    It may not under a compiler or a dispatch mode, or if the gradient is batched, wrapped or a tensor subclass.
    """
    return not (is_observed() or type(gradient) is not Tensor or is_wrapped(gradient) or _is_batched(gradient))


def gather_items(x: Tensor, dim: int, positions: Tensor, padding: Tensor | None = None) -> Tensor:
    """Gathers the values at `positions` with torch operations, so that a traced program also has their derivatives.

    `padding` has the shape of `positions`, and supplies the values for negative positions. Pass None if there are none.
    """
    # `torch.func` needs plain torch operations. The node must also know whether rows are empty, which a trace may not.
    if are_transforms_active() or (is_symbol(x.shape[dim]) and _may_be_empty(x, dim)):
        return _gather_padded(x, dim, positions, padding)
    return _GatheredValues.apply(x, (dim, positions, padding, padding is not None))


class _SelectedValues(torch.autograd.Function):  # type: ignore[misc]
    """Attaches a gradient to values that the native module has already selected.

    The values are passed inside a tuple, because torch returns a direct tensor argument as a view that cannot be
    modified in place.
    """

    @staticmethod
    def forward(ctx: Any, x: Tensor, selection: tuple[int, Tensor, Any, bool]) -> Tensor:
        dim, positions, values, may_be_padded = selection
        ctx.layout = x.shape, dim, may_be_padded
        ctx.save_for_backward(positions)
        return values

    @staticmethod
    def backward(ctx: Any, grad_values: Tensor) -> tuple[Tensor, None]:
        shape, dim, may_be_padded = ctx.layout
        (positions,) = ctx.saved_tensors
        # torch parses the shape twice as fast when it is passed by keyword.
        zeros = grad_values.new_zeros(size=shape)
        if may_be_padded:
            if shape[dim] == 0:
                return zeros, None
            # This is `grad_values.where(positions > -1, 0)` in one launch. Padding then adds 0 at position 0.
            grad_values = torch.ops.aten.threshold_backward.default(grad_values, positions, -1)
            positions = positions.clamp_min(0)
        return (zeros.scatter_add if is_observed() else zeros.scatter_add_)(dim, positions, grad_values), None


with_gradient = bare_apply(_SelectedValues)


class _GatheredValues(_SelectedValues):
    """A `_SelectedValues` that gathers its values from `x`, and also supports forward mode."""

    @staticmethod
    def forward(ctx: Any, x: Tensor, selection: tuple[int, Tensor, Any, bool]) -> Tensor:
        dim, positions, padding, may_be_padded = selection
        ctx.save_for_forward(positions)
        return _SelectedValues.forward(
            ctx, x, (dim, positions, _gather_padded(x, dim, positions, padding), may_be_padded)
        )

    @staticmethod
    def jvp(ctx: Any, tangent: Tensor, _: None) -> Tensor:
        _, dim, may_be_padded = ctx.layout
        (positions,) = ctx.saved_tensors
        return _gather_padded(tangent, dim, positions, tangent.new_zeros(()) if may_be_padded else None)


def _always_holds(condition: Any) -> bool:
    """Returns whether `condition` holds for all values of a trace's symbolic sizes, without adding a guard."""
    if isinstance(condition, bool):
        return condition
    from torch.fx.experimental.symbolic_shapes import statically_known_true

    return bool(statically_known_true(condition))


def _may_be_empty(x: Tensor, dim: int) -> bool:
    return not _always_holds(x.shape[dim] > 0)


def _gather_padded(x: Tensor, dim: int, positions: Tensor, padding: Tensor | None) -> Tensor:
    if padding is None:
        return _gather(x, dim, positions)
    return _gather(x, dim, positions.clamp_min(0)).where(positions >= 0, padding)


def _gather(x: Tensor, dim: int, positions: Tensor) -> Tensor:
    """Computes `x.gather(dim, positions)`, but allows `x` to be modified later, and reads 0 from an empty row."""
    rows = x.movedim(dim, -1)
    may_be_empty = _may_be_empty(x, dim)
    if may_be_empty or _flattens_without_copy(rows):
        items = _gather_flattened(rows, positions.movedim(dim, -1), may_be_empty=may_be_empty)
        return items.movedim(-1, dim).clone(memory_format=torch.contiguous_format)
    # `gather` reads any view without a copy. So would `x[...]`, but its backward pass is several times as slow.
    # It saves the alias, which has its own version counter even in a traced program, so `x` may still be modified.
    return _unsafe_view(x, x.shape).gather(dim, positions).contiguous()


def _flattens_without_copy(rows: Tensor) -> bool:
    """Returns whether `rows` flattens without a copy. Unlike `is_contiguous`, it adds no guard on symbolic sizes."""
    return all(
        _always_holds(rows.stride(dim - 1) == rows.stride(dim) * rows.shape[dim]) for dim in range(1, rows.dim())
    )


def _gather_flattened(rows: Tensor, positions: Tensor, *, may_be_empty: bool) -> Tensor:
    """Gathers along the last dimension with `index_select`, whose backward pass does not save its input."""
    *row_shape, length = rows.shape
    elements = rows.reshape(-1)
    if may_be_empty:
        elements = torch.cat([elements, rows.new_zeros(1)])
    if row_shape:
        positions = positions + torch.arange(math.prod(row_shape), device=rows.device).view(*row_shape, 1) * length
    return elements.index_select(0, positions.reshape(-1)).view(positions.shape)
