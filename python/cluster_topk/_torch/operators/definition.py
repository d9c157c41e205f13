"""Registers an operator with its fake kernel, `vmap` rule and derivatives, and makes result types exportable."""

from collections.abc import Callable
from functools import partial, wraps
from typing import Any

import torch

from .. import private
from .batching import register_vmap_rule
from .cache_key import add_source_to_cache_key
from .gradients import register_gradient

_Function = Callable[..., Any]


def define(
    name: str,
    run: _Function,
    fake: _Function,
    vmap_rule: _Function,
    differentiable: _Function,
    *,
    schema: str | None = None,
    check_derivatives: _Function | None = None,
    vmap_mode_kernel: _Function | None = None,
) -> None:
    """Defines `torch.ops.cluster_topk.<name>`.

    Exported programs refer to the operator, so parameters may be added, but never changed or removed.

    Args:
        name: The operator's name.
        run: Calls the native module.
        fake: Returns results with the right shapes and dtypes but no data, for tracing.
        vmap_rule: The batching rule. It receives the operator, followed by torch's usual arguments.
        differentiable: The differentiable form, which `gradients.py` describes.
        schema: The operator's schema. By default it is inferred from the annotations of `run`.
        check_derivatives: Raises if an argument other than the first needs an unsupported derivative.
        vmap_mode_kernel: Runs before `vmap_rule`, even if no argument is mapped. It also receives the operator first.
    """
    definition = torch.library.custom_op(f"cluster_topk::{name}", run, mutates_args=(), schema=schema)

    @wraps(fake)
    def fake_with_cache_key(*arguments: Any, **keywords: Any) -> Any:
        add_source_to_cache_key()
        return fake(*arguments, **keywords)

    definition.register_fake(fake_with_cache_key)
    # When a second import of the package redefines the operator, torch removes the kernels in the operator's own
    # library. Kernels in any other library would remain, and older torch versions cannot replace them.
    library = getattr(definition, private.LIBRARY.name)
    register_vmap_rule(library, name, vmap_rule)
    if vmap_mode_kernel is not None:
        library.impl(
            name, partial(vmap_mode_kernel, getattr(torch.ops.cluster_topk, name).default), "FuncTorchVmapMode"
        )
    register_gradient(library, name, differentiable, check_derivatives)


def name_result(result_type: type) -> None:
    """Lets `torch.export` save and load a named tuple. Saved programs contain its name, which must never change."""
    register = private.REGISTER_NAMED_TUPLE.or_else(None)
    # The user may have registered the type under another name, on which their saved programs depend.
    if register is not None and result_type not in private.NAMED_CLASSES.or_else(()):
        register(result_type, serialized_type_name=f"cluster_topk.{result_type.__name__}")
