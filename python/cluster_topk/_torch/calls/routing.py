"""What happens to the results of `route` afterwards: a scale that is a tensor, and the copy to `out`."""

import math
from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from ..._arguments.scalars import wrong_dtype
from ..dispatch_paths import is_distributed
from ..framework import TORCH
from .operands import copy_out, expect_pair


def route_then_scale(routed: Callable[[float], Any], name: str, scale: Tensor, activation: str) -> Any:
    """Experts and weights for a float32 `scale`. `routed` makes the call with a number as the argument of that `name`.

    The scale is the last factor of a weight, so this gives the bits of a call with its number.
    """
    experts, weights = routed(1.0)
    is_scaled = experts >= 0
    if name == "weight_sum" and activation == "identity":
        # Scores of the sum 0 are not scaled, not even to 0. So a call with the scale 0 shows which tokens have them.
        _, zeroed_weights = routed(0.0)
        is_scaled = is_scaled & (zeroed_weights == 0).all(-1, keepdim=True)
    return experts, (weights * scale).where(is_scaled, weights)


def write_routing(out: Any, experts: Tensor, weights: Tensor) -> Any:
    """The results, in `out` if there is one."""
    if out is None:
        return experts, weights
    expect_pair(out, "experts and weights")
    if out[0].dtype == torch.uint32:
        experts = experts.view(torch.uint32)
    elif out[0].dtype == torch.int64:
        experts = experts.long()
    return copy_out([experts, weights], {"out[0]": out[0], "out[1]": out[1]})


def route_with_tensor_as_scale(run: Callable[..., Any], logits: Tensor, arguments: dict[str, Any]) -> Any:
    """`run` routes with numbers. To read the number of a tensor would lose its derivatives, and wait for a GPU."""
    name = "weight_sum" if isinstance(arguments["weight_sum"], Tensor) else "weight_factor"
    scale = _checked_scale(name, arguments[name], logits)

    def routed(number: float) -> Any:
        return run(logits, {**arguments, name: number, "out": None})

    return write_routing(arguments["out"], *route_then_scale(routed, name, scale, str(arguments["activation"])))


def _checked_scale(name: str, scale: Tensor, logits: Any) -> Tensor:
    """As float32 without dimensions, beside the logits."""
    if not (is_distributed(logits) and is_distributed(scale)):
        TORCH.expect_readable(name, scale)
    if scale.dtype == torch.bool or scale.is_complex():
        raise wrong_dtype(name, scale, "a real number")
    if math.prod(scale.shape) != 1:
        raise TypeError(f"{name} has the shape {list(scale.shape)}: it must be a number")
    if scale.is_meta and not logits.is_meta:
        raise ValueError(f"{name} is on meta: it must be on {logits.device}")
    scale = scale.reshape(()).float()
    # torch takes one number on the CPU beside a tensor on any device.
    scale = scale if scale.is_cpu else scale.to(logits.device)
    if is_distributed(logits) and not is_distributed(scale):
        # As a replicated tensor it gets the sum of all ranks' gradients.
        return type(logits).from_local(scale, logits.device_mesh)
    return scale
