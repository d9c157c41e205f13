"""Numbers as a trace of torch shows them. Nothing here imports torch."""

import sys
from typing import Any


def is_compiling() -> bool:
    """Whether `torch.compile` traces this call."""
    compiler = getattr(sys.modules.get("torch"), "compiler", None)
    # Before torch 2.3 nothing tells.
    return bool(compiler and hasattr(compiler, "is_dynamo_compiling") and compiler.is_dynamo_compiling())


def is_traced_numpy_number(value: Any) -> bool:
    """The compiler shows a number of NumPy as an array without dimensions, and allows little but `torch.as_tensor`."""
    if not is_compiling() or "numpy" not in sys.modules:
        return False
    return isinstance(value, sys.modules["numpy"].ndarray) and value.ndim == 0


def holds(condition: Any) -> bool:
    """A comparison of integers. It counts as false if a trace cannot tell, because one of them depends on data."""
    shapes: Any = sys.modules.get("torch.fx.experimental.symbolic_shapes")
    # Older versions of torch lack it, and cannot compile a comparison that depends on data.
    if shapes is not None and hasattr(shapes, "guard_or_false"):
        return bool(shapes.guard_or_false(condition))
    return True if condition else False  # noqa: SIM210  Their compiler has no `bool` of a symbol.
