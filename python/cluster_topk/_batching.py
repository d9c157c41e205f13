"""What the rules for `vmap` share. Where it can, the batch becomes one more dimension of rows."""

from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any

import torch
from torch import Tensor

from ._torch import TORCH
from ._versions import is_before

InDims = Sequence[int | None]
_LIBRARY = torch.library.Library("cluster_topk", "IMPL")


def register_rule(name: str, rule: Callable[..., Any]) -> None:
    """`torch.library.register_vmap` for one of the package's operators."""
    if not is_before(torch, (2, 6)):
        torch.library.register_vmap(f"cluster_topk::{name}", rule)
        return
    # torch 2.5 would run the rule with autograd turned off, and so lose every gradient. This is what later versions do.
    functorch = torch._C._functorch
    operator = getattr(torch.ops.cluster_topk, name).default

    def kernel(*arguments: Any, **options: Any) -> Any:
        interpreter = functorch.peek_interpreter_stack()
        level = interpreter.level()
        info = SimpleNamespace(batch_size=functorch.CVmapInterpreterPtr(interpreter).batchSize())
        pairs = [functorch._unwrap_batched(one, level) if isinstance(one, Tensor) else (one, None) for one in arguments]
        unwrapped, in_dims = zip(*pairs, strict=True)
        with torch._C._ExcludeDispatchKeyGuard(torch._C.DispatchKeySet(torch._C.DispatchKey.FuncTorchBatched)):
            if all(at is None for at in in_dims):
                return operator(*arguments, **options)
            results, out_dims = rule(info, in_dims, *unwrapped, **options)
        if isinstance(results, Tensor):
            return functorch._add_batch_dim(results, out_dims, level)
        each = zip(results, out_dims if isinstance(out_dims, tuple) else [out_dims] * len(results), strict=True)
        return type(results)(one if at is None else functorch._add_batch_dim(one, at, level) for one, at in each)

    _LIBRARY.impl(name, kernel, "FuncTorchBatched")


def in_front(size: int, in_dims: InDims, arguments: Sequence[Any]) -> list[Any]:
    """The arguments of an operator, with the batch as the first dimension of every tensor."""
    return [
        (one.expand(size, *one.shape) if at is None else one.movedim(at, 0)) if isinstance(one, Tensor) else one
        for one, at in zip(arguments, in_dims, strict=False)
    ]


def one_by_one(operator: Any, size: int, batched: Sequence[Any], options: dict[str, Any]) -> list[Any]:
    """The results of a call for each item of the batch, for arguments without room for a further dimension."""
    if size == 0:
        raise ValueError("the batch of vmap is empty: these arguments take a call for each item, so it must have one")
    each = [[one[item] if isinstance(one, Tensor) else one for one in batched] for item in range(size)]
    return [operator(*operands, **options) for operands in each]


def _stack(items: Sequence[Tensor]) -> Tensor:
    if TORCH.can_stack(items):
        return torch.stack(tuple(items))
    whole = items[0].new_empty((len(items), *items[0].shape))
    for place, item in enumerate(items):
        whole[place] = item
    return whole


def stacked(results: list[Any]) -> Any:
    """Such results as those of the batch."""
    if isinstance(results[0], Tensor):
        return _stack(results)
    return type(results[0])(map(_stack, zip(*results, strict=True)))


def _rows(x: Tensor, dim: int) -> tuple[int, ...]:
    return (*x.shape[:dim], *x.shape[dim + 1 :])


def for_each_row(numbers: Any, x: Tensor, dim: int) -> Any:
    """A number that all rows of one call share may differ within the batch."""
    if numbers is None or numbers.dim() != 1:
        return numbers
    return numbers.reshape(x.shape[0], *[1] * (x.dim() - 2)).expand(_rows(x, dim))


def mask_for_each_row(mask: Any, x: Tensor, dim: int) -> Any:
    """So may such a mask."""
    if mask is None or mask.dim() != 2:
        return mask
    mask = mask.reshape(x.shape[0], *[1] * (x.dim() - 2), mask.shape[1])
    return mask.movedim(-1, dim) if mask.dtype == torch.bool else mask.expand(*_rows(x, dim), -1)
