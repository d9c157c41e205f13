"""Gives the operators their derivatives.

An operator first selects without tracking derivatives. If its first argument needs a gradient or has a tangent, the
operator's *differentiable form* then recomputes the results from that argument with torch's own functions. The results
thus have derivatives of any order in both forward and reverse mode, which `register_autograd` cannot provide. Because
this happens inside the operator, a traced program is differentiable even if its example inputs were not.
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
    """Calls `operator` without tracking derivatives."""
    # The guard alone is not enough: a tracer may record this call and replay it with autograd on.
    x = x.detach()
    with _BelowAutograd():
        return operator(x, *arguments, **options)


def register_gradient(
    library: torch.library.Library,
    name: str,
    differentiable: Callable[..., Any],
    check_derivatives: Callable[..., None] | None,
) -> None:
    """Makes an operator call `differentiable` if its first argument needs a gradient or has a tangent.

    `differentiable` receives `no_grad_op`, which calls the operator without tracking derivatives, followed by the
    operator's arguments. `check_derivatives` runs first, in every call, and receives only the operator's arguments.
    """
    operator = getattr(torch.ops.cluster_topk, name).default

    # torch calls this kernel once per transform, and `x` then shows whether that transform needs a derivative. Outside
    # the operator, a `vmap` wrapper may hide that need.
    def kernel(x: Tensor, *arguments: Any, **options: Any) -> Any:
        if check_derivatives is not None:
            check_derivatives(x, *arguments, **options)
        if needs_gradient(x) or has_tangent(x):
            return differentiable(partial(below_autograd, operator), x, *arguments, **options)
        with _BelowAutograd():
            return operator(x, *arguments, **options)

    # These keys take precedence over the autograd kernel that `custom_op` registers for all devices.
    for key in ("AutogradCPU", "AutogradCUDA", "AutogradMeta"):
        library.impl(name, torch.compiler.disable(kernel), key)
