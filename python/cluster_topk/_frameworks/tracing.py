"""Numbers as a trace of torch shows them. Nothing here imports torch."""

import sys
from typing import Any

from .._versions import is_before


def is_compiling() -> bool:
    """Whether `torch.compile` traces this call."""
    compiler = getattr(sys.modules.get("torch"), "compiler", None)
    # Before torch 2.3 nothing tells.
    return bool(compiler and hasattr(compiler, "is_dynamo_compiling") and compiler.is_dynamo_compiling())


def is_traced_numpy_number(value: Any) -> bool:
    """The compiler shows a number of NumPy as an array without dimensions, and allows little but `torch.as_tensor`."""
    if not is_compiling() or "numpy" not in sys.modules:
        return False
    if not isinstance(value, sys.modules["numpy"].ndarray) or value.ndim != 0:
        return False
    if "torch._dynamo.comptime" in sys.modules:
        sys.modules["torch._dynamo.comptime"].comptime(_refuse_unreadable_number)
    return True


def _refuse_unreadable_number(compiler: Any) -> None:
    """Runs within the compiler, and looks at the `value` of its caller.

    Before NumPy 2.6 `torch.as_tensor` fails for a `uint64`, and with it the guard of compiled code that is given one,
    by an error that names no cause. One that the code makes itself works, and only the compiler can tell them apart.
    """
    numpy = sys.modules["numpy"]
    if not is_before(numpy, (2, 6)):
        return
    number = compiler.get_local("value")
    if number.as_proxy().node.op == "placeholder" and number.as_fake().dtype == sys.modules["torch"].uint64:
        raise RuntimeError(
            f"a numpy.uint64 that is given to compiled code needs numpy 2.6 or newer: this is {numpy.__version__}. "
            "Pass its int(), or a tensor"
        )


def holds(condition: Any) -> bool:
    """A comparison of integers. It counts as false if a trace cannot tell, because one of them depends on data."""
    shapes: Any = sys.modules.get("torch.fx.experimental.symbolic_shapes")
    # Older versions of torch lack it, and cannot compile a comparison that depends on data.
    if shapes is not None and hasattr(shapes, "guard_or_false"):
        return bool(shapes.guard_or_false(condition))
    return True if condition else False  # noqa: SIM210  Their compiler has no `bool` of a symbol.
