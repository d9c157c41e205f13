"""The operator `torch.ops.cluster_topk.topk`.

`cluster_topk.topk` imports this module when it needs to. Import it yourself to load a program that was exported with
the operator.
"""

from typing import Any, cast

import torch
from torch import Tensor
from torch._C import _are_functorch_transforms_active
from torch.autograd import forward_ad
from torch.types import Number

from . import _native
from ._options import Options
from ._torch import TORCH


def _topk(
    x: Tensor,
    k: int,
    dim: int = -1,
    largest: bool = True,
    sorted: bool = True,
    lengths: Tensor | None = None,
    ks: Tensor | None = None,
    mask: Tensor | None = None,
    page_table: Tensor | None = None,
    *,
    page_size: int | None = None,
    fill_value: Number | None = None,
    fill_index: int | None = None,
    index_dtype: torch.dtype | None = None,
    nans: str | None = None,
    determinism: str | None = None,
    tie_break: str | None = None,
    order: str | None = None,
) -> tuple[Tensor, Tensor]:
    given = locals()
    options = cast(Options, {name: given[name] for name in Options.__annotations__})
    values, indices = _native.topk(TORCH, x, k, dim, largest, sorted, None, options, False)
    return values, indices


def _fake(
    x: Tensor, k: int, dim: int = -1, *others: Any, index_dtype: torch.dtype | None = None, **options: Any
) -> tuple[Tensor, Tensor]:
    shape = list(x.shape) or [1]
    torch._check_value(k >= 0, lambda: f"k is {k}: it must not be negative")
    torch._check_value(k <= shape[dim], lambda: f"k is {k}: it must lie within 0..={shape[dim]}")
    shape[dim] = k
    return x.new_empty(shape[: x.dim()]), x.new_empty(shape[: x.dim()], dtype=index_dtype or torch.int64)


def _expect_places(length: int, page_table: Any, fill_index: int | None, shortening: list[Any], advice: str) -> None:
    """Refuses a call whose indices are not the places of its items in a row."""
    may_fill = any(table is not None for table in shortening)
    if page_table is not None or (may_fill and fill_index is not None and 0 <= fill_index < length):
        raise ValueError(
            "with page_table, or a fill_index within the row, the indices do not tell where the gradient belongs: "
            + advice
        )


def _remember(ctx: Any, inputs: tuple[Any, ...], keyword_only_inputs: dict[str, Any], output: Any) -> None:
    x, _, ctx.dim, _, _, *shortening, page_table = inputs
    ctx.shape = x.shape
    ctx.length = x.shape[ctx.dim] if x.dim() else 1
    _expect_places(ctx.length, page_table, keyword_only_inputs["fill_index"], shortening, "pass x.detach()")
    ctx.save_for_backward(output[1])


def _backward(ctx: Any, of_values: Tensor, of_indices: Tensor | None) -> tuple[Tensor | None, ...]:
    indices = ctx.saved_tensors[0].long()
    is_item = (indices >= 0) & (indices < ctx.length)
    gradient = of_values.new_zeros(ctx.shape).scatter_add(
        ctx.dim, indices.where(is_item, 0), of_values.where(is_item, 0)
    )
    return gradient, *[None] * 8


_operator = torch.library.custom_op("cluster_topk::topk", _topk, mutates_args=())
_operator.register_fake(_fake)
_operator.register_autograd(_backward, setup_context=_remember)


def _gathered(x: Tensor, k: int, dim: int, largest: bool, sorted: bool, options: Options) -> tuple[Tensor, Tensor]:
    """Takes the values by `gather`: torch gives a custom operator a tangent of zero, and no `torch.func.grad`."""
    values, indices = torch.ops.cluster_topk.topk.default(x.detach(), k, dim, largest, sorted, **options)
    length = x.shape[dim] if x.dim() else 1
    shortening = [options.get(name) for name in ("lengths", "ks", "mask")]
    _expect_places(length, options.get("page_table"), options.get("fill_index"), shortening, "map them afterwards")
    places = indices.long()
    is_item = (places >= 0) & (places < length)
    return x.gather(dim, places.where(is_item, 0)).where(is_item, values), indices


def _dispatch(
    x: Tensor, k: int, dim: int, largest: bool, sorted: bool, out: tuple[Tensor, Tensor] | None, options: Options
) -> tuple[Tensor, Tensor]:
    """`cluster_topk.topk` by the operator, which has no `out`."""
    for name in options:
        if name not in Options.__annotations__:
            raise TypeError(f"unexpected keyword argument '{name}'")
    if out is None:
        may_have_tangent = forward_ad._current_level >= 0 and x.is_floating_point()
        if may_have_tangent or (x.requires_grad and _are_functorch_transforms_active()):
            return _gathered(x, k, dim, largest, sorted, options)
        values, indices = torch.ops.cluster_topk.topk.default(x, k, dim, largest, sorted, **options)
        return values, indices
    if not (isinstance(out, tuple) and len(out) == 2 and all(isinstance(to, Tensor) for to in out)):
        raise TypeError("out must be a tuple of two arrays: values and indices")
    options = {**options, "index_dtype": options.get("index_dtype") or out[1].dtype}
    results = _dispatch(x, k, dim, largest, sorted, None, options)
    # `copy_` would convert, broadcast and move.
    for place, (to, result) in enumerate(zip(out, results, strict=True)):
        if to.dtype != result.dtype:
            raise TypeError(f"out[{place}] has the dtype {to.dtype}: it must be {result.dtype}")
        if to.shape != result.shape or to.device != result.device:
            raise ValueError(f"out[{place}] must have the shape {list(result.shape)}, and be on {result.device}")
    return out[0].copy_(results[0]), out[1].copy_(results[1])
