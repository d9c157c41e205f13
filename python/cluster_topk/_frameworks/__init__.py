"""The `Framework` interface, its implementations for NumPy and CuPy, and the lookup of an array's framework.

The implementation for torch is in `_torch/framework.py`. This package never imports a framework itself: it uses the
module that the caller has already imported.
"""

from .base import Framework
from .cupy import CuPy
from .lookup import FRAMEWORKS, cached_framework, get_framework, path_and_framework

__all__ = ["FRAMEWORKS", "CuPy", "Framework", "cached_framework", "get_framework", "path_and_framework"]
