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
    """The first row that holds decides. Compiled code has only the first three, in `compiled_path`.

    | the call | path | why |
    | --- | --- | --- |
    | is of a `DTensor` | sharded | each rank has only some rows |
    | is of a nested tensor | operator | its checks refuse the tensor, before anything asks for a shape |
    | is compiled or traced, is of a subclass, or runs in a dispatch mode | operator | they must see it |
    | runs in forward mode, or is of a negated view | operator | the tangent or the sign would be lost |
    | has `out`, and it or `x` needs a gradient, or it is a negated view | operator | torch must see the write |
    | has `out` | direct | the native module refuses tensors without memory |
    | is of a meta tensor, or runs in `vmap` or `torch.func` | operator | the tensor has no memory |
    | has no `x` that `needs_gradient` | direct | |
    | is of a tensor that has outlived its transform | operator | it has no memory either |
    | is any other | gradient | |

    Within an operator, `operators/gradients.py` asks `needs_gradient` again, once for each transform.
    """
    # Every call passes here, and each check shows in its time. So they are not functions of their own.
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
    if x.requires_grad and _is_watched(x):
        return "operator"
    try:
        values = out[0]
        return "operator" if (values.requires_grad and _is_watched(values)) or values.is_neg() else "direct"
    except (AttributeError, LookupError, TypeError):
        return "direct"  # the native module says what is wrong with it


def is_observed() -> bool:
    """Whether a compiler or a mode sees torch's functions. A selective checkpoint may then have saved any result, so
    none may be changed in place."""
    return bool(torch.compiler.is_compiling() or _dispatch_modes())


def expect_not_nested(name: str, x: Any) -> None:
    if isinstance(x, Tensor) and x.is_nested:
        raise TypeError(f"{name} is a nested tensor: pass its values() and, for ragged rows, its offsets() as offsets")


def compiled_path(name: str, x: Tensor) -> DispatchPath:
    expect_not_nested(name, x)
    return "sharded" if is_distributed(x) else "operator"


def is_distributed(x: Any) -> bool:
    # The compiler would compile a plain call again when a module that it has looked for is imported.
    if x is None or type(x) in (Tensor, Parameter):
        return False
    module = sys.modules.get("torch.distributed.tensor")
    return module is not None and isinstance(x, module.DTensor)


def needs_gradient(x: Tensor) -> bool:
    """Whether autograd would record a function of torch's own for `x`.

    Whatever the grad mode is, torch's dispatcher skips autograd in inference mode, for a tensor that was made in that
    mode, and below a kernel of autograd, such as in a `__torch_dispatch__`.
    """
    return bool(
        x.requires_grad and torch.is_grad_enabled() and not _is_key_excluded(_AUTOGRAD) and not x.is_inference()
    )


def _is_watched(x: Tensor) -> Any:
    """Whether autograd or a transform follows this tensor, which requires a gradient."""
    return needs_gradient(x) or are_transforms_active()


def _is_plain_parameter(cls: type[Tensor]) -> bool:
    """Whether the class is that of parameters, or a subclass that leaves torch's functions as they are."""
    return (
        issubclass(cls, Parameter)
        and cls.__torch_function__ is Parameter.__torch_function__
        and cls.__torch_dispatch__ is Parameter.__torch_dispatch__
    )
