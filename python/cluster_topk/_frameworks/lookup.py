"""Finds the framework of an array, and the dispatch path of a call."""

import sys
from typing import Any

from .._arguments.scalars import wrong_type
from .._torch.probes import is_compiling, is_tensor
from .base import DispatchPath, Framework
from .cupy import CuPy
from .numpy import NumPy


def _torch_framework() -> Framework:
    from .._torch.framework import TORCH

    return TORCH


def _detect_framework(name: str, x: Any) -> Framework:
    """Returns the framework of `x` and caches it. Raises a TypeError that names the argument if `x` is unsupported."""
    array_class = type(x)
    if is_tensor(x):
        return FRAMEWORKS.setdefault(array_class, _torch_framework())
    for package, framework_class in (("numpy", NumPy), ("cupy", CuPy)):
        if (module := sys.modules.get(package)) and issubclass(array_class, module.ndarray):
            return FRAMEWORKS.setdefault(array_class, framework_class(module))
    if (jax := sys.modules.get("jax")) and issubclass(array_class, (jax.Array, jax.core.Tracer)):
        raise TypeError(f"{name} is an array of JAX: the only function that takes one is cluster_topk.jax.top_k")
    raise wrong_type(name, x, "an array of torch, NumPy or CuPy")


# The cached framework of each array class. `torch.compile` must not trace a lookup in this cache, or it would recompile
# whenever an entry is added.
FRAMEWORKS: dict[type, Framework] = {}


def cached_framework(name: str, x: Any) -> Framework:
    """Returns the framework of the argument `x`. Use this only in code that `torch.compile` does not trace."""
    return FRAMEWORKS.get(type(x)) or _detect_framework(name, x)


def get_framework(name: str, x: Any) -> Framework:
    """Returns the framework of the argument `x`. `torch.compile` may trace this function."""
    return _torch_framework() if is_compiling() and is_tensor(x) else cached_framework(name, x)


def path_and_framework(name: str, x: Any, out: Any = None) -> tuple[DispatchPath, Framework]:
    """Returns the dispatch path and the framework of a call whose first argument is `x`."""
    # Every call runs this function, so `cached_framework` is inlined to save time.
    if is_compiling() and is_tensor(x):
        from .._torch.dispatch_paths import compiled_path

        return compiled_path(name, x), _torch_framework()
    framework = FRAMEWORKS.get(type(x)) or _detect_framework(name, x)
    path = framework.dispatch_path(x, out)
    if path == "operator":
        # torch may read `x` before our operator runs and can check it.
        framework.expect_readable(name, x)
    return path, framework
