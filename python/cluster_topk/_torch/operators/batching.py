"""Helpers for the operators' `vmap` rules.

An *example* is one slice of the batch that `vmap` maps over. Where possible, a rule treats the batch as one more
dimension of rows and calls the operator once. Otherwise it calls the operator once per example.
"""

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


def register_vmap_rule(library: torch.library.Library, name: str, rule: Callable[..., Any]) -> None:
    """Registers `rule` like `torch.library.register_vmap`, but passes it the operator as an extra first argument."""
    operator = getattr(torch.ops.cluster_topk, name).default
    if not is_before(torch, (2, 6)):
        torch.library.register_vmap(operator, partial(rule, operator))
        return
    # torch 2.5 would run the rule with autograd off and lose every gradient. This kernel mimics later versions.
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


def batch_first(batch_size: int, in_dims: InDims, arguments: Sequence[Any]) -> list[Any]:
    """Moves the batch to dimension 0 of every tensor argument, expanding the tensors that are not mapped."""
    batched = []
    for argument, batch_dim in zip(arguments, in_dims, strict=False):
        if not isinstance(argument, Tensor):
            batched.append(argument)
        elif batch_dim is None:
            batched.append(argument.expand(batch_size, *argument.shape))
        else:
            batched.append(argument.movedim(batch_dim, 0))
    return batched


def loop_over_batch(operator: Any, batch_size: int, batched: Sequence[Any], options: dict[str, Any]) -> list[Any]:
    """Calls `operator` once per example, for arguments that cannot take an extra dimension.

    `batched` holds the arguments as `batch_first` returns them.
    """
    if batch_size == 0:
        raise ValueError("the batch of vmap is empty: these arguments take a call for each item, so it must have one")
    results = []
    for example in range(batch_size):
        operands = [argument[example] if isinstance(argument, Tensor) else argument for argument in batched]
        results.append(operator(*operands, **options))
    return results


def _stack(tensors: Sequence[Tensor]) -> Tensor:
    """Stacks like `torch.stack`, but also accepts the 16-bit floats that it rejects under autocast."""
    if TORCH.can_stack(tensors):
        return torch.stack(tuple(tensors))
    stacked = tensors[0].new_empty((len(tensors), *tensors[0].shape))
    for index, tensor in enumerate(tensors):
        stacked[index] = tensor
    return stacked


def stack_results(results: list[Any]) -> Any:
    """Combines the per-example results of `loop_over_batch` into the results of one batched call."""
    if isinstance(results[0], Tensor):
        return _stack(results)
    by_output = zip(*results, strict=True)
    return type(results[0])(_stack(tensors) for tensors in by_output)


def _row_shape(x: Tensor, dim: int) -> tuple[int, ...]:
    return (*x.shape[:dim], *x.shape[dim + 1 :])


def _singleton_row_dims(x: Tensor) -> list[int]:
    """Returns a 1 for each dimension of `x` other than the batch and the dimension that holds the keys."""
    return [1] * (x.dim() - 2)


def expand_to_rows(values: Any, x: Tensor, dim: int) -> Any:
    """Expands `values` from one scalar per example to one per row of `x`. Returns None and other shapes unchanged.

    The rows of an example share its scalar, but the examples may differ, so the batched call needs a value per row.
    """
    if values is None or values.dim() != 1:
        return values
    return values.reshape(x.shape[0], *_singleton_row_dims(x)).expand(_row_shape(x, dim))


def align_with_batch(tensor: Tensor, x: Tensor) -> Tensor:
    """Unsqueezes `tensor` to as many dimensions as `x`, keeping the batch first. Broadcasting would prepend them."""
    while tensor.dim() < x.dim():
        tensor = tensor.unsqueeze(1)
    return tensor


def expand_mask_to_rows(mask: Any, x: Tensor, dim: int) -> Any:
    """Reshapes a batch of masks, each shared by some or all rows of its example, for one call on all of `x`."""
    if mask is None:
        return None
    if mask.dim() == 1 and mask.dtype != torch.bool:
        # The operator would mistake the batch dimension for the packed bitmask of one row.
        raise ValueError("mask has the shape [], and its integers are words of 32 keys: it must have a dimension")
    if mask.dim() != 2:
        return align_with_batch(mask, x) if mask.dtype == torch.bool else mask
    if mask.dtype == torch.bool and mask.shape[1] == x.shape[dim]:
        expect_one_reading(x.shape[1:], dim - 1)
    mask = mask.reshape(x.shape[0], *_singleton_row_dims(x), mask.shape[1])
    if mask.dtype == torch.bool:
        # The operator broadcasts a boolean mask itself, but needs its entries along `dim`, like the keys.
        return mask.movedim(-1, dim)
    return mask.expand(*_row_shape(x, dim), -1)
