"""Implements `Framework` for torch: the tensor operations that the native module and the direct path need."""

import sys
from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor
from torch.nn import Parameter
from torch.utils.dlpack import to_dlpack

from .. import _native
from .._arguments.scalars import expect_readable, unsupported_dtensor
from .._frameworks.base import Framework
from .._helpers.versions import require
from . import dispatch_paths, private, storage
from .probes import is_symbol

require(torch, "a call with tensors")

_check = private.CHECK.get()
_empty_on_cpu = private.EMPTY_ON_CPU.or_else(None)
_empty_on_gpu = private.EMPTY_ON_GPU.or_else(None)
_current_gpu = private.CURRENT_GPU.or_else(lambda: None)
_is_forward_mode_enabled = private.IS_FORWARD_MODE_ENABLED.get()
_graph_task = private.GRAPH_TASK.get()
_saved_tensor_hooks = private.SAVED_TENSOR_HOOKS.or_else(None)


def _reject_nested_or_distributed(name: str, x: Any) -> None:
    dispatch_paths.expect_not_nested(name, x)
    if dispatch_paths.is_distributed(x):
        raise unsupported_dtensor(name)


def _may_be_checkpointed() -> Any:
    """Returns whether activation checkpointing may run this call twice, even if its input needs no gradient."""
    # A reentrant checkpoint runs its first pass in the `forward` of an `autograd.Function`, where torch disables
    # forward-mode AD. Inference mode disables it too.
    is_in_function = not _is_forward_mode_enabled() and not torch.is_inference_mode_enabled()
    is_in_backward = _graph_task() != -1
    return is_in_function or is_in_backward or _has_saved_tensor_hooks()


def _has_saved_tensor_hooks() -> bool:
    """Returns whether saved-tensor hooks may be active. A non-reentrant checkpoint sets them in both passes."""
    if _saved_tensor_hooks is None:
        return not torch.is_inference_mode_enabled()
    return _saved_tensor_hooks(True) is not None  # the argument is `ignore_is_tracing`


def _may_autocast() -> Any:
    return torch.is_autocast_enabled("cpu") or torch.is_autocast_enabled("cuda")


