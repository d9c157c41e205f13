"""What the package needs of a framework. None is imported before one of its arrays arrives."""

import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from types import SimpleNamespace
from typing import Any

from . import _conversions, _words
from ._versions import is_before, require


class Framework(ABC):
    """Everything works on the framework's current stream, and nothing waits."""

    module: Any
    # The class of its arrays.
    array: type
    # Makes a DLPack capsule of an array. None if the class has DLPack's C exchange API.
    export: Callable[[Any], object] | None

    listed = _conversions.listed
    bytes_of_flags = _conversions.bytes_of_flags
    mask_words = _words.mask_words
    refuse_flags = _words.refuse_flags

    @abstractmethod
    def stream(self, x: Any) -> int:
        """The handle of the current stream on the GPU of `x`."""

    @abstractmethod
    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        """A contiguous array on the device of `like`, full of `value` if there is one."""

    @abstractmethod
    def counting(self, like: Any, count: int) -> Any:
        """So many int64 from 0 on, on the device of `like`."""

    @abstractmethod
    def converted(self, x: Any, dtype: str) -> Any:
        """A contiguous copy with elements of this type."""

    @abstractmethod
    def on_host(self, numbers: Any, dtype: str) -> Any:
        """An array in host memory."""

    @abstractmethod
    def moved(self, host: Any, like: Any) -> Any:
        """That array on the device of `like`."""

    @abstractmethod
    def assign(self, to: Any, source: Any) -> None:
        """Copies the elements of an array of the same shape."""

    @abstractmethod
    def put(self, to: Any, places: Any, value: bool) -> None:
        """Sets the elements of each row that the same row of `places` names."""

    @abstractmethod
    def packed(self, bits: Any) -> Any:
        """An int32 for the 32 booleans along the last dimension, the first as the lowest bit."""

    @abstractmethod
    def dtype_name(self, dtype: Any) -> str:
        """The name of a dtype, such as "int32"."""

    def empty(self, like: Any, gpu: int | None, shape: tuple[int, ...], strides: tuple[int, ...], dtype: str) -> Any:
        """`allocate` without a value, for a framework with the exchange API that is faster if it is told more."""
        return self.allocate(like, shape, dtype, None)

    def working(self, like: Any) -> AbstractContextManager[None]:
        """In this context the framework's own functions may work on arrays of the device of `like`."""
        return nullcontext()

    def is_capturing(self, like: Any) -> bool:
        """Whether work on this array goes into a CUDA graph."""
        return False

    def moved_last(self, x: Any, dim: int) -> Any:
        """A view in which `dim` is the last dimension."""
        return self.module.moveaxis(x, dim, -1)

    def moved_first(self, x: Any, dim: int) -> Any:
        """A view in which `dim` is the first dimension."""
        return self.module.moveaxis(x, dim, 0)

    def can_stack(self, parts: Sequence[Any]) -> bool:
        """Whether the framework's `stack` may join these arrays."""
        return True

    def export_read_only(self, x: Any) -> object | None:
        """A capsule for an array that `export` has refused only because it must not be written."""
        return None

    def refusal(self, name: str, x: Any, error: Exception) -> Exception:
        """What is raised for the framework's `error` in the export of an argument."""
        if isinstance(error, AttributeError):
            require(self.module, f"the export of {name} by DLPack")
        cause = str(error).partition("\n")[0]
        return type(error)(f"{name} cannot be exported by DLPack: {cause}")

    def needs_operator(self, x: Any, out: Any) -> bool:
        """Whether the framework has to know of a call, for a gradient or a trace."""
        return False

    def is_plain_on_cpu(self, x: Any) -> bool:
        """Whether the native module may work on this array in place of the framework's own functions."""
        return False

    def mark_written(self, out: Any) -> None:
        """Tells it that these arrays were written without its knowledge."""
        return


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

    def stream(self, x: Any) -> int:
        raise TypeError("a NumPy array over the memory of a GPU has no stream: pass it as a CuPy array")

    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        return self.module.empty(shape, dtype) if value is None else self.module.full(shape, value, dtype)

    def counting(self, like: Any, count: int) -> Any:
        with self.working(like):
            return self.module.arange(count, dtype="int64")

    def converted(self, x: Any, dtype: str) -> Any:
        return x.astype(dtype, order="C")

    def on_host(self, numbers: Any, dtype: str) -> Any:
        return sys.modules["numpy"].array(numbers, dtype)

    def moved(self, host: Any, like: Any) -> Any:
        with self.working(like):
            return self.module.asarray(host)

    def assign(self, to: Any, source: Any) -> None:
        with self.working(to):
            self.module.copyto(to, source)

    def put(self, to: Any, places: Any, value: bool) -> None:
        # Not by `put_along_axis`, which older versions of CuPy lack. A number would be copied from the host.
        grid = self.module.indices(places.shape[:-1])
        row_indices = [grid[dim, ..., None] for dim in range(grid.shape[0])]
        to[(*row_indices, places)] = self.allocate(to, (), "bool", value)

    def packed(self, bits: Any) -> Any:
        return self.module.packbits(bits.reshape(-1), bitorder="little").view("int32").reshape(bits.shape[:-1])

    def dtype_name(self, dtype: Any) -> str:
        return str(self.module.dtype(dtype))

    def is_plain_on_cpu(self, x: Any) -> bool:
        # DLPack describes only the machine's own order of bytes, and strides of whole elements.
        return bool(self.module.__name__ == "numpy" and x.dtype.isnative and x.flags.aligned)


