"""The library's check of numbers for a call that may be traced.

It runs while the call is traced. But a trace may leave sizes and numbers open, and serve later calls with others. It
then gets the operator `check_numbers`, which checks them in each of those calls.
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
_IN_A_TENSOR = -1


@assume_constant_result
def _error_message(shape: list[int], index_dtype: str, described: Descriptions) -> str | None:
    """The compiler would wrap an exception."""
    try:
        _native.check_numbers(shape, index_dtype, described)
    except ValueError as error:
        return str(error)
    return None


def _are_open(sizes: list[int], numbers: Any) -> bool:
    return isinstance(numbers, Tensor) or any(may_be_symbolic(number) for number in [*sizes, *(numbers or [])])


def _run(layout: str, index_dtype: str, integers: Sequence[int], floats: Sequence[Tensor]) -> Tensor:
    """The `layout` has each argument's name, its number of dimensions, and how many numbers it has, if any.

    Integers are in `integers`, unless their count is `_IN_A_TENSOR`. Then they are among the `floats`.
    """
    rest, lists = iter(integers), iter(floats)
    described: Descriptions = {}
    for name, dims, count in literal_eval(layout):
        shape = [next(rest) for _ in range(dims)]
        if count is None:
            described[name] = shape, None
        elif index_dtype and count != _IN_A_TENSOR:
            described[name] = shape, [next(rest) for _ in range(count)]
        else:
            described[name] = shape, next(lists).tolist()
    _native.check_numbers(described.pop("x")[0], index_dtype, described)
    return torch.ones((), dtype=torch.bool, device="cpu")


_SCHEMA = "(str layout, str index_dtype, SymInt[] integers, Tensor[] floats) -> Tensor"
_operator = torch.library.custom_op("cluster_topk::check_numbers", _run, mutates_args=(), schema=_SCHEMA)
_operator.register_fake(lambda *_: torch.empty((), dtype=torch.bool, device="cpu"))


def check_in_trace(shape: list[int], index_dtype: str, described: Descriptions) -> None:
    """The arguments are those of the native `check_numbers`. Calls without indices have floats.

    The numbers of an argument may also be a tensor of one dimension on the CPU.
    """
    if not any(_are_open(sizes, each) for sizes, each in [(shape, None), *described.values()]):
        refusal = _error_message(shape, index_dtype, described)
        if refusal is not None:
            raise ValueError(refusal)
        return
    layout, integers, floats = "", [], []
    for name, (sizes, each) in {"x": (shape, None), **described}.items():
        if isinstance(each, Tensor):
            layout += f"('{name}', {len(sizes)}, {_IN_A_TENSOR}),"
            integers += sizes
            floats.append(each)
            continue
        # A float among integers is refused when its list is converted.
        is_known = each and not (index_dtype and any(isinstance(number, float) for number in each))
        layout += f"('{name}', {len(sizes)}, {len(each or []) if is_known else None}),"
        integers += sizes
        if is_known and index_dtype:
            integers += each or []
        elif is_known:
            floats.append(float_tensor(name, each, torch.empty((), device="cpu")))
    # A compiler would remove an operator whose result nothing uses. The Inductor of torch 2.5 does so all the same.
    _assert(torch.ops.cluster_topk.check_numbers.default(layout, index_dtype, integers, floats), "checked")
