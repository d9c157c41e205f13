"""Finds the framework of an array, and the way of a call."""

import sys
from typing import Any

from .._arguments.scalars import not_an_array
from .._torch.probes import is_compiling, is_tensor
from .base import Framework, Way
from .cupy import CuPy
from .numpy import NumPy


def _torch() -> Framework:
    from .._torch.framework import TORCH

    return TORCH


def _adapter(name: str, x: Any) -> Framework:
    array = type(x)
    if is_tensor(x):
        return FRAMEWORKS.setdefault(array, _torch())
    for package, adapter in (("numpy", NumPy), ("cupy", CuPy)):
        if (module := sys.modules.get(package)) and issubclass(array, module.ndarray):
            return FRAMEWORKS.setdefault(array, adapter(module))
    if (jax := sys.modules.get("jax")) and issubclass(array, (jax.Array, jax.core.Tracer)):
        raise TypeError(f"{name} is an array of JAX: the only function that takes one is cluster_topk.jax.top_k")
    raise not_an_array(name, x)


# By the class of an array. `torch.compile` must not see this table, or it would compile again when that changes.
FRAMEWORKS: dict[type, Framework] = {}


def looked_up(name: str, x: Any) -> Framework:
    """The framework of an argument, for a call that `torch.compile` does not trace."""
    return FRAMEWORKS.get(type(x)) or _adapter(name, x)


def framework_of(name: str, x: Any) -> Framework:
    """The framework of an argument, whether or not the call is traced."""
    return _torch() if is_compiling() and is_tensor(x) else looked_up(name, x)


def way_of(name: str, x: Any, out: Any = None) -> tuple[Way, Framework]:
    """The way that a call takes, and the framework of its first argument."""
    # Every call passes here, so it calls as little as it can.
    if is_compiling() and is_tensor(x):
        from .._torch.ways import compiled_way

        return compiled_way(name, x), _torch()
    framework = FRAMEWORKS.get(type(x)) or _adapter(name, x)
    way = framework.way(x, out)
    if way == "operator":
        # torch may read it before the operator does.
        framework.expect_readable(name, x)
    return way, framework
