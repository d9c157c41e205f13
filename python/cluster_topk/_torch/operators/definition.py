"""What every operator has."""

from collections.abc import Callable
from functools import partial, wraps
from typing import Any

import torch

from .. import private
from .batching import register_rule
from .cache_key import add_source_to_cache_key
from .gradients import register_gradient

_Function = Callable[..., Any]


def define(
    name: str,
    run: _Function,
    fake: _Function,
    batched: _Function,
    differentiable: _Function,
    *,
    schema: str | None = None,
    check_others: _Function | None = None,
    in_every_vmap: _Function | None = None,
) -> None:
    """Defines `torch.ops.cluster_topk.<name>`. Exported programs name it, so its parameters can only be added to.

    Args:
        name: Its name.
        run: Calls the native module.
        fake: Makes results without memory, for a trace.
        batched: The rule for `vmap`. It gets the operator before torch's arguments.
        differentiable: The form with derivatives, which `gradients.py` describes.
        schema: The parameters and results, unless the annotations of `run` give them.
        check_others: Refuses a derivative of another argument than the first.
        in_every_vmap: Runs before the rule, and also if no argument is mapped. It gets the operator first, too.
    """
    definition = torch.library.custom_op(f"cluster_topk::{name}", run, mutates_args=(), schema=schema)

    @wraps(fake)
    def traced(*arguments: Any, **keywords: Any) -> Any:
        add_source_to_cache_key()
        return fake(*arguments, **keywords)

    definition.register_fake(traced)
    # torch removes the kernels of this library when a second import of the package defines the operator anew. Those of
    # any other would stay, and older versions refuse to replace them.
    library = getattr(definition, private.LIBRARY.name)
    register_rule(library, name, batched)
    if in_every_vmap is not None:
        library.impl(name, partial(in_every_vmap, getattr(torch.ops.cluster_topk, name).default), "FuncTorchVmapMode")
    register_gradient(library, name, differentiable, check_others)


def name_result(result: type) -> None:
    """Lets `torch.export` save and load a named tuple. Saved programs have the name, so it can never change."""
    register = private.REGISTER_NAMED_TUPLE.or_else(None)
    # A program may have chosen a name itself, which its own saved programs have.
    if register is not None and result not in private.NAMED_CLASSES.or_else(()):
        register(result, serialized_type_name=f"cluster_topk.{result.__name__}")