class CuPy(NumPy):
    """CuPy works on its current device, which need not be that of the arrays."""

    # Its `packbits` counts elements in an int32.
    most_packed = 2**30

    def __init__(self, module: Any) -> None:
        self.module = module
        self.array = module.ndarray
        # Its pool knows nothing of graphs, and would give their memory to other arrays. Nothing tells when a graph is
        # destroyed, so that memory is kept for ever.
        self.memory_of_graphs: list[object] = []

    def export(self, x: Any) -> object:
        return x.__dlpack__(stream=-1)

    def export_read_only(self, x: Any) -> None:
        return None

    def _stream(self, x: Any) -> Any:
        try:
            return self.module.cuda.get_current_stream(x.device.id)
        except TypeError:
            require(self.module, "a call with its arrays")
            raise

    def stream(self, x: Any) -> int:
        return int(self._stream(x).ptr)

    def is_capturing(self, like: Any) -> bool:
        stream = self._stream(like)
        return bool(stream.ptr and stream.is_capturing())

    def can_stack(self, parts: Sequence[Any]) -> bool:
        # For more parts CuPy copies their addresses from the host, which a capture does not allow.
        return len(parts) <= 8 or not self.is_capturing(parts[0])

    def packed(self, bits: Any) -> Any:
        flat = bits.reshape((-1, 32))
        step = self.most_packed // 32
        if flat.shape[0] <= step:
            return super().packed(flat).reshape(bits.shape[:-1])
        words = self.allocate(bits, flat.shape[:1], "int32", None)
        for first in range(0, flat.shape[0], step):
            words[first : first + step] = super().packed(flat[first : first + step])
        return words.reshape(bits.shape[:-1])

    def working(self, like: Any) -> Any:
        return self._keeping_memory(like) if self.is_capturing(like) else like.device

    @contextmanager
    def _keeping_memory(self, like: Any) -> Iterator[None]:
        def allocate(size: int) -> object:
            memory = usual_allocator(size)
            self.memory_of_graphs.append(memory)
            return memory

        usual_allocator = self.module.cuda.get_allocator()
        with like.device, self.module.cuda.using_allocator(allocate):
            yield

    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        with self.working(like):
            return super().allocate(like, shape, dtype, value)

    def converted(self, x: Any, dtype: str) -> Any:
        with self.working(x):
            return super().converted(x, dtype)


def _adapter(name: str, array: type) -> Framework:
    if (torch := sys.modules.get("torch")) and issubclass(array, torch.Tensor):
        from ._torch import TORCH

        return FRAMEWORKS.setdefault(array, TORCH)
    if (masked := sys.modules.get("numpy.ma")) and issubclass(array, masked.MaskedArray):
        raise TypeError(f"{name} is a masked array, whose mask DLPack would drop: pass its filled(…), or its data")
    for package, adapter in (("numpy", NumPy), ("cupy", CuPy)):
        if (module := sys.modules.get(package)) and issubclass(array, module.ndarray):
            return FRAMEWORKS.setdefault(array, adapter(module))
    raise TypeError(f"{name} is of {array}: it must be an array of torch, NumPy or CuPy")


# By the class of an array. `torch.compile` must not see this table, or it would compile again when that changes.
FRAMEWORKS: dict[type, Framework] = {}


def is_compiling() -> bool:
    """Whether `torch.compile` traces this call."""
    compiler = getattr(sys.modules.get("torch"), "compiler", None)
    # Before torch 2.3 nothing tells.
    return bool(compiler and hasattr(compiler, "is_dynamo_compiling") and compiler.is_dynamo_compiling())


def looked_up(name: str, x: Any) -> Framework:
    """The framework of an argument, for a call that `torch.compile` does not trace."""
    return FRAMEWORKS.get(type(x)) or _adapter(name, type(x))


def framework_of(name: str, x: Any) -> Framework:
    """The framework of an argument, whether or not the call is traced."""
    if is_compiling() and isinstance(x, sys.modules["torch"].Tensor):
        from ._torch import TORCH

        return TORCH
    return looked_up(name, x)


def direct(name: str, x: Any, out: Any = None) -> Framework | None:
    """The framework of an argument, if the native module may be called directly.

    None if the call must go through torch's operator, which takes much more of the host's time.
    """
    # Every call passes here, so it calls as little as it can.
    if "torch" in sys.modules and is_compiling() and isinstance(x, sys.modules["torch"].Tensor):
        return None
    framework = FRAMEWORKS.get(type(x)) or _adapter(name, type(x))
    return None if framework.needs_operator(x, out) else framework
