"""The derivatives of selected items: one node in autograd's graph, which keeps only their places in `x`.

`gather` would keep `x` until the backward pass, and fail there if `x` has been written. `torch.topk` does neither.

The two passes of `torch.utils.checkpoint` may take different paths, since the second runs in the modes of `backward`.
Both must save the same tensors. So the gradient and operator paths share this node, and differ only in where its
values come from.

Below, `places` are int64 along `dim`, and negative for padding. Autograd keeps them, so no caller may get them.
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
    """`function.apply` without its layer of Python, which serves only `torch.func`, and takes as long as a call."""
    return super(torch.autograd.Function, function).apply


def can_write(gradient: Tensor) -> bool:
    """Whether a backward pass may combine this gradient with a plain tensor in place. A batch or a subclass may not."""
    return not (is_observed() or type(gradient) is not Tensor or is_wrapped(gradient) or _is_batched(gradient))


def gather_items(x: Tensor, dim: int, places: Tensor, padding: Tensor | None = None) -> Tensor:
    """The items, read from `x` by torch's functions, so that a program traced from this has their derivatives, too.

    `padding` has the shape of `places`, and gives the values for those that are negative, if any may be.
    """
    # The transforms need torch's own functions. And the node must know whether rows are empty, which a trace may not.
    if are_transforms_active() or (is_symbol(x.shape[dim]) and _may_be_empty(x, dim)):
        return _read(x, dim, places, padding)
    return _GatheredItems.apply(x, (dim, places, padding, padding is not None))


class _Found(torch.autograd.Function):  # type: ignore[misc]
    """The `values` that the native module has found, with a gradient.

    They come in a tuple: of a tensor that is an argument by itself torch returns a view, which cannot be written.
    """

    @staticmethod
    def forward(ctx: Any, x: Tensor, found: tuple[int, Tensor, Any, bool]) -> Tensor:
        dim, places, values, may_be_padded = found
        ctx.layout = x.shape, dim, may_be_padded
        ctx.save_for_backward(places)
        return values

    @staticmethod
    def backward(ctx: Any, of_values: Tensor) -> tuple[Tensor, None]:
        shape, dim, may_be_padded = ctx.layout
        (places,) = ctx.saved_tensors
        # With the keyword torch reads the shape in half the time.
        zeros = of_values.new_zeros(size=shape)
        if may_be_padded:
            if shape[dim] == 0:
                return zeros, None
            # This is `of_values.where(places > -1, 0)` in one launch. So padding adds 0 to the front of its row.
            of_values = torch.ops.aten.threshold_backward.default(of_values, places, -1)
            places = places.clamp_min(0)
        return (zeros.scatter_add if is_observed() else zeros.scatter_add_)(dim, places, of_values), None


with_gradient = bare_apply(_Found)


class _GatheredItems(_Found):
    @staticmethod
    def forward(ctx: Any, x: Tensor, found: tuple[int, Tensor, Any, bool]) -> Tensor:
        dim, places, padding, may_be_padded = found
        ctx.save_for_forward(places)
        return _Found.forward(ctx, x, (dim, places, _read(x, dim, places, padding), may_be_padded))

    @staticmethod
    def jvp(ctx: Any, tangent: Tensor, _: None) -> Tensor:
        _, dim, may_be_padded = ctx.layout
        (places,) = ctx.saved_tensors
        return _read(tangent, dim, places, tangent.new_zeros(()) if may_be_padded else None)


def _is_certain(condition: Any) -> bool:
    """Whether it holds for all values of a trace's symbols."""
    if isinstance(condition, bool):
        return condition
    from torch.fx.experimental.symbolic_shapes import statically_known_true

    return bool(statically_known_true(condition))


def _may_be_empty(x: Tensor, dim: int) -> bool:
    return not _is_certain(x.shape[dim] > 0)


def _read(x: Tensor, dim: int, places: Tensor, padding: Tensor | None) -> Tensor:
    if padding is None:
        return _gathered(x, dim, places)
    return _gathered(x, dim, places.clamp_min(0)).where(places >= 0, padding)


def _gathered(x: Tensor, dim: int, places: Tensor) -> Tensor:
    """`x.gather(dim, places)`, except that `x` may be written afterwards, and empty rows give 0 for the place 0."""
    rows = x.movedim(dim, -1)
    may_be_empty = _may_be_empty(x, dim)
    if may_be_empty or _flattens_in_place(rows):
        items = _from_flattened(rows, places.movedim(dim, -1), may_be_empty=may_be_empty)
        return items.movedim(-1, dim).clone(memory_format=torch.contiguous_format)
    # This reads any view in place. So would `x[...]`, but its backward pass is several times as slow as a scatter.
    # The alias has a version of its own, also in a program that a tracer makes of this.
    return _unsafe_view(x, x.shape).gather(dim, places).contiguous()


def _flattens_in_place(rows: Tensor) -> bool:
    """Unlike `is_contiguous`, this puts no condition on the symbols of a trace."""
    return all(_is_certain(rows.stride(dim - 1) == rows.stride(dim) * rows.shape[dim]) for dim in range(1, rows.dim()))


def _from_flattened(rows: Tensor, places: Tensor, *, may_be_empty: bool) -> Tensor:
    *row_shape, length = rows.shape
    elements = rows.reshape(-1)
    if may_be_empty:
        elements = torch.cat([elements, rows.new_zeros(1)])
    if row_shape:
        places = places + torch.arange(math.prod(row_shape), device=rows.device).view(*row_shape, 1) * length
    return elements.index_select(0, places.reshape(-1)).view(places.shape)
