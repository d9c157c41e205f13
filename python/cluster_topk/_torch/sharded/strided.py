"""Conversions that keep the meaning of strided shards.

A `_StridedShard` has two meanings. After FSDP it gives the order in which the axes of the mesh cut a dimension. After a
view that flattens dimensions it says that a rank has several pieces of it. Only a flag in the spec of a `DTensor` tells
which, and `from_local`, `redistribute` and the backward pass of `to_local` all reset it to the first meaning. The rows
would then be silently permuted. torch has no public way to keep the flag.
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


def _gives_order(x: Any) -> bool:
    """Whether its strided shards have the first meaning."""
    return bool(getattr(getattr(x, _SPEC), _FLAG, True))


class _Placed(torch.autograd.Function):  # type: ignore[misc]
    """`redistribute` to placements whose strided shards have the meaning that `gives_order` says."""

    @staticmethod
    def forward(ctx: Any, x: Any, placements: tuple[Any, ...], gives_order: bool) -> Any:
        flag = {_FLAG: gives_order and is_strided(placements)}
        spec = replace(getattr(x, _SPEC), placements=placements, shard_order=None, **flag)
        own = x.to_local()
        if x.placements == placements:
            # No element moves, as in torch. If the flag of `x` differs, one of torch's conversions has lost it.
            ctx.way_back = placements, gives_order
            local = own.view_as(own)
        else:
            ctx.way_back = tuple(Replicate() if each.is_partial() else each for each in x.placements), _gives_order(x)
            local = _redistribute_local(own, getattr(x, _SPEC), spec)
        return DTensor(local, spec, requires_grad=x.requires_grad)

    @staticmethod
    def backward(ctx: Any, gradient: Any) -> tuple[Any, None, None]:
        return _Placed.apply(gradient, *ctx.way_back), None, None


def redistribute_like(x: Any, placements: Sequence[Any], like: Any) -> Any:
    """`x` in these placements, none of which is partial. Their strided shards mean what those of `like` do."""
    placements = tuple(placements)
    if _gives_order(like):
        return x if x.placements == placements else x.redistribute(x.device_mesh, placements)
    return _Placed.apply(x, placements, False)


def _a_strided_shard_cannot_be_traced(function: Callable[..., Any], *arguments: Any) -> Any:
    """The compiler can read neither the flag nor a split factor. With `fullgraph=True` its error has this name."""
    return function(*arguments)


outside_the_graph = torch.compiler.disable(_a_strided_shard_cannot_be_traced)
