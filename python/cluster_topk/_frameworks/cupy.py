"""The `Framework` for CuPy arrays."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from .. import _native
from .._helpers.versions import require
from .numpy import NumPy

# To concatenate more arrays than this, CuPy copies their addresses from the host, which graph capture does not allow.
_MAX_PARTS_IN_CAPTURE = 8


class CuPy(NumPy):
    """CuPy runs its functions on its current device, so these methods first switch to the device of the arrays."""

    # The most booleans that we pass to CuPy's `packbits` at once, because it counts its elements in an int32.
    max_packbits_size = 2**30

    def __init__(self, module: Any) -> None:
        self.module = module
        self.array = module.ndarray

    def export(self, x: Any) -> object:
        # In DLPack, the stream -1 asks for no synchronisation.
        return x.__dlpack__(stream=-1)

    def export_read_only(self, x: Any) -> None:
        return None

    def _current_stream(self, x: Any) -> Any:
        try:
            return self.module.cuda.get_current_stream(x.device.id)
        except TypeError:
            # An old CuPy does not accept the device as an argument.
            require(self.module, "a call with its arrays")
            raise

    def stream(self, x: Any) -> int:
        return int(self._current_stream(x).ptr)

    def is_on_gpu(self, x: Any) -> bool:
        return True

    def is_capturing(self, like: Any) -> bool:
        stream = self._current_stream(like)
        return bool(stream.ptr and stream.is_capturing())

    def can_stack(self, parts: Sequence[Any]) -> bool:
        return len(parts) <= _MAX_PARTS_IN_CAPTURE or not self.is_capturing(parts[0])

    def concatenated(self, parts: Sequence[Any], dim: int) -> Any:
        while not self.can_stack(parts):
            starts = range(0, len(parts), _MAX_PARTS_IN_CAPTURE)
            parts = [self.module.concatenate(parts[start : start + _MAX_PARTS_IN_CAPTURE], dim) for start in starts]
        return super().concatenated(parts, dim)

    def is_plain_on_gpu(self, x: Any) -> bool:
        return not self.module.cuda.runtime.is_hip

    def pack_bits(self, bits: Any) -> Any:
        flat = bits.reshape((-1, 32))
        words_per_chunk = self.max_packbits_size // 32
        if flat.shape[0] <= words_per_chunk:
            return super().pack_bits(flat).reshape(bits.shape[:-1])
        words = self.allocate(bits, flat.shape[:1], "int32", None)
        for start in range(0, flat.shape[0], words_per_chunk):
            words[start : start + words_per_chunk] = super().pack_bits(flat[start : start + words_per_chunk])
        return words.reshape(bits.shape[:-1])

    def device_context(self, like: Any) -> Any:
        return self._graph_allocations(like) if self.is_capturing(like) else like.device

    @contextmanager
    def _graph_allocations(self, like: Any) -> Iterator[None]:
        """Switches to the device of `like`, and keeps all allocations alive for as long as the captured graph exists.

        CuPy's memory pool does not know about graphs, and would hand out memory that a graph still uses.
        """

        def allocate(size: int) -> object:
            memory = original_allocator(size)
            _native.keep_with_graph(self._current_stream(like).ptr, memory)
            return memory

        original_allocator = self.module.cuda.get_allocator()
        with like.device, self.module.cuda.using_allocator(allocate):
            yield

    def allocate(self, like: Any, shape: tuple[int, ...], dtype: str, value: float | None) -> Any:
        with self.device_context(like):
            return super().allocate(like, shape, dtype, value)

    def converted(self, x: Any, dtype: str) -> Any:
        with self.device_context(x):
            return super().converted(x, dtype)
