"""Post-processes the results of `route`: applies a scale that is a tensor, and copies the results to `out`."""

import math
from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from ..._arguments.scalars import wrong_dtype
from ..dispatch_paths import is_distributed
from ..framework import TORCH
from .operands import copy_out, expect_pair


def route_then_scale(route_with: Callable[[float], Any], name: str, scale: Tensor, activation: str) -> Any:
    """Returns the experts and weights for a call whose argument `name` is the float32 tensor `scale`.

    `name` is `weight_sum` or `weight_factor`, and `route_with` runs the call with a Python float in its place.
    The engines multiply by the scale last, so the weights are bitwise equal to those of a call with `scale.item()`.
    """
    experts, weights = route_with(1.0)
    is_scaled = experts >= 0
    if name == "weight_sum" and activation == "identity":
        # The engines do not scale a token whose scores sum to 0. A call with the scale 0 reveals those tokens, because
        # only their weights can remain nonzero.
        _, zeroed_weights = route_with(0.0)
        is_scaled = is_scaled & (zeroed_weights == 0).all(-1, keepdim=True)
    return experts, (weights * scale).where(is_scaled, weights)


def write_routing(out: Any, experts: Tensor, weights: Tensor) -> Any:
    """Returns `experts` and `weights`, after copying them to `out` unless it is None."""
    if out is None:
        return experts, weights
    expect_pair(out, "experts and weights")
    if out[0].dtype == torch.uint32:
        experts = experts.view(torch.uint32)
    elif out[0].dtype == torch.int64:
        experts = experts.long()
    return copy_out([experts, weights], {"out[0]": out[0], "out[1]": out[1]})


def route_with_tensor_as_scale(run: Callable[..., Any], logits: Tensor, arguments: dict[str, Any]) -> Any:
    """Routes with a tensor as `weight_sum` or `weight_factor`, by way of `run`, which takes only scalars.

    Calling `item()` on the tensor instead would lose its derivatives, and synchronise with the GPU.
    """
    name = "weight_sum" if isinstance(arguments["weight_sum"], Tensor) else "weight_factor"
    scale = _checked_scale(name, arguments[name], logits)

    def route_with(value: float) -> Any:
        return run(logits, {**arguments, name: value, "out": None})

    return write_routing(arguments["out"], *route_then_scale(route_with, name, scale, str(arguments["activation"])))


def _checked_scale(name: str, scale: Tensor, logits: Any) -> Tensor:
    """Checks `scale`, and returns it as a 0-d float32 tensor that can be multiplied with the weights for `logits`."""
    if not (is_distributed(logits) and is_distributed(scale)):
        TORCH.expect_readable(name, scale)
    if scale.dtype == torch.bool or scale.is_complex():
        raise wrong_dtype(name, scale, "a real number")
    if math.prod(scale.shape) != 1:
        raise TypeError(f"{name} has the shape {list(scale.shape)}: it must be a number")
    if scale.is_meta and not logits.is_meta:
        raise ValueError(f"{name} is on meta: it must be on {logits.device}")
    scale = scale.reshape(()).float()
    # torch can combine a 0-d CPU tensor with a tensor on any device.
    scale = scale if scale.is_cpu else scale.to(logits.device)
    if is_distributed(logits) and not is_distributed(scale):
        # As a replicated `DTensor`, the scale receives the sum of all ranks' gradients.
        return type(logits).from_local(scale, logits.device_mesh)
    return scale
