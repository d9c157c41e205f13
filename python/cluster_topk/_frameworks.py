"""What the native module needs of a framework. None is imported before one of its arrays arrives."""

import sys
from collections.abc import Callable
from typing import Any, Protocol


class Framework(Protocol):
    """Everything works on the framework's current stream, and nothing waits."""

    @property
    def array(self) -> type:
        """The class of its arrays."""

    @property
    def export(self) -> Callable[[Any], object] | None:
        """Makes a DLPack capsule of an array. None if the class has DLPack's C exchange API."""

    def stream(self, x: Any) -> int:
        """The handle of the current stream on the GPU of `x`."""

    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        """A contiguous array on the device of `like`, full of `value` if there is one."""

    def copy(self, x: Any) -> Any:
        """A contiguous copy."""

    def moved_last(self, x: Any, dim: int) -> Any:
        """A view in which `dim` is the last dimension."""

    def assign(self, to: Any, source: Any) -> None:
        """Copies the elements of an array of the same shape."""

    def put(self, to: Any, places: Any, value: bool) -> None:
        """Sets the elements of each row that the same row of `places` names."""

    def dtype_name(self, dtype: Any) -> str:
        """The name of a dtype, such as "int32"."""

    def needs_operator(self, x: Any, out: Any) -> bool:
        """Whether the framework has to know of a call, for a gradient or a trace."""

    def mark_written(self, out: tuple[Any, ...]) -> None:
        """Tells it that arrays were written without its knowledge."""


class NumPy:
    def __init__(self, module: Any) -> None:
        self.module = module
        self.array: type = module.ndarray

    def export(self, x: Any) -> object:
        try:
            return x.__dlpack__(max_version=(1, 0))
        except TypeError:  # before NumPy 2.1
            return x.__dlpack__()

    def stream(self, x: Any) -> int:
        raise TypeError("a NumPy array over the memory of a GPU has no stream: pass it as a CuPy array")

    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        return self.module.empty(shape, dtype) if value is None else self.module.full(shape, value, dtype)

    def copy(self, x: Any) -> Any:
        return x.copy(order="C")

    def moved_last(self, x: Any, dim: int) -> Any:
        return self.module.moveaxis(x, dim, -1)

    def assign(self, to: Any, source: Any) -> None:
        self.module.copyto(to, source)

    def put(self, to: Any, places: Any, value: bool) -> None:
        # Not by `put_along_axis`, which older versions of CuPy lack.
        rows = self.module.indices(places.shape[:-1])
        to[(*(row[..., None] for row in rows), places)] = value

    def dtype_name(self, dtype: Any) -> str:
        return str(self.module.dtype(dtype))

    def needs_operator(self, x: Any, out: Any) -> bool:
        return False

    def mark_written(self, out: tuple[Any, ...]) -> None:
        pass


class CuPy(NumPy):
    """CuPy works on its current device, which need not be that of the arrays."""

    def export(self, x: Any) -> object:
        return x.__dlpack__(stream=-1)

    def stream(self, x: Any) -> int:
        return int(self.module.cuda.get_current_stream(x.device.id).ptr)

    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        with like.device:
            return super().allocate(like, shape, dtype, value)

    def copy(self, x: Any) -> Any:
        with x.device:
            return super().copy(x)

    def assign(self, to: Any, source: Any) -> None:
        with to.device:
            super().assign(to, source)


class _Frameworks(dict[type, Framework]):
    def __missing__(self, array: type) -> Framework:
        if (torch := sys.modules.get("torch")) and issubclass(array, torch.Tensor):
            from ._torch import TORCH

            return self.setdefault(array, TORCH)
        if (masked := sys.modules.get("numpy.ma")) and issubclass(array, masked.MaskedArray):
            raise TypeError("x is a masked array, whose mask DLPack would drop: pass x.filled(…), or x.data and a mask")
        for name, adapter in (("numpy", NumPy), ("cupy", CuPy)):
            if (module := sys.modules.get(name)) and issubclass(array, module.ndarray):
                return self.setdefault(array, adapter(module))
        raise TypeError(f"x is of {array}: it must be an array of torch, NumPy or CuPy")


# By the class of an array.
FRAMEWORKS = _Frameworks()
