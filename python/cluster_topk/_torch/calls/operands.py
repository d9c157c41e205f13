"""The arrays of a call as tensors. Those of a trace have no memory, so the native module cannot check their shapes."""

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
# What a refusal of `k` adds, in the words of the native module.
ROW_LIMIT = ", the length of a row"
TOPK_LIMIT = f"{ROW_LIMIT}. select takes a larger k, and pads its results"


@assume_constant_result
def _specializes_floats() -> bool:
    return bool(private.SPECIALIZES_FLOATS.get())


def is_dynamic(value: Any) -> bool:
    """Whether `torch.compile` has a symbol for this float. Given to an operator, each value would be compiled anew."""
    if type(value) is not float or not torch.compiler.is_dynamo_compiling() or _specializes_floats():
        return False
    from torch.fx.experimental import symbolic_shapes

    is_static = hasattr(symbolic_shapes, "has_static_value") and symbolic_shapes.has_static_value(value)
    return not is_static


def float_tensor(name: str, value: Any, like: Tensor, dtype: torch.dtype = torch.float32) -> Tensor:
    """A tensor of numbers that may vary. Only arithmetic keeps their symbols."""
    if isinstance(value, (list, tuple)):
        return torch.stack([float_tensor(name, each, like, dtype) for each in value])
    if is_traced_numpy_number(value) and not has_bools(value):
        return torch.as_tensor(value).to(like.device, dtype)
    return like.new_ones((), dtype=dtype) * number(name, value)


def _stacked(name: str, value: Any, like: Tensor, dtype: str) -> Tensor:
    """A tensor of a list of integers or bools, some of which are NumPy's, in compiled code."""
    if isinstance(value, (list, tuple)):
        return torch.stack([_stacked(name, each, like, dtype) for each in value])
    if not is_traced_numpy_number(value):
        return TORCH.listed(like, name, [value], dtype)[0]
    leaf = torch.as_tensor(value)
    if leaf.is_floating_point() or has_bools(leaf) != (dtype == "bool"):
        raise wrong_leaf(name, dtype, leaf.dtype)
    return leaf.to(like.device, getattr(torch, dtype))


def to_operand(name: str, value: Any, like: Tensor, dtype: str = "int64", *, is_required: bool = False) -> Any:
    """A tensor for a tensor or a list, and None for None."""
    if isinstance(value, (list, tuple)):
        dtype = "bool" if name == "mask" else dtype
        leaves = flatten_list(value)
        has_numpy_numbers = any(is_traced_numpy_number(leaf) for leaf in leaves)
        if dtype == "float32" and (has_numpy_numbers or any(is_dynamic(leaf) for leaf in leaves)):
            return float_tensor(name, value, like)
        if has_numpy_numbers:
            return _stacked(name, value, like, dtype)
        return TORCH.listed(like, name, value, dtype)
    if value is None and not is_required:
        return None
    expect_tensor(name, value)
    TORCH.expect_readable(name, value)
    # The operator would get its kernel for meta tensors, which computes nothing.
    if value.is_meta and not like.is_meta:
        raise ValueError(f"{name} is on meta: it must be on {like.device}")
    return value


def expect_tensor(name: str, value: Any) -> None:
    if not isinstance(value, Tensor):
        raise wrong_type(name, value, f"of {Tensor}")


def is_array(value: Any) -> bool:
    return isinstance(value, (Tensor, list, tuple))


def wrap_dim(x: Tensor, dim: int, batched: int = 0) -> int:
    """`dim` as a number that is not negative. The first `batched` dimensions of `x` do not count."""
    dims = max(x.dim() - batched, 1)
    if not -dims <= dim < dims:
        raise IndexError(f"dim is {dim}: it must be from {-dims} to {dims - 1}")
    return dim % dims


def length_along(x: Tensor, dim: int) -> Any:
    """The length of the rows along `dim`. A tensor without dimensions is one row of one element."""
    dim = wrap_dim(x, dim)
    return x.shape[dim] if x.dim() else 1


def expect_k(k: int, most: int, if_above: str = "") -> None:
    # `_check_value` imports SymPy.
    if type(k) is type(most) is int and 0 <= k <= most:
        return
    _check_value(k >= 0, lambda: f"k is {k}: it must not be negative")
    _check_value(k <= most, lambda: f"k is {k}: it must be at most {most}{if_above}")


def expect_rows(logits: Tensor) -> None:
    if not logits.dim():
        raise ValueError("logits has no dimensions: it must have at least one")


def fake_items(logits: Tensor, k: Any) -> tuple[Tensor, Tensor]:
    """Empty tensors for `k` tokens or experts of each row, and for their weights."""
    shape = (*logits.shape[:-1], k)
    return logits.new_empty(shape, dtype=torch.int32), logits.new_empty(shape, dtype=torch.float32)


def with_placeholders(x: Tensor, results: Sequence[Tensor], wanted: Sequence[bool]) -> tuple[Tensor, ...]:
    """The wanted results, with an empty tensor in the place of each other one."""
    remaining = iter(results)
    return tuple(next(remaining) if is_wanted else x.new_empty(0) for is_wanted in wanted)


def copy_out(results: list[Any], out: dict[str, Any]) -> list[Any]:
    """Copies results to the tensors that were given for them."""
    # `copy_` would convert, broadcast and move.
    for (name, to), result in zip(out.items(), results, strict=True):
        if not isinstance(to, Tensor):
            continue
        TORCH.expect_readable(name, to)
        if to.dtype != result.dtype:
            raise TypeError(f"{name} has the dtype {to.dtype}: it must be {TORCH.dtype_name(result.dtype)}")
        if to.device != result.device:
            raise ValueError(f"{name} is on {to.device}: it must be on {result.device}")
        if to.shape != result.shape:
            raise ValueError(f"{name} has the shape {list(to.shape)}: it must be {list(result.shape)}")
        if to.numel() and any(to.stride(dim) == 0 and to.size(dim) > 1 for dim in range(to.dim())):
            raise ValueError(f"{name} is read-only or broadcast")
    # Only now, so that a refused call has written nothing.
    pairs = zip(out.values(), results, strict=True)
    return [to.copy_(result) if isinstance(to, Tensor) else result for to, result in pairs]


def expect_pair(out: Any, results: str) -> None:
    if not (isinstance(out, tuple) and len(out) == 2 and all(isinstance(to, Tensor) for to in out)):
        raise TypeError(f"out must be a tuple of two arrays: {results}")
