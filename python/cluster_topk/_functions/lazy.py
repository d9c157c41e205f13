"""The modules that import torch, and so are loaded with the first call that needs them."""

from functools import cache
from typing import Any


@cache
def gradient() -> Any:
    """The module for the way "gradient". An import in every call would show in its time."""
    from .._torch import gradient

    return gradient
