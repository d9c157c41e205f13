"""The oldest supported version of each framework, and version checks."""

import re
from typing import Any

MIN_VERSIONS: dict[str, tuple[int, ...]] = {"torch": (2, 5), "numpy": (1, 26), "cupy": (13, 0), "jax": (0, 6, 2)}


def is_before(module: Any, version: tuple[int, ...]) -> bool:
    """Returns whether the version of `module` is older than `version`."""
    return tuple(map(int, re.findall(r"\d+", module.__version__)[: len(version)])) < version


def require(module: Any, feature: str) -> None:
    """Raises a RuntimeError that names `feature` if the framework `module` is older than the package supports."""
    name = module.__name__
    if name in MIN_VERSIONS and is_before(module, MIN_VERSIONS[name]):
        min_version = ".".join(map(str, MIN_VERSIONS[name]))
        raise RuntimeError(f"{feature} needs {name} {min_version} or newer: this is {module.__version__}")
