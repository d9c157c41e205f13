"""torch, NumPy and CuPy behind one interface. None is imported before one of its arrays arrives."""

from .base import Framework
from .cupy import CuPy
from .lookup import FRAMEWORKS, framework_of, looked_up, way_of
from .tracing import is_compiling

__all__ = ["FRAMEWORKS", "CuPy", "Framework", "framework_of", "is_compiling", "looked_up", "way_of"]
