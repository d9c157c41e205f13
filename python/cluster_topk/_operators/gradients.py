"""Gradients that belong to the operators, so that a traced program has them even if its example needed none."""

from collections.abc import Callable
from functools import partial
from typing import Any

import torch
from torch import Tensor

from .operands import needs_backward, needs_transform

_LIBRARY = torch.library.Library("cluster_topk", "IMPL")


def _below_autograd(operator: Any, x: Tensor, *arguments: Any, **options: Any) -> Any:
    with torch._C._AutoDispatchBelowAutograd():
        return operator(x, *arguments, **options)


def register_gradient(name: str, differentiable: Callable[..., Any]) -> None:
    """Has an operator call `differentiable` if its first argument needs a derivative.

    The first argument of `differentiable` is the operator without any derivative, and the operator's own follow. It
    builds the results from torch's own functions, whose derivatives work in every mode. `register_autograd` would
    serve neither forward mode nor `torch.func`.
    """
    plain = partial(_below_autograd, getattr(torch.ops.cluster_topk, name).default)

    def kernel(x: Tensor, *arguments: Any, **options: Any) -> Any:
        if needs_backward(x) or needs_transform(x):
            return differentiable(plain, x, *arguments, **options)
        return plain(x, *arguments, **options)

    # These go before the kernel that `custom_op` has registered for all devices.
    for key in ("AutogradCPU", "AutogradCUDA", "AutogradMeta"):
        _LIBRARY.impl(name, torch._disable_dynamo(kernel), key)


class _Refusal(torch.autograd.Function):  # type: ignore[misc]
    @staticmethod
    def forward(ctx: Any, x: Tensor, result: Tensor, text: str) -> Tensor:
        ctx.text = text
        return result.clone()

    @staticmethod
    def backward(ctx: Any, of_result: Tensor) -> None:
        raise TypeError(ctx.text)


def refusing_gradient(name: str, x: Tensor, result: Tensor, results: str) -> Tensor:
    """A result that has no gradient for `x`. A traced program may never ask for one, so only `backward` raises."""
    text = f"{results} have no gradient: pass {name}.detach()"
    if needs_transform(x):
        raise TypeError(text)
    return _Refusal.apply(x, result, text)
