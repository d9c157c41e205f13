"""Inspects tensors, symbolic values and torch's tracing state, without importing torch."""

import sys
from collections.abc import Callable
from functools import cache
from typing import Any, TypeVar

from .._helpers.versions import is_before
from . import private

_Function = TypeVar("_Function", bound=Callable[..., Any])
_COMPTIME_MODULE, _COMPTIME = private.AT_COMPILE_TIME.module, private.AT_COMPILE_TIME.name
# Cached, because a lookup in every call would add measurable overhead.
_get_private = cache(private.Private.get)


def assume_constant_result(function: _Function) -> _Function:
    """Acts like `torch.compiler.assume_constant_result`, but imports neither torch nor Dynamo.

    Dynamo calls the decorated function at compile time, and treats its result as a constant.
    """
    vars(function)[private.CONSTANT_MARK.name] = True
    return function


def is_tensor(value: Any) -> bool:
    torch = sys.modules.get("torch")
    return torch is not None and issubclass(type(value), torch.Tensor)


def is_plain_tensor_on_cpu(value: Any) -> bool:
    """Returns whether the tensor `value` is on the CPU, and is neither a subclass nor a transform's wrapper."""
    return type(value) is sys.modules["torch"].Tensor and value.is_cpu and not _get_private(private.IS_WRAPPED)(value)


def is_symbol(value: Any) -> bool:
    """Returns whether `value` is a `SymInt`. Under Dynamo, use `may_be_symbolic` instead."""
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(value, torch.SymInt)


def is_float_symbol(value: Any) -> bool:
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(value, torch.SymFloat)


def as_tensor(value: Any) -> Any:
    return sys.modules["torch"].as_tensor(value)


def current_gpu() -> Any:
    """Returns the index of torch's current GPU, or None if torch has not initialised CUDA."""
    torch = sys.modules.get("torch")
    return torch.cuda.current_device() if torch and torch.cuda.is_initialized() else None


def is_compiling() -> bool:
    """Returns whether Dynamo is tracing this call."""
    compiler = getattr(sys.modules.get("torch"), "compiler", None)
    # NumPy and CuPy calls get here too, and must work even if an unsupported old torch has been imported.
    return bool(compiler and hasattr(compiler, "is_dynamo_compiling") and compiler.is_dynamo_compiling())


def is_traced_numpy_number(value: Any) -> bool:
    """Returns whether `value` is a NumPy scalar that Dynamo is tracing.

    Dynamo presents such a scalar as a 0-d array, and supports little on it other than `torch.as_tensor`.
    """
    if not is_compiling() or "numpy" not in sys.modules:
        return False
    if not isinstance(value, sys.modules["numpy"].ndarray) or value.ndim != 0:
        return False
    if _COMPTIME_MODULE in sys.modules:
        getattr(sys.modules[_COMPTIME_MODULE], _COMPTIME)(_reject_uint64_input)
    return True


def _reject_uint64_input(context: Any) -> None:
    """Raises a clear error if `value` in `is_traced_numpy_number` is a `numpy.uint64` input of compiled code.

    Before NumPy 2.6, `torch.as_tensor` fails for a `uint64`, so Dynamo's guard on such an input fails with an obscure
    error. A `uint64` that the compiled code creates itself works. Only Dynamo can tell the two cases apart, so this
    function runs at compile time.
    """
    numpy = sys.modules["numpy"]
    if not is_before(numpy, (2, 6)):
        return
    variable = context.get_local("value")
    if variable.as_proxy().node.op == "placeholder" and variable.as_fake().dtype == sys.modules["torch"].uint64:
        raise RuntimeError(
            f"a numpy.uint64 that is given to compiled code needs numpy 2.6 or newer: this is {numpy.__version__}. "
            "Pass its int(), or a tensor"
        )


def may_be_symbolic(value: Any) -> bool:
    """Returns whether `value` may be symbolic. Unlike `is_symbol`, it works in Dynamo, where symbols look like ints."""
    if not is_compiling():
        return is_symbol(value)
    shapes = sys.modules["torch.fx.experimental.symbolic_shapes"]
    # Older versions of torch lack `has_static_value`, so any value may be symbolic there.
    return not (hasattr(shapes, "has_static_value") and shapes.has_static_value(value))


def guard_or_false(condition: Any) -> bool:
    """Evaluates a comparison that may be symbolic. Returns False if it depends on data that a trace does not have."""
    shapes: Any = sys.modules.get("torch.fx.experimental.symbolic_shapes")
    # Older versions of torch lack `guard_or_false`, and cannot compile a data-dependent comparison at all.
    if shapes is not None and hasattr(shapes, "guard_or_false"):
        return bool(shapes.guard_or_false(condition))
    return True if condition else False  # noqa: SIM210  Older Dynamo cannot trace `bool` of a symbol.
