"""Raises errors for derivatives that we do not support, so that none is silently dropped.

In these functions, `name` is the argument's name and `results` describes the outputs, both for the error message.
"""

from typing import Any

import torch
from torch import Tensor
from torch.autograd import forward_ad

from ..._arguments.lists import flatten_list
from ..dispatch_paths import FORWARD_LEVEL, are_transforms_active, needs_gradient


def has_tangent(x: Tensor) -> bool:
    """Returns whether `x` has a tangent in forward-mode AD."""
    # Compiled code enters forward mode without updating the current level in `forward_ad`, so we must ask the tensor.
    # torch supports only level 0.
    return x.is_floating_point() and not x.is_inference() and forward_ad.unpack_dual(x, level=0).tangent is not None


class _FailingBackward(torch.autograd.Function):  # type: ignore[misc]
    @staticmethod
    def forward(ctx: Any, x: Tensor, result: Tensor, message: str) -> Tensor:
        ctx.message = message
        return result.clone()

    @staticmethod
    def backward(ctx: Any, grad_result: Tensor) -> None:
        raise TypeError(ctx.message)


def no_gradient_message(name: str, results: str) -> str:
    return f"{results} have no gradient: pass {name}.detach()"


def with_failing_backward(name: str, x: Tensor, result: Tensor, results: str) -> Tensor:
    """Returns a copy of `result` that raises if a gradient for `x` is propagated through it.

    The error is deferred because a traced program may never run its backward pass. In forward mode or under a
    transform, this function raises immediately.
    """
    if has_tangent(x) or are_transforms_active():
        raise TypeError(no_gradient_message(name, results))
    return _FailingBackward.apply(x, result, no_gradient_message(name, results))


def records_gradient(x: Tensor) -> Any:
    """Returns whether autograd records operations on `x`. Unlike `needs_gradient`, this works under Dynamo."""
    # Dynamo cannot trace the dispatcher queries in `needs_gradient`.
    is_compiling = torch.compiler.is_dynamo_compiling()
    return (x.requires_grad and torch.is_grad_enabled()) if is_compiling else needs_gradient(x)


def expect_no_gradient(name: str, x: Tensor, results: str) -> None:
    """Raises if autograd records operations on `x`, so that the error comes at the call and not in `backward`."""
    if records_gradient(x):
        raise TypeError(no_gradient_message(name, results))


def expect_no_derivative(name: str, x: Tensor, results: str) -> None:
    """Raises if `x`, an argument that we cannot differentiate, needs a gradient or has a tangent.

    Under nested transforms, this check sees only the innermost one.
    """
    if needs_gradient(x) or has_tangent(x):
        raise TypeError(_no_derivative_message(name, results))


def _no_derivative_message(name: str, results: str) -> str:
    return f"{results} have no gradient for {name}, which has a derivative: pass {name}.detach()"


class _FailingJvp(torch.autograd.Function):  # type: ignore[misc]
    """Raises if `x` has a tangent in any enclosing transform, because torch then calls `jvp`."""

    generate_vmap_rule = True

    @staticmethod
    def forward(x: Tensor, message: str) -> Tensor:
        return x.clone()

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Tensor, str], output: Tensor) -> None:
        ctx.message = inputs[1]

    @staticmethod
    def jvp(ctx: Any, *tangents: Any) -> None:
        raise TypeError(ctx.message)


def expect_constant(name: str, value: Any, results: str) -> None:
    """Raises if `value` is or contains a tensor with a derivative, which converting the argument would drop."""
    for leaf in flatten_list(value):
        if not isinstance(leaf, Tensor):
            continue
        if records_gradient(leaf):
            raise TypeError(_no_derivative_message(name, results))
        if getattr(forward_ad, FORWARD_LEVEL) < 0:
            continue
        # Dynamo cannot trace an `autograd.Function` that defines `jvp`.
        if not torch.compiler.is_dynamo_compiling():
            _FailingJvp.apply(leaf, _no_derivative_message(name, results))
        elif forward_ad.unpack_dual(leaf).tangent is not None:
            raise TypeError(_no_derivative_message(name, results))