class Torch(Framework):
    dispatch_path = staticmethod(dispatch_paths.choose_path)
    mark_written = staticmethod(torch.autograd.graph.increment_version)

    def __init__(self) -> None:
        self.module = torch
        self.array = Tensor
        self.export = None if hasattr(Tensor, "__dlpack_c_exchange_api__") else to_dlpack
        self.storages = _native.Storages(
            private.EXTENSION.get(), (Tensor, Parameter), private.FUNCTION_MODES.get(), private.UNOBSERVED.get()
        )

    def stream(self, x: Tensor) -> int:
        return int(torch.cuda.current_stream(x.device).cuda_stream)

    def allocate(self, like: Tensor, shape: tuple[int, ...], dtype: str, value: float | None) -> Tensor:
        if value is None:
            return like.new_empty(size=shape, dtype=getattr(torch, dtype))
        return like.new_full(size=shape, fill_value=value, dtype=getattr(torch, dtype))

    def empty(self, like: Any, gpu: int | None, shape: tuple[int, ...], strides: tuple[int, ...], dtype: str) -> Any:
        if gpu is None and _empty_on_cpu:
            return _empty_on_cpu(shape, strides, getattr(torch, dtype))
        if gpu is not None and _empty_on_gpu and gpu == _current_gpu():
            return _empty_on_gpu(shape, strides, getattr(torch, dtype))
        return like.new_empty(size=shape, dtype=getattr(torch, dtype))

    def allocate_like(self, x: Tensor, dtype: str) -> Tensor:
        return torch.empty_like(x, dtype=getattr(torch, dtype))

    def arange(self, like: Tensor, count: int, step: int = 1, dtype: str = "int64") -> Tensor:
        return torch.arange(0, count * step, step, dtype=getattr(torch, dtype), device=like.device)

    def converted(self, x: Tensor, dtype: str) -> Tensor:
        return x.to(getattr(torch, dtype), memory_format=torch.contiguous_format, copy=True)

    def from_list(self, values: Any, dtype: str) -> Tensor:
        return torch.tensor(values, dtype=getattr(torch, dtype), device="cpu")

    def from_bytes(self, buffer: bytearray, dtype: str) -> Tensor:
        return torch.frombuffer(buffer, dtype=getattr(torch, dtype))

    def to_device(self, host_array: Tensor, like: Tensor) -> Tensor:
        # `non_blocking` is safe for pageable memory, because the driver has read it by the time the call returns.
        return host_array.to(like.device, non_blocking=True)

    def assign(self, target: Tensor, source: Tensor) -> None:
        target.copy_(source)

    def put(self, target: Tensor, indices: Tensor, value: bool) -> Tensor:
        return target.scatter(-1, indices, value)

    def pack_bits(self, bits: Tensor) -> Tensor:
        shifts = torch.arange(32, dtype=torch.int32, device=bits.device)
        return (bits.int() << shifts).sum(-1, dtype=torch.int32)

    def dtype_name(self, dtype: Any) -> str:
        if not isinstance(dtype, torch.dtype):
            raise TypeError(f"{dtype!r} is not a dtype of torch")
        return str(dtype).removeprefix("torch.")

    def is_on_gpu(self, x: Tensor) -> bool:
        return bool(x.is_cuda)

    def is_capturing(self, like: Tensor) -> bool:
        if not like.is_cuda or torch.compiler.is_compiling():
            return False
        # Each GPU has its own current stream.
        with torch.cuda.device(like.device):
            return bool(torch.cuda.is_current_stream_capturing())

    def move_dim(self, x: Tensor, dim: int, destination: int) -> Tensor:
        # `vmap` has no rule for `moveaxis`.
        return x.movedim(dim, destination)

    def strided(self, x: Tensor, shape: tuple[int, ...], strides: tuple[int, ...]) -> Tensor:
        return x.as_strided(shape, strides)

    def minimum(self, a: int, b: int) -> Any:
        return torch.sym_min(a, b) if is_symbol(a) or is_symbol(b) else min(a, b)

    def maximum(self, a: int, b: int) -> Any:
        return torch.sym_max(a, b) if is_symbol(a) or is_symbol(b) else max(a, b)

    def assume(self, condition: Any) -> None:
        _check(condition)

    def can_stack(self, parts: Sequence[Any]) -> bool:
        # Under autocast, `stack` rejects 16-bit floats unless they have autocast's own dtype.
        return parts[0].dtype not in (torch.float16, torch.bfloat16) or not _may_autocast()

    def concatenate_padded(self, parts: Sequence[Any], length: int, value: float) -> Any:
        if dispatch_paths.is_observed():
            return self.concatenated([self.padded(part, length, value) for part in parts], 0)
        return super().concatenate_padded(parts, length, value)

    def concatenated(self, parts: Sequence[Any], dim: int) -> Tensor:
        if self.can_stack(parts):
            return torch.cat(tuple(parts), dim)
        with torch.autocast(parts[0].device.type, enabled=False):
            return torch.cat(tuple(parts), dim)

    def expect_readable(self, name: str, x: Any) -> None:
        _reject_nested_or_distributed(name, x)
        expect_readable(name, x)

    def readable_parts(self, name: str, parts: Sequence[Any]) -> Sequence[Any]:
        are_plain = all(type(part) is Tensor for part in parts)
        if are_plain and not storage.any_lacks_memory(parts):
            return parts
        return super().readable_parts(name, parts)

    def unwrapped(self, name: str, x: Any) -> Any:
        if type(x) is Parameter:
            return x
        _reject_nested_or_distributed(name, x)
        # Like torch's own operators, make the stream wait for an asynchronous collective that produces `x`.
        is_pending = private.PENDING_RESULT.module in sys.modules and isinstance(x, private.PENDING_RESULT.get())
        return x.trigger_wait() if is_pending else x

    def refusal(self, name: str, x: Any, error: Exception) -> Exception:
        if storage.is_wrapped(x):
            return RuntimeError(f"{name} has no memory within vmap or torch.func: call without out, and use the result")
        dispatch_paths.expect_not_nested(name, x)
        if x.is_quantized:
            return TypeError(f"{name} is quantized: pass its dequantize(), or its int_repr()")
        if x.layout != torch.strided:
            return RuntimeError(f"{name} cannot be exported by DLPack: its storage is not strided. Pass its to_dense()")
        # In older versions of torch, the export itself fails for a storage that has been shrunk.
        expect_readable(name, x)
        return super().refusal(name, x, error)

    def must_repeat(self, x: Tensor) -> bool:
        # Inside an operator, `needs_gradient` is false. `calls/determinism.py` has already adjusted the options there.
        is_requested = torch.are_deterministic_algorithms_enabled()
        return bool(is_requested or dispatch_paths.needs_gradient(x) or _may_be_checkpointed())

    def is_plain_on_cpu(self, x: Tensor) -> bool:
        if torch.compiler.is_compiling():
            return False
        return x.is_cpu and x.layout == torch.strided and self.dispatch_path(x, None) == "direct"

    def are_plain_on_cpu(self, parts: Sequence[Any]) -> bool:
        if torch.compiler.is_compiling():
            return False
        # Only these properties need a check for each tensor. The native module rejects any other unsuitable part.
        are_alike = all(type(part) is Tensor and not part.requires_grad and not part.is_neg() for part in parts)
        return are_alike and self.is_plain_on_cpu(parts[0])

    def is_plain_on_gpu(self, x: Tensor) -> bool:
        # ROCm builds of torch also report `is_cuda`.
        if torch.compiler.is_compiling() or torch.version.hip is not None:
            return False
        return x.is_cuda and x.layout == torch.strided and self.dispatch_path(x, None) == "direct"


TORCH = Torch()
