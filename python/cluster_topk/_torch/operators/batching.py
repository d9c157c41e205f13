"""What the rules for `vmap` share. Where it can, the batch becomes one more dimension of rows."""

from collections.abc import Callable, Sequence
from functools import partial
from types import SimpleNamespace
from typing import Any

import torch
from torch import Tensor

from ..._arguments.masks import expect_one_reading
from ..._helpers.versions import is_before
from .. import private
from ..framework import TORCH

InDims = Sequence[int | None]


def register_rule(library: torch.library.Library, name: str, rule: Callable[..., Any]) -> None:
    """`torch.library.register_vmap` for one of the package's operators."""
    operator = getattr(torch.ops.cluster_topk, name).default
    if not is_before(torch, (2, 6)):
        torch.library.register_vmap(operator, partial(rule, operator))
        return
    # torch 2.5 would run the rule with autograd turned off, and so lose every gradient. This is what later versions do.
    add_batch_dim = private.ADD_BATCH_DIM.get()

    def kernel(*arguments: Any, **options: Any) -> Any:
        vmap = private.TRANSFORMS.get()()[-1]
        level = vmap.level()
        info = SimpleNamespace(batch_size=vmap.batch_size())
        unwrapped = []
        in_dims = []
        for argument in arguments:
            batch_dim = None
            if isinstance(argument, Tensor):
                argument, batch_dim = private.UNWRAP_BATCHED.get()(argument, level)
            unwrapped.append(argument)
            in_dims.append(batch_dim)

        with private.EXCLUDING_KEYS.get()(torch.DispatchKeySet(torch.DispatchKey.FuncTorchBatched)):
            if all(batch_dim is None for batch_dim in in_dims):
                return operator(*arguments, **options)
            results, out_dims = rule(operator, info, in_dims, *unwrapped, **options)

        if isinstance(results, Tensor):
            return add_batch_dim(results, out_dims, level)
        if not isinstance(out_dims, tuple):
            out_dims = [out_dims] * len(results)
        wrapped = [
            result if batch_dim is None else add_batch_dim(result, batch_dim, level)
            for result, batch_dim in zip(results, out_dims, strict=True)
        ]
        return type(results)(wrapped)

    library.impl(name, kernel, "FuncTorchBatched")


def batch_first(size: int, in_dims: InDims, arguments: Sequence[Any]) -> list[Any]:
    """The arguments of an operator, with the batch as the first dimension of every tensor."""
    batched = []
    for argument, batch_dim in zip(arguments, in_dims, strict=False):
        if not isinstance(argument, Tensor):
            batched.append(argument)
        elif batch_dim is None:
            batched.append(argument.expand(size, *argument.shape))
        else:
            batched.append(argument.movedim(batch_dim, 0))
    return batched


def loop_over_batch(operator: Any, size: int, batched: Sequence[Any], options: dict[str, Any]) -> list[Any]:
    """The results of a call for each item of the batch, for arguments without room for a further dimension."""
    if size == 0:
        raise ValueError("the batch of vmap is empty: these arguments take a call for each item, so it must have one")
    results = []
    for item in range(size):
        operands = [argument[item] if isinstance(argument, Tensor) else argument for argument in batched]
        results.append(operator(*operands, **options))
    return results


def _stack(items: Sequence[Tensor]) -> Tensor:
    if TORCH.can_stack(items):
        return torch.stack(tuple(items))
    whole = items[0].new_empty((len(items), *items[0].shape))
    for place, item in enumerate(items):
        whole[place] = item
    return whole


def stacked(results: list[Any]) -> Any:
    """The results of `loop_over_batch` as those of one call for the batch."""
    if isinstance(results[0], Tensor):
        return _stack(results)
    by_output = zip(*results, strict=True)
    return type(results[0])(_stack(items) for items in by_output)


def _rows(x: Tensor, dim: int) -> tuple[int, ...]:
    return (*x.shape[:dim], *x.shape[dim + 1 :])


def _ones_for_other_rows(x: Tensor) -> list[int]:
    """A 1 for each dimension of `x` but those of the batch and of the keys."""
    return [1] * (x.dim() - 2)


def for_each_row(numbers: Any, x: Tensor, dim: int) -> Any:
    """Repeats a number that all rows of an item share for each of its rows, since the items' numbers may differ."""
    if numbers is None or numbers.dim() != 1:
        return numbers
    return numbers.reshape(x.shape[0], *_ones_for_other_rows(x)).expand(_rows(x, dim))


def align_with_batch(mask: Tensor, x: Tensor) -> Tensor:
    """Booleans with the dimensions of `x`. Those that they lack come behind the batch, and not before it."""
    while mask.dim() < x.dim():
        mask = mask.unsqueeze(1)
    return mask


def mask_for_each_row(mask: Any, x: Tensor, dim: int) -> Any:
    """`for_each_row` for a mask that some or all rows of an item share."""
    if mask is None:
        return None
    if mask.dim() == 1 and mask.dtype != torch.bool:
        # The call would take the batch for the words of one row.
        raise ValueError("mask has the shape [], and its integers are words of 32 keys: it must have a dimension")
    if mask.dim() != 2:
        return align_with_batch(mask, x) if mask.dtype == torch.bool else mask
    if mask.dtype == torch.bool and mask.shape[1] == x.shape[dim]:
        expect_one_reading(x.shape[1:], dim - 1)
    mask = mask.reshape(x.shape[0], *_ones_for_other_rows(x), mask.shape[1])
    if mask.dtype == torch.bool:
        # Booleans are broadcast by the call, and lie along the same dimension as the keys.
        return mask.movedim(-1, dim)
    return mask.expand(*_rows(x, dim), -1)
