"""Conversions that preserve the meaning of strided shards.

A `_StridedShard` has two meanings. After FSDP it encodes a *shard order*: the order in which the mesh axes shard a
dimension. After a view that flattens dimensions, it says that a rank holds several separate pieces of the dimension.
Only a flag in the spec of a `DTensor` tells the two apart, and `from_local`, `redistribute` and the backward pass of
`to_local` all reset it to mean a shard order. That would silently permute the rows, and torch has no public way to keep
the flag.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import torch
from torch.distributed.tensor import DTensor, Replicate

from .. import private

_StridedShard = private.STRIDED_SHARD.get()
_redistribute_local = private.REDISTRIBUTE_LOCAL.get()
_SPEC, _FLAG = private.SPEC.name, private.GIVES_ORDER.name


def is_strided(placements: Sequence[Any]) -> bool:
    return any(isinstance(each, _StridedShard) for each in placements)


def _means_shard_order(x: Any) -> bool:
    """Returns whether the strided shards of `x` encode a shard order, rather than a flattened view."""
    return bool(getattr(getattr(x, _SPEC), _FLAG, True))


class _Redistribute(torch.autograd.Function):  # type: ignore[misc]
    """Redistributes `x` like `DTensor.redistribute`, but sets the meaning of the result's strided shards."""

    @staticmethod
    def forward(ctx: Any, x: Any, placements: tuple[Any, ...], is_shard_order: bool) -> Any:
        flag = {_FLAG: is_shard_order and is_strided(placements)}
        spec = replace(getattr(x, _SPEC), placements=placements, shard_order=None, **flag)
        source = x.to_local()
        if x.placements == placements:
            # As in torch, no data moves. If `x` has a different flag, one of torch's conversions has reset it.
            ctx.backward_args = placements, is_shard_order
            local = source.view_as(source)
        else:
            ctx.backward_args = (
                tuple(Replicate() if each.is_partial() else each for each in x.placements),
                _means_shard_order(x),
            )
            local = _redistribute_local(source, getattr(x, _SPEC), spec)
        return DTensor(local, spec, requires_grad=x.requires_grad)

    @staticmethod
    def backward(ctx: Any, gradient: Any) -> tuple[Any, None, None]:
        return _Redistribute.apply(gradient, *ctx.backward_args), None, None


def redistribute_like(x: Any, placements: Sequence[Any], like: Any) -> Any:
    """Redistributes `x` to `placements`, none of them partial, where strided shards mean what they do in `like`."""
    placements = tuple(placements)
    if _means_shard_order(like):
        return x if x.placements == placements else x.redistribute(x.device_mesh, placements)
    return _Redistribute.apply(x, placements, False)


def _a_strided_shard_cannot_be_traced(function: Callable[..., Any], *arguments: Any) -> Any:
    """Calls `function` outside the graph, since the compiler can read neither the spec's flag nor a split factor.

    With `fullgraph=True`, torch's error shows this function's name, which tells the user the cause.
    """
    return function(*arguments)


call_eagerly = torch.compiler.disable(_a_strided_shard_cannot_be_traced)
