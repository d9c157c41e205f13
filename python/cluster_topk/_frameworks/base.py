"""`Framework`: the array operations that the package needs from NumPy, CuPy and torch."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Literal

from .. import _native
from .._arguments import lists, masks, rows, scalars
from .._helpers.versions import require

# The dispatch path by which a call reaches the native module. `_torch/__init__.py` describes the four paths. NumPy and
# CuPy always take the direct path.
DispatchPath = Literal["direct", "gradient", "operator", "sharded"]


class Framework(ABC):
    """The operations on the arrays of one framework. Both the Python code and the native module call these methods.

    All methods enqueue their work on the framework's current stream, and none of them synchronises. A parameter called
    `like` is an array that determines the device.
    """

    module: Any
    # The framework's array class.
    array: type
    # Exports an array as a DLPack capsule. None if the array class has DLPack's C exchange API, which needs no capsule.
    export: Callable[[Any], object] | None
    # Checks that an array's storage has not been freed or shrunk. Only torch needs this check.
    storages: _native.Storages | None = None

    # These functions of `_arguments` take a framework first. They are methods so that the native module can call them.
    listed = lists.listed
    bytes_of_flags = lists.bytes_of_flags
    mask_words = masks.mask_words
    mask_bytes = masks.mask_bytes
    rows_in_pages = rows.rows_in_pages
    row_starts = rows.row_starts

    def signed_ids(self, ids: Any) -> Any:
        """Converts uint32 ids to int64. The id 2^32 - 1, which marks an empty slot, becomes -1."""
        with self.device_context(ids):
            wide = self.converted(ids, "int64")
            return self.module.where(wide != 2**32 - 1, wide, -1)

    @abstractmethod
    def stream(self, x: Any) -> int:
        """Returns the handle of the current stream on the GPU of `x`."""

    @abstractmethod
    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        """Allocates a contiguous array on the device of `like`, and fills it with `value` unless that is None."""

    @abstractmethod
    def arange(self, like: Any, count: int, step: int = 1, dtype: str = "int64") -> Any:
        """Returns the `count` integers 0, `step`, 2 * `step`, … on the device of `like`. `step` must be positive."""

    @abstractmethod
    def converted(self, x: Any, dtype: str) -> Any:
        """Returns a contiguous copy of `x`, converted to `dtype`."""

    @abstractmethod
    def from_list(self, values: Any, dtype: str) -> Any:
        """Converts nested lists of numbers to an array in host memory."""

    @abstractmethod
    def from_bytes(self, buffer: bytearray, dtype: str) -> Any:
        """Returns a one-dimensional host array that shares the memory of `buffer`, which must not be empty."""

    @abstractmethod
    def to_device(self, host_array: Any, like: Any) -> Any:
        """Returns `host_array` on the device of `like`, which makes a copy if that device is a GPU."""

    @abstractmethod
    def assign(self, target: Any, source: Any) -> None:
        """Copies `source` into `target`, which must have the same shape."""

    @abstractmethod
    def put(self, target: Any, indices: Any, value: bool) -> Any:
        """Sets the elements of `target` at `indices` to `value`, and returns `target` or an updated copy.

        Each row of `indices` holds column indices for the same row of `target`.
        """

    @abstractmethod
    def pack_bits(self, bits: Any) -> Any:
        """Packs the last dimension, of exactly 32 booleans, into an int32. The first boolean is the lowest bit."""

    @abstractmethod
    def dtype_name(self, dtype: Any) -> str:
        """Returns the name of one of the framework's dtypes, such as "int32"."""

    def empty(self, like: Any, gpu: int | None, shape: tuple[int, ...], strides: tuple[int, ...], dtype: str) -> Any:
        """Allocates an uninitialised contiguous array. The native module calls this if `export` is None.

        `gpu` (None for the CPU) and `strides` are redundant, but a framework can use them to allocate faster.
        """
        return self.allocate(like, shape, dtype, None)

    def allocate_like(self, x: Any, dtype: str) -> Any:
        """Allocates a result with the shape of `x`. It is contiguous, unless the framework has memory formats."""
        return self.allocate(x, tuple(x.shape), dtype, None)

    def padded(self, x: Any, length: int, value: float) -> Any:
        """Returns a copy of `x` whose rows are padded to `length` with `value`."""
        padding = self.allocate(x, (*x.shape[:-1], length - x.shape[-1]), self.dtype_name(x.dtype), value)
        with self.device_context(x):
            return self.concatenated([x, padding], -1)

    def concatenate_padded(self, parts: Sequence[Any], length: int, value: float) -> Any:
        """Concatenates `parts` along the first dimension, and pads their rows to `length` with `value`."""
        first, count = parts[0], sum(part.shape[0] for part in parts)
        result = self.allocate(first, (count, *first.shape[1:-1], length), self.dtype_name(first.dtype), value)
        offset = 0
        for part in parts:
            result[offset : offset + part.shape[0], ..., : part.shape[-1]] = part
            offset += part.shape[0]
        return result

    def concatenated(self, parts: Sequence[Any], dim: int) -> Any:
        """Concatenates `parts` into a new array.

        This modifies no array in place, so it is safe even if torch's activation checkpointing has saved the arrays.
        """
        return self.module.concatenate(parts, dim)

    def device_context(self, like: Any) -> AbstractContextManager[None]:
        """Returns the context that must be active while the framework's own functions run on the device of `like`."""
        return nullcontext()

    def is_on_gpu(self, x: Any) -> bool:
        return False

    def is_capturing(self, like: Any) -> bool:
        """Returns whether the current stream on the device of `like` is capturing a CUDA graph."""
        return False

    def moved_last(self, x: Any, dim: int) -> Any:
        """Returns a view of `x` in which `dim` is the last dimension."""
        return self.move_dim(self.plain(x), dim, -1)

    def first_row(self, x: Any) -> Any:
        """Returns a view of the first row of `x`. Rows run along the last dimension."""
        return self.plain(x)[(0,) * (len(x.shape) - 1)]

    def flattened(self, name: str, x: Any) -> Any:
        """Checks that the argument `x` is readable, and flattens it. The result may be a copy."""
        scalars.expect_readable(name, x)
        with self.device_context(x):
            return self.plain(x).reshape((-1,))

    def move_dim(self, x: Any, dim: int, destination: int) -> Any:
        """Returns a view of `x` in which the dimension `dim` has moved to the position `destination`."""
        return self.module.moveaxis(x, dim, destination)

    def strided(self, x: Any, shape: tuple[int, ...], strides: tuple[int, ...]) -> Any:
        """Returns a strided view of the newly allocated array `x`. The `strides` are in elements, not bytes."""
        return self.module.lib.stride_tricks.as_strided(x, shape, tuple(step * x.dtype.itemsize for step in strides))

    def minimum(self, a: int, b: int) -> int:
        """Returns the minimum of two integers, which may be symbolic while torch traces a call."""
        return min(a, b)

    def maximum(self, a: int, b: int) -> int:
        """Returns the maximum of two integers, which may be symbolic while torch traces a call."""
        return max(a, b)

    def assume(self, condition: Any) -> None:
        """Tells torch's tracer to assume that a symbolic `condition` is true, and to check it at run time."""
        return

    def can_stack(self, parts: Sequence[Any]) -> bool:
        """Returns whether the framework's own `stack` and `concatenate` can join `parts` in the current context."""
        return True

    def expect_readable(self, name: str, x: Any) -> None:
        """Raises if the memory of `x` does not hold its values, as with a masked array or a freed tensor.

        Call this before the framework's own functions read `x`. `name` is the argument's name for the error message.
        """
        scalars.expect_readable(name, x)

    def plain(self, x: Any) -> Any:
        """Returns `x` as an instance of the base array class, because a subclass could change what operations do.

        The result shares the memory of `x`. Tensor subclasses are returned unchanged, because they must be able to
        intercept torch's functions.
        """
        return x

    def readable(self, name: str, x: Any) -> Any:
        """Checks the argument `x` with `expect_readable`, and returns it as an instance of the base array class."""
        self.expect_readable(name, x)
        return self.plain(x)

    def readable_parts(self, name: str, parts: Sequence[Any]) -> Sequence[Any]:
        """Applies `readable` to each array of the list argument `name`."""
        return [self.readable(f"a part of {name}", part) for part in parts]

    def unwrapped(self, name: str, x: Any) -> Any:
        """Returns the array that holds the memory of `x`, which is an instance of a subclass and may be a wrapper."""
        self.expect_readable(name, x)
        return x

    def export_read_only(self, x: Any) -> object | None:
        """Returns a DLPack capsule if `export` has rejected `x` only because it is read-only, and None otherwise."""
        return None

    def refusal(self, name: str, x: Any, error: Exception) -> Exception:
        """Returns the exception to raise when the DLPack export of the argument `name` has failed with `error`."""
        if isinstance(error, AttributeError):
            require(self.module, f"the export of {name} by DLPack")
        cause = str(error).partition("\n")[0]
        return type(error)(f"{name} cannot be exported by DLPack: {cause}")

    def dispatch_path(self, x: Any, out: Any) -> DispatchPath:
        """Returns the dispatch path of a call that is not being compiled. `out` holds the caller's output arrays."""
        return "direct"

    def must_repeat(self, x: Any) -> bool:
        """Returns whether a call on `x` must be deterministic, in items and order, whatever its options request."""
        return False

    def is_plain_on_cpu(self, x: Any) -> bool:
        """Returns whether `x` is on the CPU, and the native module may process it instead of the framework."""
        return False

    def are_plain_on_cpu(self, parts: Sequence[Any]) -> bool:
        """Returns whether all `parts` satisfy `is_plain_on_cpu`, and none is an instance of a subclass."""
        return all(type(part) is self.array and self.is_plain_on_cpu(part) for part in parts)

    def is_plain_on_gpu(self, x: Any) -> bool:
        """Returns whether `x` is on an NVIDIA GPU, and the native module may process it instead of the framework."""
        return False

    def mark_written(self, out: Any) -> None:
        """Tells the framework that the native module has modified the arrays in `out`. torch's autograd needs this."""
        return
