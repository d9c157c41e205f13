"""Lets a backward pass use a tensor argument that may have been created in inference mode.

Autograd cannot save an inference tensor, so it saves a copy. A trace cannot tell whether an input needs one, and
`clone` does not help there: the compiler saves the input, and recomputes cheap operations in the backward pass. It
never recomputes a custom operator, so in a trace an operator makes the copy.
"""

from typing import Any

import torch
from torch import Tensor
from torch.nn import Parameter

from ..probes import is_compiling


def _copy(argument: Tensor) -> Tensor:
    return argument.clone(memory_format=torch.contiguous_format)


# A traced program may name this operator, and may later run under `vmap`.
_definition = torch.library.custom_op("cluster_topk::copy_for_backward", _copy, mutates_args=())
_definition.register_fake(_copy)
_definition.register_vmap(lambda _, dims, argument: (_OPERATOR(argument), dims[0]))
_OPERATOR: Any = torch.ops.cluster_topk.copy_for_backward.default


def savable(argument: Any) -> Any:
    """Returns `argument`, which needs no gradient, or a copy, so that autograd can save whatever derives from it."""
    if not isinstance(argument, Tensor):
        return argument
    # A tracer other than Dynamo can be recognised only by the class of its tensors.
    if is_compiling() or type(argument) not in (Tensor, Parameter):
        return _OPERATOR(argument)
    return _copy(argument) if argument.is_inference() else argument
