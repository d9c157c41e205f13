"""The arguments of `sample` in one form, whatever classes the caller has used, and which of them have an effect."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor

from ..._arguments.parameters import FLOATS
from ..._arguments.scalars import bits, flag, integer, number, word, wrong_class
from ..probes import holds, is_traced_numpy_number
from .operands import array, computed, is_array

# Each is a number or an array.
PARAMETERS = ("seed", "position", *FLOATS)
# The number with which an option has no effect.
_NEUTRAL = {"temperature": 1, "min_p": 0, "top_p": 1}


def parsed_parameter(name: str, value: Any) -> Any:
    """A scalar as a Python number. Tensors, lists and the NumPy scalars of compiled code stay as they are."""
    if is_traced_numpy_number(value) or is_array(value):
        return value
    # An array of another framework. The numbers of NumPy have `__dlpack__`, too.
    if type(value) not in (int, float) and hasattr(value, "__dlpack__") and hasattr(value, "__len__"):
        raise wrong_class(name, value, f"of {Tensor}")
    return number(name, value) if name in FLOATS else bits(name, value)


def temperatures(value: Any, like: Tensor) -> Tensor:
    """A temperature in any form as a tensor of float32, with the value that the engines read."""
    if not is_array(value):
        return computed("temperature", value, like)
    return array("temperature", value, like, "float32").to(like.device, torch.float32)


def parsed_sample(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """The arguments with Python's own numbers, flags and strings. The native module checks their ranges."""
    k, log_probabilities = arguments["k"], arguments["log_probabilities"]
    return {
        **arguments,
        **{name: parsed_parameter(name, arguments[name]) for name in PARAMETERS},
        "k": None if k is None else bits("k", k),
        "id_offset": integer("id_offset", arguments["id_offset"]),
        "survivors": flag("survivors", arguments["survivors"]),
        "log_probabilities": None if log_probabilities is None else word(log_probabilities),
        "top_p_among": word(arguments["top_p_among"]),
    }


def options_in_use(call: Mapping[str, Any], vocabulary: int) -> list[str]:
    """The arguments of a parsed call that may have an effect. A string comes with its value, as `name=value`."""
    return [
        f"{name}={call[name]}" if isinstance(call[name], str) else name
        for name in call
        if not _is_off(call, name, vocabulary)
    ]


def _is_off(call: Mapping[str, Any], name: str, vocabulary: int) -> bool:
    value = call[name]
    if value is None:
        return True
    if name == "k":
        return holds(value <= 0) or holds(value >= vocabulary)
    if name == "top_p_among":
        return _is_off(call, "top_p", vocabulary)
    if name in _NEUTRAL:
        return isinstance(value, float) and holds(value == _NEUTRAL[name])
    return isinstance(value, bool) and not value
