"""Calls the XLA handler for CUDA in the way that XLA does, on the current stream of `emulated`."""

import ctypes
from ctypes import byref, c_char_p, c_int, c_int64, c_void_p

import emulated
import numpy as np

from cluster_topk import _native

PREPARE, INITIALIZE, EXECUTE = 1, 2, 3
DTYPES = {"int8": 2, "int32": 4, "uint8": 6, "uint16": 7, "float32": 11, "float64": 12}
HANDLER = c_void_p(_native.xla_handlers()[1])
COLUMN_HANDLER = c_void_p(_native.xla_handlers(for_columns=True)[1])


class Runtime(ctypes.Structure):
    _fields_ = (("version", c_int * 2), ("stream", c_void_p))


class Xla:
    """A stand-in for XLA's runtime."""

    def __init__(self, path: str) -> None:
        """Loads the library at `path`, which must be compiled from `xla.c`."""
        self.library, self.version = ctypes.CDLL(path), (0, 1)
        self.library.call.restype = self.library.ask_for_metadata.restype = c_char_p

    def runtime(self) -> Runtime:
        return Runtime(self.version, emulated.state.stream)

    def metadata(self) -> list[int]:
        answer = (c_int * 3)()
        assert self.library.ask_for_metadata(HANDLER, byref(self.runtime()), answer) is None
        return list(answer)

    def call(self, stage: int, arrays: list[emulated.ndarray], handler: c_void_p = HANDLER) -> str | None:
        """Calls a handler for one execution stage. Returns its error message, or None if it succeeds."""
        count = len(arrays)
        dtypes = (c_int * count)(*(DTYPES[array.dtype.name] for array in arrays))
        data = (c_void_p * count)(*(array.memory.block.address for array in arrays))
        shapes = (c_int64 * (3 * count))(*(size for array in arrays for size in array.shape))
        error = self.library.call(handler, byref(self.runtime()), stage, count, dtypes, data, shapes)
        return error and error.decode()


def buffers(x: np.ndarray, k: int, per_row: int = 0, per_device: int = 0) -> list[emulated.ndarray]:
    """Returns the handler's buffers on the current device: `x`, the values, the indices and two workspaces.

    All but `x` are filled with 77. `per_row` and `per_device` are the workspaces' sizes in bytes, and an empty
    workspace is omitted.
    """
    rows = x.shape[:-1]
    results = [(rows, k, x.dtype), (rows, k, "int32"), (rows, per_row, "uint8"), ((1, 1), per_device, "uint8")]
    return [
        emulated.asarray(x),
        *(emulated.full((*leading, last), 77, dtype) for leading, last, dtype in results if last),
    ]
