"""The `Framework` for NumPy arrays. `CuPy` inherits most of these methods."""

import sys
from types import SimpleNamespace
from typing import Any

from .._helpers.versions import is_before
from .base import Framework


class NumPy(Framework):
    def __init__(self, module: Any) -> None:
        self.module = module
        self.array = module.ndarray
        # Only a versioned DLPack capsule can mark an array as read-only. Older NumPy refuses to export such arrays.
        self.has_versioned_dlpack = not is_before(module, (2, 1))

    def export(self, x: Any) -> object:
        return x.__dlpack__(max_version=(1, 0)) if self.has_versioned_dlpack else x.__dlpack__()

    def export_read_only(self, x: Any) -> object | None:
        if self.has_versioned_dlpack or x.flags.writeable:
            return None
        # Export a writable alias of the same memory. The alias keeps `x` alive.
        interface = x.__array_interface__
        address, _is_read_only = interface["data"]
        alias = SimpleNamespace(__array_interface__={**interface, "data": (address, False)}, owner=x)
        return self.export(self.module.asarray(alias))

    def plain(self, x: Any) -> Any:
        # A subclass can change what operations do. For example, a `matrix` stays two-dimensional when it is reshaped.
        return x if type(x) is self.array else self.module.ndarray.view(x, self.array)

    def refusal(self, name: str, x: Any, error: Exception) -> Exception:
        # NumPy's own error messages mention only DLPack, and do not name the dtype.
        if x.dtype.kind not in "biufc" or x.dtype.char in "gG":
            return type(error)(f"{name} has the dtype {x.dtype}, which cannot be read from an array of NumPy")
        if not x.dtype.isnative:
            return type(error)(f"{name} has the dtype {x.dtype}, whose byte order is not the machine's")
        if any(stride % x.dtype.itemsize for stride in getattr(x, "strides", ())):
            return type(error)(f"{name} has strides that are no whole elements, as in records")
        return super().refusal(name, x, error)

    def stream(self, x: Any) -> int:
        raise TypeError("a NumPy array over the memory of a GPU has no stream: pass it as a CuPy array")

    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        return self.module.empty(shape, dtype) if value is None else self.module.full(shape, value, dtype)

    def arange(self, like: Any, count: int, step: int = 1, dtype: str = "int64") -> Any:
        with self.device_context(like):
            return self.module.arange(0, count * step, step, dtype=dtype)

    def converted(self, x: Any, dtype: str) -> Any:
        return self.plain(x).astype(dtype, order="C")

    def from_list(self, values: Any, dtype: str) -> Any:
        return sys.modules["numpy"].array(values, dtype)

    def from_bytes(self, buffer: bytearray, dtype: str) -> Any:
        return sys.modules["numpy"].frombuffer(buffer, dtype)

    def to_device(self, host_array: Any, like: Any) -> Any:
        with self.device_context(like):
            return self.module.asarray(host_array)

    def assign(self, target: Any, source: Any) -> None:
        with self.device_context(target):
            self.module.copyto(self.plain(target), source)

    def put(self, target: Any, indices: Any, value: bool) -> Any:
        # Older versions of CuPy lack `put_along_axis`. The value is passed as an array, because CuPy would copy a
        # Python scalar from the host.
        grid = self.module.indices(indices.shape[:-1])
        row_indices = [grid[dim, ..., None] for dim in range(grid.shape[0])]
        target[(*row_indices, indices)] = self.allocate(target, (), "bool", value)
        return target

    def pack_bits(self, bits: Any) -> Any:
        return self.module.packbits(bits.reshape(-1), bitorder="little").view("int32").reshape(bits.shape[:-1])

    def dtype_name(self, dtype: Any) -> str:
        return str(self.module.dtype(dtype))

    def is_plain_on_cpu(self, x: Any) -> bool:
        # DLPack can describe only the native byte order, and strides that are multiples of the element size.
        return bool(self.module.__name__ == "numpy" and x.dtype.isnative and x.flags.aligned)
