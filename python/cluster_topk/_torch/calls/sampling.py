"""Interprets the parsed arguments of `sample`: its temperature as a tensor, and which options have an effect."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor

from ..probes import guard_or_false
from .operands import float_tensor, is_array, to_operand

# The value at which each option has no effect.
_NEUTRAL = {"temperature": 1, "min_p": 0, "top_p": 1}


def temperatures(value: Any, like: Tensor) -> Tensor:
    """Converts a scalar, list or tensor of temperatures to a float32 tensor, which is the precision of the engines."""
    if not is_array(value):
        return float_tensor("temperature", value, like)
    return to_operand("temperature", value, like, "float32").to(like.device, torch.float32)


def options_in_use(call: Mapping[str, Any], vocabulary: int) -> list[str]:
    """Returns the names of the arguments in `call` that may have an effect. A string is listed as `name=value`."""
    return [
        f"{name}={call[name]}" if isinstance(call[name], str) else name
        for name in call
        if not _is_off(call, name, vocabulary)
    ]


def _is_off(call: Mapping[str, Any], name: str, vocabulary: int) -> bool:
    """Returns whether the argument `name` is known to have no effect on rows of `vocabulary` tokens."""
    value = call[name]
    if value is None:
        return True
    if name == "k":
        return guard_or_false(value <= 0) or guard_or_false(value >= vocabulary)
    if name == "top_p_among":
        return _is_off(call, "top_p", vocabulary)
    if name in _NEUTRAL:
        return isinstance(value, float) and guard_or_false(value == _NEUTRAL[name])
    return isinstance(value, bool) and not value
