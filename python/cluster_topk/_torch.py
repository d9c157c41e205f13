"""torch as a framework."""

from typing import Any

import torch
from torch import Tensor
from torch._C import _are_functorch_transforms_active, _increment_version, _len_torch_dispatch_stack
from torch.autograd import forward_ad
from torch.utils.dlpack import to_dlpack

# It belongs to `torch.jit.trace`, which newer versions lack.
_is_tracing = getattr(torch._C, "_is_tracing", lambda: False)


class Torch:
    def __init__(self) -> None:
        self.array: type = Tensor
        self.export = None if hasattr(Tensor, "__dlpack_c_exchange_api__") else to_dlpack

    def stream(self, x: Tensor) -> int:
        return int(torch.cuda.current_stream(x.device).cuda_stream)

    def allocate(self, like: Tensor, shape: tuple[int, ...], dtype: str, value: float | None) -> Tensor:
        if value is None:
            return like.new_empty(size=shape, dtype=getattr(torch, dtype))
        return like.new_full(size=shape, fill_value=value, dtype=getattr(torch, dtype))

    def copy(self, x: Tensor) -> Tensor:
        return x.clone(memory_format=torch.contiguous_format)

    def moved_last(self, x: Tensor, dim: int) -> Tensor:
        return x.movedim(dim, -1)

    def assign(self, to: Tensor, source: Tensor) -> None:
        to.copy_(source)

    def put(self, to: Tensor, places: Tensor, value: bool) -> None:
        to.scatter_(-1, places, value)

    def dtype_name(self, dtype: Any) -> str:
        if not isinstance(dtype, torch.dtype):
            raise TypeError(f"{dtype!r} is not a dtype of torch")
        return str(dtype).removeprefix("torch.")

    def needs_operator(self, x: Tensor, out: Any) -> Any:
        # Bypassed, a trace would lack the call, a gradient would be lost, or a pending negation.
        if _len_torch_dispatch_stack() or _is_tracing() or type(x) is not Tensor or x.requires_grad or x.is_neg():
            return True
        if forward_ad._current_level >= 0:
            return True
        if out is None:
            # These tensors have no memory, which is an error with `out`. Each check shows in the benchmark.
            return x.is_meta or _are_functorch_transforms_active()
        try:
            values = out[0]
            return values.requires_grad or values.is_neg()
        except (AttributeError, LookupError, TypeError):
            return False  # the native module says what is wrong with it

    mark_written = staticmethod(_increment_version)


TORCH = Torch()
