"""The `Framework` interface, its implementations for NumPy and CuPy, and the lookup of an array's framework.

The implementation for torch is in `_torch/framework.py`. This package never imports a framework itself: it uses the
module that the caller has already imported.
"""

from .base import Framework
from .cupy import CuPy
from .lookup import FRAMEWORKS, framework_of, looked_up, way_of

__all__ = ["FRAMEWORKS", "CuPy", "Framework", "framework_of", "looked_up", "way_of"]
