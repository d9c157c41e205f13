"""Runs the native range check, `check_numbers`, for a call that may be traced.

If all sizes and values are concrete, the check runs at trace time. If some are symbolic or stored in tensors, the trace
may be reused with other values. In that case we add a custom operator to the trace, which runs the check on every call.
"""

from ast import literal_eval
from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor

from ... import _native
from ..._arguments.lists import Descriptions
from .. import private
from ..calls.operands import float_tensor
from ..probes import assume_constant_result, may_be_symbolic

_assert = private.ASSERT.get()
# Stands in for the number of an argument's values if they are stored in a tensor. See `layout` in `_run`.
_IN_A_TENSOR = -1


@assume_constant_result
def _error_message(shape: list[int], index_dtype: str, descriptions: Descriptions) -> str | None:
    """Returns the message of the check's error, or None. The compiler would wrap a raised exception in its own."""
    try:
        _native.check_numbers(shape, index_dtype, descriptions)
    except ValueError as error:
        return str(error)
    return None


def _may_vary(sizes: list[int], values: Any) -> bool:
    return isinstance(values, Tensor) or any(may_be_symbolic(value) for value in [*sizes, *(values or [])])


def _run(layout: str, index_dtype: str, integers: Sequence[int], floats: Sequence[Tensor]) -> Tensor:
    """Rebuilds the argument descriptions that `check_in_trace` has flattened, and checks them.

    Args:
        layout: A literal with `(name, ndim, count)` for each argument. `count` is the number of its values, None if
            there are none to check, or `_IN_A_TENSOR`.
        index_dtype: The name of the index dtype, or "" if the values are floats.
        integers: Each argument's shape, followed by its values unless they are in `floats`.
        floats: One tensor for each argument whose values are floats, or whose count is `_IN_A_TENSOR`. Despite the
            name, the latter may hold integers.
    """
    integer_iter, tensor_iter = iter(integers), iter(floats)
    descriptions: Descriptions = {}
    for name, ndim, count in literal_eval(layout):
        shape = [next(integer_iter) for _ in range(ndim)]
        if count is None:
            descriptions[name] = shape, None
        elif index_dtype and count != _IN_A_TENSOR:
            descriptions[name] = shape, [next(integer_iter) for _ in range(count)]
        else:
            descriptions[name] = shape, next(tensor_iter).tolist()
    _native.check_numbers(descriptions.pop("x")[0], index_dtype, descriptions)
    return torch.ones((), dtype=torch.bool, device="cpu")


_SCHEMA = "(str layout, str index_dtype, SymInt[] integers, Tensor[] floats) -> Tensor"
_operator = torch.library.custom_op("cluster_topk::check_numbers", _run, mutates_args=(), schema=_SCHEMA)
_operator.register_fake(lambda *_: torch.empty((), dtype=torch.bool, device="cpu"))


def check_in_trace(shape: list[int], index_dtype: str, descriptions: Descriptions) -> None:
    """Runs the native `check_numbers` on these arguments now, or records the check in the trace if they may vary.

    An empty `index_dtype` means that the values are floats. An argument's values may also be a 1-D CPU tensor.
    """
    if not any(_may_vary(sizes, values) for sizes, values in [(shape, None), *descriptions.values()]):
        message = _error_message(shape, index_dtype, descriptions)
        if message is not None:
            raise ValueError(message)
        return
    layout, integers, floats = "", [], []
    for name, (sizes, values) in {"x": (shape, None), **descriptions}.items():
        if isinstance(values, Tensor):
            layout += f"('{name}', {len(sizes)}, {_IN_A_TENSOR}),"
            integers += sizes
            floats.append(values)
            continue
        # If an integer argument contains a float, check only its shape. Its conversion to a tensor rejects it later.
        has_values = values and not (index_dtype and any(isinstance(value, float) for value in values))
        layout += f"('{name}', {len(sizes)}, {len(values or []) if has_values else None}),"
        integers += sizes
        if has_values and index_dtype:
            integers += values or []
        elif has_values:
            floats.append(float_tensor(name, values, torch.empty((), device="cpu")))
    # The assertion uses the result, so that compilers keep the operator. Inductor in torch 2.5 removes it anyway.
    _assert(torch.ops.cluster_topk.check_numbers.default(layout, index_dtype, integers, floats), "checked")
