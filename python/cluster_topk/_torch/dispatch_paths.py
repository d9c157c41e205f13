"""Chooses the dispatch path of a call."""

import sys
from typing import Any

import torch
from torch import DispatchKey, Tensor
from torch.autograd import forward_ad
from torch.nn import Parameter

from .._frameworks.base import DispatchPath
from . import private
from .storage import is_tracing, is_wrapped

are_transforms_active = private.TRANSFORMS_ACTIVE.get()
_dispatch_modes = private.DISPATCH_MODES.get()
_function_modes = private.FUNCTION_MODES.get()
_is_key_included = private.IS_KEY_INCLUDED.get()
_is_key_excluded = private.IS_KEY_EXCLUDED.get()
FORWARD_LEVEL = private.FORWARD_LEVEL.name
_AUTOGRAD = getattr(DispatchKey, "AutogradFunctionality", DispatchKey.AutogradOther)


def choose_path(x: Tensor, out: Any) -> DispatchPath:
    """Returns the dispatch path for a call on `x`. Under `torch.compile`, `compiled_path` is used instead.

    The first matching row decides:

    | condition | path | reason |
    | --- | --- | --- |
    | `x` is a `DTensor` | sharded | each rank has only a shard |
    | `x` is nested | operator | that path rejects it before anything reads its shape |
    | tracing, a tensor subclass or a dispatch mode | operator | each must be able to intercept the call |
    | forward-mode AD, or `x` is a negated view | operator | the tangent or the sign would be lost |
    | with `out`: `x` or `out` needs a gradient, or `out` is a negated view | operator | torch must see the write |
    | any other call with `out` | direct | if a tensor has no memory, the native module reports the error |
    | `x` is a meta tensor, or inside `vmap` or `torch.func` | operator | the tensor has no memory |
    | `needs_gradient(x)` is false | direct | |
    | `x` has escaped from a `torch.func` transform, and is still wrapped | operator | the tensor has no memory |
    | otherwise | gradient | |

    On the operator path, `operators/gradients.py` checks `needs_gradient` again for each transform.
    """
    # The checks are inlined, because every call runs them and a function call adds measurable overhead.
    if type(x) is not Tensor and not _is_plain_parameter(type(x)):
        return "sharded" if is_distributed(x) else "operator"
    if _dispatch_modes() or is_tracing() or (_function_modes() and _is_key_included(DispatchKey.PreDispatch)):
        return "operator"
    if getattr(forward_ad, FORWARD_LEVEL) >= 0 or x.is_neg() or x.is_nested:
        return "operator"
    if out is None:
        if x.is_meta or are_transforms_active():
            return "operator"
        if x.requires_grad and needs_gradient(x):
            return "operator" if is_wrapped(x) else "gradient"
        return "direct"
    if x.requires_grad and _is_tracked(x):
        return "operator"
    try:
        values = out[0]
        return "operator" if (values.requires_grad and _is_tracked(values)) or values.is_neg() else "direct"
    except (AttributeError, LookupError, TypeError):
        return "direct"  # the native module reports the invalid `out`


def is_observed() -> bool:
    """Returns whether a compiler or a dispatch mode intercepts torch's operators.

    Selective activation checkpointing may then have saved any intermediate result, so none may be modified in place.
    """
    return bool(torch.compiler.is_compiling() or _dispatch_modes())


def expect_not_nested(name: str, x: Any) -> None:
    if isinstance(x, Tensor) and x.is_nested:
        raise TypeError(f"{name} is a nested tensor: pass its values() and, for ragged rows, its offsets() as offsets")


def compiled_path(name: str, x: Tensor) -> DispatchPath:
    """Returns the dispatch path for a call under `torch.compile`."""
    expect_not_nested(name, x)
    return "sharded" if is_distributed(x) else "operator"


def is_distributed(x: Any) -> bool:
    """Returns whether `x` is a `DTensor`, without importing `torch.distributed`."""
    # Plain tensors return early. Dynamo guards on the lookup below, and would recompile once the module is imported.
    if x is None or type(x) in (Tensor, Parameter):
        return False
    module = sys.modules.get("torch.distributed.tensor")
    return module is not None and isinstance(x, module.DTensor)


def needs_gradient(x: Tensor) -> bool:
    """Returns whether autograd would record a built-in torch operator that is applied to `x`.

    Regardless of the grad mode, the dispatcher skips autograd in inference mode, for inference tensors, and below an
    autograd kernel, such as inside `__torch_dispatch__`.
    """
    return bool(
        x.requires_grad and torch.is_grad_enabled() and not _is_key_excluded(_AUTOGRAD) and not x.is_inference()
    )


def _is_tracked(x: Tensor) -> Any:
    """Returns whether autograd or a `torch.func` transform tracks `x`, which must have `requires_grad` set."""
    return needs_gradient(x) or are_transforms_active()


def _is_plain_parameter(cls: type[Tensor]) -> bool:
    """Returns whether `cls` is `Parameter`, or a subclass of it that does not intercept torch's functions."""
    return (
        issubclass(cls, Parameter)
        and cls.__torch_function__ is Parameter.__torch_function__
        and cls.__torch_dispatch__ is Parameter.__torch_dispatch__
    )
