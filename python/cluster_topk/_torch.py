"""torch as a framework."""

from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor
from torch.autograd import forward_ad
from torch.utils.dlpack import to_dlpack

from ._frameworks import Framework
from ._versions import is_before, require

try:
    from torch._C import (
        _are_functorch_transforms_active,
        _increment_version,
        _len_torch_dispatch_stack,
        _len_torch_function_stack,
    )
except ImportError:
    require(torch, "a call with tensors")
    raise

# Older versions lack it.
_is_compiling = getattr(getattr(torch, "compiler", None), "is_compiling", lambda: False)
# It belongs to `torch.jit.trace`, which newer versions lack.
_is_tracing = getattr(torch._C, "_is_tracing", lambda: False)
# What the code of torch's compiler allocates with, on the current device. They take half the time of `new_empty`.
_guards = getattr(getattr(torch._C, "_dynamo", None), "guards", None)
_empty_on_cpu, _empty_on_gpu = (getattr(_guards, f"_empty_strided_{device}", None) for device in ("cpu", "cuda"))
_current_gpu = getattr(torch._C, "_cuda_getDevice", lambda: None)


def _traces_before_dispatch() -> Any:
    return torch._C._dispatch_tls_is_dispatch_key_included(torch._C.DispatchKey.PreDispatch)


def _increment_each(out: Any) -> None:
    for tensor in out:
        if not tensor.is_inference():
            _increment_version(tensor)


class Torch(Framework):
    def __init__(self) -> None:
        self.module, self.array = torch, Tensor
        self.export = None if hasattr(Tensor, "__dlpack_c_exchange_api__") else to_dlpack

    def stream(self, x: Tensor) -> int:
        return int(torch.cuda.current_stream(x.device).cuda_stream)

    def allocate(self, like: Tensor, shape: tuple[int, ...], dtype: str, value: float | None) -> Tensor:
        if value is None:
            return like.new_empty(size=shape, dtype=getattr(torch, dtype))
        return like.new_full(size=shape, fill_value=value, dtype=getattr(torch, dtype))

    def empty(self, like: Any, gpu: int | None, shape: tuple[int, ...], strides: tuple[int, ...], dtype: str) -> Any:
        if empty := _empty_on_cpu if gpu is None else gpu == _current_gpu() and _empty_on_gpu:
            return empty(shape, strides, getattr(torch, dtype))
        return like.new_empty(size=shape, dtype=getattr(torch, dtype))

    def counting(self, like: Tensor, count: int) -> Tensor:
        return torch.arange(count, device=like.device)

    def converted(self, x: Tensor, dtype: str) -> Tensor:
        return x.to(getattr(torch, dtype), memory_format=torch.contiguous_format, copy=True)

    def on_host(self, numbers: Any, dtype: str) -> Tensor:
        return torch.tensor(numbers, dtype=getattr(torch, dtype), device="cpu")

    def moved(self, host: Tensor, like: Tensor) -> Tensor:
        # The driver has read memory that is not pinned when this returns.
        return host.to(like.device, non_blocking=True)

    def assign(self, to: Tensor, source: Tensor) -> None:
        to.copy_(source)

    def put(self, to: Tensor, places: Tensor, value: bool) -> None:
        to.scatter_(-1, places, value)

    def packed(self, bits: Tensor) -> Tensor:
        return (bits.int() << torch.arange(32, dtype=torch.int32, device=bits.device)).sum(-1, dtype=torch.int32)

    def dtype_name(self, dtype: Any) -> str:
        if not isinstance(dtype, torch.dtype):
            raise TypeError(f"{dtype!r} is not a dtype of torch")
        return str(dtype).removeprefix("torch.")

    def is_capturing(self, like: Tensor) -> bool:
        return like.is_cuda and not _is_compiling() and bool(torch.cuda.is_current_stream_capturing())

    def moved_first(self, x: Tensor, dim: int) -> Tensor:
        # `vmap` has no rule for its other name.
        return x.movedim(dim, 0)

    def can_stack(self, parts: Sequence[Any]) -> bool:
        # Under autocast `stack` refuses floats of 16 bits unless they are of autocast's own dtype.
        return parts[0].dtype not in (torch.float16, torch.bfloat16) or not torch._C._is_any_autocast_enabled()

    def refusal(self, name: str, x: Any, error: Exception) -> Exception:
        if torch._C._functorch.is_functorch_wrapped_tensor(x):
            return RuntimeError(f"{name} has no memory within vmap or torch.func: call without out, and use the result")
        if x.is_quantized:
            return TypeError(f"{name} is quantized: pass its dequantize(), or its int_repr()")
        if x.layout != torch.strided:
            return RuntimeError(f"{name} cannot be exported by DLPack: its storage is not strided. Pass its to_dense()")
        return super().refusal(name, x, error)

    def needs_operator(self, x: Tensor, out: Any) -> Any:
        # Bypassed, a trace would lack the call, a gradient would be lost, or a pending negation.
        if _len_torch_dispatch_stack() or _is_tracing() or type(x) is not Tensor or x.requires_grad or x.is_neg():
            return True
        if forward_ad._current_level >= 0 or (_len_torch_function_stack() and _traces_before_dispatch()):
            return True
        if out is None:
            # These tensors have no memory, which is an error with `out`. Each check shows in the benchmark.
            return x.is_meta or _are_functorch_transforms_active()
        try:
            values = out[0]
            return values.requires_grad or values.is_neg()
        except (AttributeError, LookupError, TypeError):
            return False  # the native module says what is wrong with it

    def is_plain_on_cpu(self, x: Tensor) -> bool:
        return not _is_compiling() and x.is_cpu and x.layout == torch.strided and not self.needs_operator(x, None)

    mark_written = staticmethod(_increment_each if is_before(torch, (2, 5)) else _increment_version)


TORCH = Torch()
