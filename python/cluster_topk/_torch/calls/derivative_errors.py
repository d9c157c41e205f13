"""The errors for derivatives that do not exist."""

from typing import Any

import torch
from torch import Tensor
from torch.autograd import forward_ad

from ..._arguments.lists import flatten_list
from ..dispatch_paths import FORWARD_LEVEL, are_transforms_active, needs_gradient


def has_tangent(x: Tensor) -> bool:
    # Compiled code enters forward mode without the knowledge of `forward_ad`, so only the tensor can tell. torch has no
    # other level than 0.
    return x.is_floating_point() and not x.is_inference() and forward_ad.unpack_dual(x, level=0).tangent is not None


class _FailingBackward(torch.autograd.Function):  # type: ignore[misc]
    @staticmethod
    def forward(ctx: Any, x: Tensor, result: Tensor, text: str) -> Tensor:
        ctx.text = text
        return result.clone()

    @staticmethod
    def backward(ctx: Any, of_result: Tensor) -> None:
        raise TypeError(ctx.text)


def no_gradient_message(name: str, results: str) -> str:
    return f"{results} have no gradient: pass {name}.detach()"


def with_failing_backward(name: str, x: Tensor, result: Tensor, results: str) -> Tensor:
    """A result that has no derivative for `x`. A traced program may never ask for a gradient, so `backward` raises."""
    if has_tangent(x) or are_transforms_active():
        raise TypeError(no_gradient_message(name, results))
    return _FailingBackward.apply(x, result, no_gradient_message(name, results))


def records_gradient(x: Tensor) -> Any:
    """Whether autograd records what is computed from `x`."""
    # The compiler cannot trace what `needs_gradient` asks of the dispatcher.
    is_compiling = torch.compiler.is_dynamo_compiling()
    return (x.requires_grad and torch.is_grad_enabled()) if is_compiling else needs_gradient(x)


def expect_no_gradient(name: str, x: Tensor, results: str) -> None:
    """Refuses at the call, and not only in `backward`, where the caller's tensor shows that it needs a gradient."""
    if records_gradient(x):
        raise TypeError(no_gradient_message(name, results))


def expect_no_derivative(name: str, x: Tensor, results: str) -> None:
    """For an argument that the results depend on, but have no derivative for. It sees only the innermost transform."""
    if needs_gradient(x) or has_tangent(x):
        raise TypeError(_no_derivative(name, results))


def _no_derivative(name: str, results: str) -> str:
    return f"{results} have no gradient for {name}, which has a derivative: pass {name}.detach()"


class _FailingJvp(torch.autograd.Function):  # type: ignore[misc]
    """torch calls `jvp` if `x` has a tangent in any of the transforms around the call."""

    generate_vmap_rule = True

    @staticmethod
    def forward(x: Tensor, text: str) -> Tensor:
        return x.clone()

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Tensor, str], output: Tensor) -> None:
        ctx.text = inputs[1]

    @staticmethod
    def jvp(ctx: Any, *tangents: Any) -> None:
        raise TypeError(ctx.text)


def expect_constant(name: str, value: Any, results: str) -> None:
    """Rejects a caller's scalar, list or tensor that has a derivative, which its conversion would drop."""
    for leaf in flatten_list(value):
        if not isinstance(leaf, Tensor):
            continue
        if records_gradient(leaf):
            raise TypeError(_no_derivative(name, results))
        if getattr(forward_ad, FORWARD_LEVEL) < 0:
            continue
        # The compiler cannot trace a function with a `jvp`.
        if not torch.compiler.is_dynamo_compiling():
            _FailingJvp.apply(leaf, _no_derivative(name, results))
        elif forward_ad.unpack_dual(leaf).tangent is not None:
            raise TypeError(_no_derivative(name, results))
