"""What the package needs of a framework."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Literal

from .. import _native
from .._arguments import lists, masks, rows, scalars
from .._helpers.versions import require

# The ways of a call to the native module. `_torch/__init__.py` shows them; other frameworks have only the first.
Way = Literal["direct", "gradient", "operator", "sharded"]


class Framework(ABC):
    """Everything works on the framework's current stream, and nothing waits."""

    module: Any
    # The class of its arrays.
    array: type
    # Makes a DLPack capsule of an array. None if the class has DLPack's C exchange API.
    export: Callable[[Any], object] | None
    # For a framework whose arrays can lose their memory.
    storages: _native.Storages | None = None

    listed = lists.listed
    bytes_of_flags = lists.bytes_of_flags
    mask_words = masks.mask_words
    mask_bytes = masks.mask_bytes
    rows_in_pages = rows.rows_in_pages
    row_starts = rows.row_starts

    def signed_ids(self, ids: Any) -> Any:
        """Ids of uint32 as int64, with -1 for their empty places."""
        with self.working(ids):
            wide = self.converted(ids, "int64")
            return self.module.where(wide != 2**32 - 1, wide, -1)

    @abstractmethod
    def stream(self, x: Any) -> int:
        """The handle of the current stream on the GPU of `x`."""

    @abstractmethod
    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        """A contiguous array on the device of `like`, full of `value` if there is one."""

    @abstractmethod
    def counting(self, like: Any, count: int, step: int = 1, dtype: str = "int64") -> Any:
        """So many integers from 0 on, on the device of `like`. The `step` is above 0."""

    @abstractmethod
    def converted(self, x: Any, dtype: str) -> Any:
        """A contiguous copy with elements of this type."""

    @abstractmethod
    def on_host(self, numbers: Any, dtype: str) -> Any:
        """An array in host memory."""

    @abstractmethod
    def of_bytes(self, elements: bytearray, dtype: str) -> Any:
        """One of one dimension in that memory, which is not empty."""

    @abstractmethod
    def moved(self, host: Any, like: Any) -> Any:
        """That array on the device of `like`."""

    @abstractmethod
    def assign(self, to: Any, source: Any) -> None:
        """Copies the elements of an array of the same shape."""

    @abstractmethod
    def put(self, to: Any, places: Any, value: bool) -> Any:
        """`to`, or a copy, with `value` in the elements of each row that the same row of `places` names."""

    @abstractmethod
    def packed(self, bits: Any) -> Any:
        """An int32 for the 32 booleans along the last dimension, the first as the lowest bit."""

    @abstractmethod
    def dtype_name(self, dtype: Any) -> str:
        """The name of a dtype, such as "int32"."""

    def empty(self, like: Any, gpu: int | None, shape: tuple[int, ...], strides: tuple[int, ...], dtype: str) -> Any:
        """`allocate` without a value, for a framework with the exchange API that is faster if it is told more."""
        return self.allocate(like, shape, dtype, None)

    def allocate_like(self, x: Any, dtype: str) -> Any:
        """Allocates a result with the shape of `x`. It is contiguous, unless the framework has memory formats."""
        return self.allocate(x, tuple(x.shape), dtype, None)

    def padded(self, x: Any, length: int, value: float) -> Any:
        """A copy whose rows have this `length`, and end in `value`."""
        rest = self.allocate(x, (*x.shape[:-1], length - x.shape[-1]), self.dtype_name(x.dtype), value)
        with self.working(x):
            return self.concatenated([x, rest], -1)

    def piled(self, parts: Sequence[Any], length: int, value: float) -> Any:
        """The parts joined along their first dimension, each `padded` to this `length`."""
        first, count = parts[0], sum(part.shape[0] for part in parts)
        whole = self.allocate(first, (count, *first.shape[1:-1], length), self.dtype_name(first.dtype), value)
        place = 0
        for part in parts:
            whole[place : place + part.shape[0], ..., : part.shape[-1]] = part
            place += part.shape[0]
        return whole

    def concatenated(self, parts: Sequence[Any], dim: int) -> Any:
        """A new array. Unlike writes to one, this changes nothing that a checkpoint of torch may have saved."""
        return self.module.concatenate(parts, dim)

    def working(self, like: Any) -> AbstractContextManager[None]:
        """In this context the framework's own functions may work on arrays of the device of `like`."""
        return nullcontext()

    def is_on_gpu(self, x: Any) -> bool:
        return False

    def is_capturing(self, like: Any) -> bool:
        """Whether work on this array goes into a CUDA graph."""
        return False

    def moved_last(self, x: Any, dim: int) -> Any:
        """A view in which `dim` is the last dimension."""
        return self.moved_dim(self.plain(x), dim, -1)

    def first_row(self, x: Any) -> Any:
        """A view of the first row along the last dimension."""
        return self.plain(x)[(0,) * (len(x.shape) - 1)]

    def flattened(self, name: str, x: Any) -> Any:
        """An argument in one dimension, which may be a copy."""
        scalars.expect_readable(name, x)
        with self.working(x):
            return self.plain(x).reshape((-1,))

    def moved_dim(self, x: Any, dim: int, place: int) -> Any:
        """A view in which `dim` has that place among the dimensions."""
        return self.module.moveaxis(x, dim, place)

    def strided(self, x: Any, shape: tuple[int, ...], strides: tuple[int, ...]) -> Any:
        """A view of a new array, with strides that count elements."""
        return self.module.lib.stride_tricks.as_strided(x, shape, tuple(each * x.dtype.itemsize for each in strides))

    def smaller(self, one: int, other: int) -> int:
        """`min` of two integers, which in a trace may be symbols."""
        return min(one, other)

    def larger(self, one: int, other: int) -> int:
        """`max` of two integers, which in a trace may be symbols."""
        return max(one, other)

    def assume(self, condition: Any) -> None:
        """Has a trace that cannot tell take the condition for true, and check it when it runs."""
        return

    def can_stack(self, parts: Sequence[Any]) -> bool:
        """Whether the framework's `stack` may join these arrays."""
        return True

    def expect_readable(self, name: str, x: Any) -> None:
        """Refuses an array whose memory does not hold its values, before the framework's own functions read it."""
        scalars.expect_readable(name, x)

    def plain(self, x: Any) -> Any:
        """An array without a subclass that could change what the framework's own functions do. It has the same memory.

        torch's subclasses stay, since they must see these functions.
        """
        return x

    def readable(self, name: str, x: Any) -> Any:
        """An argument, checked and ready for the framework's own functions."""
        self.expect_readable(name, x)
        return self.plain(x)

    def readable_parts(self, name: str, parts: Sequence[Any]) -> Sequence[Any]:
        """The same for the arrays of a list."""
        return [self.readable(f"a part of {name}", part) for part in parts]

    def unwrapped(self, name: str, x: Any) -> Any:
        """For an argument of a subclass, the array that has its memory."""
        self.expect_readable(name, x)
        return x

    def export_read_only(self, x: Any) -> object | None:
        """A capsule for an array that `export` has refused only because it must not be written."""
        return None

    def refusal(self, name: str, x: Any, error: Exception) -> Exception:
        """What is raised for the framework's `error` in the export of an argument."""
        if isinstance(error, AttributeError):
            require(self.module, f"the export of {name} by DLPack")
        cause = str(error).partition("\n")[0]
        return type(error)(f"{name} cannot be exported by DLPack: {cause}")

    def way(self, x: Any, out: Any) -> Way:
        """The way of a call that is not being compiled. `out` holds the arrays that are given for its results."""
        return "direct"

    def must_repeat(self, x: Any) -> bool:
        """Whether a second call must give the same items in the same order, whatever contract it names."""
        return False

    def is_plain_on_cpu(self, x: Any) -> bool:
        """Whether the native module may work on this array in place of the framework's own functions."""
        return False

    def are_plain_on_cpu(self, parts: Sequence[Any]) -> bool:
        """The same for a list, none of whose parts is of a subclass."""
        return all(type(part) is self.array and self.is_plain_on_cpu(part) for part in parts)

    def is_plain_on_gpu(self, x: Any) -> bool:
        """The same for an array on a GPU."""
        return False

    def mark_written(self, out: Any) -> None:
        """Tells it that these arrays were written without its knowledge."""
        return
