"""NumPy as a framework."""

import sys
from types import SimpleNamespace
from typing import Any

from .._helpers.versions import is_before
from .base import Framework


class NumPy(Framework):
    def __init__(self, module: Any) -> None:
        self.module = module
        self.array = module.ndarray
        # Only a capsule with a version can say that an array is read-only.
        self.has_versions = not is_before(module, (2, 1))

    def export(self, x: Any) -> object:
        return x.__dlpack__(max_version=(1, 0)) if self.has_versions else x.__dlpack__()

    def export_read_only(self, x: Any) -> object | None:
        if self.has_versions or x.flags.writeable:
            return None
        # The same memory as another array, which keeps `x` alive.
        interface = x.__array_interface__
        address, _is_read_only = interface["data"]
        alias = SimpleNamespace(__array_interface__={**interface, "data": (address, False)}, owner=x)
        return self.export(self.module.asarray(alias))

    def plain(self, x: Any) -> Any:
        # A `matrix`, for example, has two dimensions whatever is done to it.
        return x if type(x) is self.array else self.module.ndarray.view(x, self.array)

    def refusal(self, name: str, x: Any, error: Exception) -> Exception:
        # NumPy's own words are about DLPack, and do not name the dtype.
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

    def counting(self, like: Any, count: int, step: int = 1, dtype: str = "int64") -> Any:
        with self.working(like):
            return self.module.arange(0, count * step, step, dtype=dtype)

    def converted(self, x: Any, dtype: str) -> Any:
        return self.plain(x).astype(dtype, order="C")

    def on_host(self, numbers: Any, dtype: str) -> Any:
        return sys.modules["numpy"].array(numbers, dtype)

    def of_bytes(self, elements: bytearray, dtype: str) -> Any:
        return sys.modules["numpy"].frombuffer(elements, dtype)

    def moved(self, host: Any, like: Any) -> Any:
        with self.working(like):
            return self.module.asarray(host)

    def assign(self, to: Any, source: Any) -> None:
        with self.working(to):
            self.module.copyto(self.plain(to), source)

    def put(self, to: Any, places: Any, value: bool) -> Any:
        # Not by `put_along_axis`, which older versions of CuPy lack. A number would be copied from the host.
        grid = self.module.indices(places.shape[:-1])
        row_indices = [grid[dim, ..., None] for dim in range(grid.shape[0])]
        to[(*row_indices, places)] = self.allocate(to, (), "bool", value)
        return to

    def packed(self, bits: Any) -> Any:
        return self.module.packbits(bits.reshape(-1), bitorder="little").view("int32").reshape(bits.shape[:-1])

    def dtype_name(self, dtype: Any) -> str:
        return str(self.module.dtype(dtype))

    def is_plain_on_cpu(self, x: Any) -> bool:
        # DLPack describes only the machine's own order of bytes, and strides of whole elements.
        return bool(self.module.__name__ == "numpy" and x.dtype.isnative and x.flags.aligned)
