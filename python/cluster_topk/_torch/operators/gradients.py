"""How the operators get their derivatives.

An operator selects without any derivative. If its first argument has one, the operator's *differentiable form* then
computes the results again from that argument, by torch's own functions. So they have derivatives of any order and in
every mode, which `register_autograd` could not give them. And since this happens within the operator, a traced program
has them even if its example needed none.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import torch
from torch import Tensor

from .. import private
from ..calls.derivative_errors import has_tangent
from ..dispatch_paths import needs_gradient

_BelowAutograd = private.BELOW_AUTOGRAD.get()


def below_autograd(operator: Any, x: Tensor, *arguments: Any, **options: Any) -> Any:
    """The results of an operator without any derivative."""
    # A tracer may record this call, and run it again above autograd.
    x = x.detach()
    with _BelowAutograd():
        return operator(x, *arguments, **options)


def register_gradient(
    library: torch.library.Library, name: str, differentiable: Callable[..., Any], check: Callable[..., None] | None
) -> None:
    """Has an operator call `differentiable` if its first argument has a derivative.

    The first argument of `differentiable` is the operator without any derivative, and the operator's own follow.
    `check` gets the operator's arguments before that, whichever of them has a derivative.
    """
    operator = getattr(torch.ops.cluster_topk, name).default

    # torch calls it once for each transform, and `x` then shows what that one needs. Outside, `vmap` may hide it.
    def kernel(x: Tensor, *arguments: Any, **options: Any) -> Any:
        if check is not None:
            check(x, *arguments, **options)
        if needs_gradient(x) or has_tangent(x):
            return differentiable(partial(below_autograd, operator), x, *arguments, **options)
        with _BelowAutograd():
            return operator(x, *arguments, **options)

    # These go before the kernel that `custom_op` has registered for all devices.
    for key in ("AutogradCPU", "AutogradCUDA", "AutogradMeta"):
        library.impl(name, torch.compiler.disable(kernel), key)
