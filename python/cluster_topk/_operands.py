"""Arguments as torch's operators take them. Errors are those of a call without an operator."""

from typing import Any

import torch
from torch import Tensor
from torch._C import _are_functorch_transforms_active
from torch.autograd import forward_ad

from ._torch import TORCH


def integer(name: str, value: Any, end: int = 2**63) -> Any:
    if isinstance(value, bool) or not (isinstance(value, int) or hasattr(value, "__index__")):
        raise TypeError(f"{name} is of {type(value)}: it must be an integer")
    # A comparison would put a condition on a symbol.
    if type(value) is int and not -(2**63) <= value < end:
        raise OverflowError(f"{name} is too large: 64 bits cannot hold it")
    return value


def flag(name: str, value: Any) -> bool:
    if type(value).__name__ not in ("bool", "bool_"):
        raise TypeError(f"{name} is of {type(value)}: it must be a bool")
    return bool(value)


def array(name: str, value: Any, like: Tensor, dtype: str = "int64") -> Any:
    """A tensor without a gradient for a tensor or a list, and None for None."""
    if isinstance(value, (list, tuple)):
        return TORCH.listed(like, name, value, "int32" if name == "mask" else dtype)
    if value is not None and not isinstance(value, Tensor):
        raise TypeError(f"{name} is of {type(value)}: it must be of {Tensor}")
    return value.detach() if value is not None and value.requires_grad else value


def is_array(value: Any) -> bool:
    return isinstance(value, (Tensor, list, tuple))


def needs_backward(x: Tensor) -> Any:
    return x.requires_grad and torch.is_grad_enabled()


def needs_transform(x: Tensor) -> Any:
    """Whether `x` may have a derivative that an operator would drop: in forward mode, or in `torch.func`."""
    may_have_tangent = forward_ad._current_level >= 0 and x.is_floating_point()
    return may_have_tangent or (x.requires_grad and _are_functorch_transforms_active())


def without_gradient(name: str, x: Tensor, results: str) -> Tensor:
    if needs_backward(x) or needs_transform(x):
        raise TypeError(f"{results} have no gradient: pass {name}.detach()")
    return x.detach()


def expect_k(k: int, most: int) -> None:
    torch._check_value(k >= 0, lambda: f"k is {k}: it must not be negative")
    torch._check_value(k <= most, lambda: f"k is {k}: it must lie within 0..={most}")
