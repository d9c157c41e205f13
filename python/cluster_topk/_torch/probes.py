"""What the package asks about torch and its traces without importing it."""

import sys
from collections.abc import Callable
from functools import cache
from typing import Any, TypeVar

from .._helpers.versions import is_before
from . import private

_Function = TypeVar("_Function", bound=Callable[..., Any])
_COMPTIME_MODULE, _COMPTIME = private.AT_COMPILE_TIME.module, private.AT_COMPILE_TIME.name
# A lookup in every call would show in its time.
_private = cache(private.Private.get)


def assume_constant_result(function: _Function) -> _Function:
    """`torch.compiler.assume_constant_result`, without an import of torch. The function stays out of the graph."""
    vars(function)[private.CONSTANT_MARK.name] = True
    return function


def is_tensor(value: Any) -> bool:
    torch = sys.modules.get("torch")
    return torch is not None and issubclass(type(value), torch.Tensor)


def is_plain_tensor_on_cpu(value: Any) -> bool:
    """Whether the host can read it: it is no tensor of a trace or a transform."""
    return type(value) is sys.modules["torch"].Tensor and value.is_cpu and not _private(private.IS_WRAPPED)(value)


def is_symbol(value: Any) -> bool:
    """Whether it is an integer whose value a trace of torch leaves open."""
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(value, torch.SymInt)


def is_float_symbol(value: Any) -> bool:
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(value, torch.SymFloat)


def as_tensor(value: Any) -> Any:
    return sys.modules["torch"].as_tensor(value)


def current_gpu() -> Any:
    """None if torch has not begun to use any."""
    torch = sys.modules.get("torch")
    return torch.cuda.current_device() if torch and torch.cuda.is_initialized() else None


def is_compiling() -> bool:
    """Whether `torch.compile` traces this call."""
    compiler = getattr(sys.modules.get("torch"), "compiler", None)
    # Calls with other arrays ask, too, and must work beside a torch that is too old.
    return bool(compiler and hasattr(compiler, "is_dynamo_compiling") and compiler.is_dynamo_compiling())


def is_traced_numpy_number(value: Any) -> bool:
    """The compiler shows a number of NumPy as an array without dimensions, and allows little but `torch.as_tensor`."""
    if not is_compiling() or "numpy" not in sys.modules:
        return False
    if not isinstance(value, sys.modules["numpy"].ndarray) or value.ndim != 0:
        return False
    if _COMPTIME_MODULE in sys.modules:
        getattr(sys.modules[_COMPTIME_MODULE], _COMPTIME)(_reject_unreadable_number)
    return True


def _reject_unreadable_number(compiler: Any) -> None:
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


def may_be_symbolic(number: Any) -> bool:
    """Whether a trace may leave its value open. `is_symbol` cannot tell in Dynamo, which shows a symbol as an int."""
    if not is_compiling():
        return is_symbol(number)
    shapes = sys.modules["torch.fx.experimental.symbolic_shapes"]
    # Older versions of torch cannot tell.
    return not (hasattr(shapes, "has_static_value") and shapes.has_static_value(number))


def guard_or_false(condition: Any) -> bool:
    """Evaluates a comparison of integers, or returns False if a trace cannot because one of them depends on data."""
    shapes: Any = sys.modules.get("torch.fx.experimental.symbolic_shapes")
    # Older versions of torch lack it, and cannot compile a comparison that depends on data.
    if shapes is not None and hasattr(shapes, "guard_or_false"):
        return bool(shapes.guard_or_false(condition))
    return True if condition else False  # noqa: SIM210  Their compiler has no `bool` of a symbol.
