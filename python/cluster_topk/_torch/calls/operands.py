"""Converts arguments to tensors, checks them, and builds results for the operators.

Traced tensors have no memory and never reach the native module, so some of its checks are repeated here.
"""

from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor

from ..._arguments.lists import flatten_list, wrong_leaf
from ..._arguments.scalars import has_bools, number, wrong_type
from .. import private
from ..framework import TORCH
from ..probes import assume_constant_result, is_traced_numpy_number

_check_value = private.CHECK_VALUE.get()
# Suffixes of the error message for a `k` that is too large. They match the native module's messages.
ROW_LIMIT = ", the length of a row"
TOPK_LIMIT = f"{ROW_LIMIT}. select takes a larger k, and pads its results"


@assume_constant_result
def _specializes_floats() -> bool:
    return bool(private.SPECIALIZES_FLOATS.get())


def is_dynamic(value: Any) -> bool:
    """Returns whether `value` is a float that `torch.compile` may treat as symbolic.

    Passing such a float to an operator as a scalar would cause a recompilation for each new value.
    """
    if type(value) is not float or not torch.compiler.is_dynamo_compiling() or _specializes_floats():
        return False
    from torch.fx.experimental import symbolic_shapes

    is_static = hasattr(symbolic_shapes, "has_static_value") and symbolic_shapes.has_static_value(value)
    return not is_static


def float_tensor(name: str, value: Any, like: Tensor, dtype: torch.dtype = torch.float32) -> Tensor:
    """Converts a scalar or nested lists to a tensor on the device of `like`, without specialising symbolic floats.

    Only arithmetic keeps a float symbolic, so each scalar is multiplied by a tensor of ones.
    """
    if isinstance(value, (list, tuple)):
        return torch.stack([float_tensor(name, item, like, dtype) for item in value])
    if is_traced_numpy_number(value) and not has_bools(value):
        return torch.as_tensor(value).to(like.device, dtype)
    return like.new_ones((), dtype=dtype) * number(name, value)


def _stack_traced_scalars(name: str, value: Any, like: Tensor, dtype: str) -> Tensor:
    """Converts nested lists of integers or bools to a tensor, when Dynamo traces some of them as NumPy scalars."""
    if isinstance(value, (list, tuple)):
        return torch.stack([_stack_traced_scalars(name, item, like, dtype) for item in value])
    if not is_traced_numpy_number(value):
        return TORCH.listed(like, name, [value], dtype)[0]
    leaf = torch.as_tensor(value)
    if leaf.is_floating_point() or has_bools(leaf) != (dtype == "bool"):
        raise wrong_leaf(name, dtype, leaf.dtype)
    return leaf.to(like.device, getattr(torch, dtype))


def to_operand(name: str, value: Any, like: Tensor, dtype: str = "int64", *, is_required: bool = False) -> Any:
    """Returns the argument `name` as a tensor, or None if it is optional and omitted.

    A list becomes a tensor of `dtype` on the device of `like`, except that a `mask` has its own dtype. A tensor is
    checked and returned unchanged.
    """
    if isinstance(value, (list, tuple)):
        dtype = "bool" if name == "mask" else dtype
        leaves = flatten_list(value)
        has_numpy_numbers = any(is_traced_numpy_number(leaf) for leaf in leaves)
        if dtype == "float32" and (has_numpy_numbers or any(is_dynamic(leaf) for leaf in leaves)):
            return float_tensor(name, value, like)
        if has_numpy_numbers:
            return _stack_traced_scalars(name, value, like, dtype)
        return TORCH.listed(like, name, value, dtype)
    if value is None and not is_required:
        return None
    expect_tensor(name, value)
    TORCH.expect_readable(name, value)
    # With a meta tensor among its arguments, an operator would run its meta kernel and compute nothing.
    if value.is_meta and not like.is_meta:
        raise ValueError(f"{name} is on meta: it must be on {like.device}")
    return value


def expect_tensor(name: str, value: Any) -> None:
    if not isinstance(value, Tensor):
        raise wrong_type(name, value, f"of {Tensor}")


def is_array(value: Any) -> bool:
    return isinstance(value, (Tensor, list, tuple))


def wrap_dim(x: Tensor, dim: int, batched: int = 0) -> int:
    """Checks `dim` and returns it as a non-negative index, ignoring the first `batched` dimensions of `x`."""
    dims = max(x.dim() - batched, 1)
    if not -dims <= dim < dims:
        raise IndexError(f"dim is {dim}: it must be from {-dims} to {dims - 1}")
    return dim % dims


def length_along(x: Tensor, dim: int) -> Any:
    """Returns the length of the rows along `dim`. A 0-d tensor counts as one row with one element."""
    dim = wrap_dim(x, dim)
    return x.shape[dim] if x.dim() else 1


def expect_k(k: int, max_k: int, message_suffix: str = "") -> None:
    """Checks that `0 <= k <= max_k`, where both may be symbolic. `message_suffix` explains the upper limit."""
    # Valid plain integers return early, because `_check_value` imports SymPy.
    if type(k) is type(max_k) is int and 0 <= k <= max_k:
        return
    _check_value(k >= 0, lambda: f"k is {k}: it must not be negative")
    _check_value(k <= max_k, lambda: f"k is {k}: it must be at most {max_k}{message_suffix}")


def expect_rows(logits: Tensor) -> None:
    if not logits.dim():
        raise ValueError("logits has no dimensions: it must have at least one")


def fake_items(logits: Tensor, k: Any) -> tuple[Tensor, Tensor]:
    """Returns uninitialised results for a fake kernel: `k` int32 ids and `k` float32 values for each row."""
    shape = (*logits.shape[:-1], k)
    return logits.new_empty(shape, dtype=torch.int32), logits.new_empty(shape, dtype=torch.float32)


def with_placeholders(x: Tensor, results: Sequence[Tensor], wanted: Sequence[bool]) -> tuple[Tensor, ...]:
    """Returns one tensor per flag in `wanted`: the next of `results` if the flag is set, or else an empty tensor."""
    remaining = iter(results)
    return tuple(next(remaining) if is_wanted else x.new_empty(0) for is_wanted in wanted)


def copy_out(results: list[Any], out: dict[str, Any]) -> list[Any]:
    """Copies each result into the corresponding value of `out` if that is a tensor, and returns the final results."""
    # Check the outputs first, because `copy_` would silently convert, broadcast or copy between devices.
    for (name, target), result in zip(out.items(), results, strict=True):
        if not isinstance(target, Tensor):
            continue
        TORCH.expect_readable(name, target)
        if target.dtype != result.dtype:
            raise TypeError(f"{name} has the dtype {target.dtype}: it must be {TORCH.dtype_name(result.dtype)}")
        if target.device != result.device:
            raise ValueError(f"{name} is on {target.device}: it must be on {result.device}")
        if target.shape != result.shape:
            raise ValueError(f"{name} has the shape {list(target.shape)}: it must be {list(result.shape)}")
        if target.numel() and any(target.stride(dim) == 0 and target.size(dim) > 1 for dim in range(target.dim())):
            raise ValueError(f"{name} is read-only or broadcast")
    # Copy only after all checks, so that a rejected call writes nothing.
    pairs = zip(out.values(), results, strict=True)
    return [target.copy_(result) if isinstance(target, Tensor) else result for target, result in pairs]


def expect_pair(out: Any, results: str) -> None:
    if not (isinstance(out, tuple) and len(out) == 2 and all(isinstance(target, Tensor) for target in out)):
        raise TypeError(f"out must be a tuple of two arrays: {results}")
