"""CuPy as a framework."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from .. import _native
from .._helpers.versions import require
from .numpy import NumPy

# To join more arrays CuPy copies their addresses from the host, which a capture does not allow.
_MOST_CAPTURED_PARTS = 8


class CuPy(NumPy):
    """CuPy works on its current device, which need not be that of the arrays."""

    # Its `packbits` counts elements in an int32.
    most_packed = 2**30

    def __init__(self, module: Any) -> None:
        self.module = module
        self.array = module.ndarray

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

    def is_on_gpu(self, x: Any) -> bool:
        return True

    def is_capturing(self, like: Any) -> bool:
        stream = self._stream(like)
        return bool(stream.ptr and stream.is_capturing())

    def can_stack(self, parts: Sequence[Any]) -> bool:
        return len(parts) <= _MOST_CAPTURED_PARTS or not self.is_capturing(parts[0])

    def concatenated(self, parts: Sequence[Any], dim: int) -> Any:
        while not self.can_stack(parts):
            starts = range(0, len(parts), _MOST_CAPTURED_PARTS)
            parts = [self.module.concatenate(parts[first : first + _MOST_CAPTURED_PARTS], dim) for first in starts]
        return super().concatenated(parts, dim)

    def is_plain_on_gpu(self, x: Any) -> bool:
        return not self.module.cuda.runtime.is_hip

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
        """CuPy's pool knows nothing of graphs, and would give their memory to other arrays."""

        def allocate(size: int) -> object:
            memory = usual_allocator(size)
            _native.keep_with_graph(self._stream(like).ptr, memory)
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
