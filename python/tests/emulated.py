"""Arrays on the emulated CUDA driver, with as much of CuPy's interface as the package and the tests use.

The driver starts a kernel only when something waits for it, and memory is freed in the order of a stream. So a kernel
on the wrong stream is not done when its results are read, or finds its buffers freed.
"""

import contextlib
import ctypes
import sys
from ctypes import CFUNCTYPE, POINTER, byref, c_int, c_int32, c_int64, c_uint8, c_uint32, c_uint64, c_void_p
from types import SimpleNamespace

import numpy as np

from cluster_topk import _frameworks

driver = ctypes.CDLL("libcuda.so")
dtype = np.dtype
state = SimpleNamespace(stream=0, capturing=False, allocations=[])


def call(name, *arguments):
    code = getattr(driver, name)(*(c_uint64(a) if isinstance(a, int) else a for a in arguments))
    assert code == 0, f"{name}: {code}"


def made(name, *arguments):
    """What a function of the driver writes to its first argument."""
    result = c_uint64()
    call(name, byref(result), *arguments)
    return result.value


call("cuInit", 0)
_name = ctypes.create_string_buffer(99)
call("cuDeviceGetName", _name, 99, 0)
assert _name.value == b"emulated GPU", "LD_LIBRARY_PATH has no emulated driver"


class Device:
    def __init__(self, id):
        self.id, self.context, self.before = id, made("cuDevicePrimaryCtxRetain", id), []

    def __enter__(self):
        self.before.append(made("cuCtxGetCurrent"))
        call("cuCtxSetCurrent", self.context)

    def __exit__(self, *error):
        call("cuCtxSetCurrent", self.before.pop())


DEVICES = [Device(id) for id in range(made("cuDeviceGetCount"))]
DEVICES[0].__enter__()
cuda = SimpleNamespace(get_current_stream=lambda device: SimpleNamespace(ptr=state.stream))


@contextlib.contextmanager
def stream(handle=None):
    """Makes a stream current: by default a new one, which does not wait for the default stream."""
    before, state.stream = state.stream, handle or made("cuStreamCreate", 1)
    try:
        yield state.stream
    finally:
        state.stream = before


@contextlib.contextmanager
def graph():
    """Captures on a new stream, as torch does. Gives a function that launches the graph."""
    captured = c_uint64()
    with stream() as handle:
        call("cuStreamBeginCapture_v2", handle, 0)
        state.capturing = True
        try:
            yield lambda: call("cuGraphLaunch", made("cuGraphInstantiateWithFlags", captured, 0), state.stream)
        finally:
            state.capturing = False
            call("cuStreamEndCapture", handle, byref(captured))


class Memory:
    """An allocation, and its mirror on the host."""

    def __init__(self, size):
        self.mirror = np.zeros(size, np.uint8)
        self.device = next(device for device in DEVICES if device.context == made("cuCtxGetCurrent"))
        self.stream, self.is_of_graph = state.stream, state.capturing
        self.address = made("cuMemAllocAsync", size, made("cuStreamCreate", 1)) if size else 0
        state.allocations.append(size)

    def __del__(self):
        if self.address and not self.is_of_graph and not sys.is_finalizing():
            with self.device:
                call("cuMemFreeAsync", self.address, self.stream)

    def transfer(self, name, to, source):
        if self.address:
            with self.device:
                call(name, to, source, self.mirror.size, state.stream)


class DLManagedTensorVersioned(ctypes.Structure):
    _fields_ = (
        *(("version", c_uint32 * 2), ("context", c_void_p), ("deleter", c_void_p), ("flags", c_uint64)),
        *(("data", c_void_p), ("device", c_int32 * 2), ("ndim", c_int32), ("dtype", c_uint8 * 4)),
        *(("shape", POINTER(c_int64)), ("strides", POINTER(c_int64)), ("byte_offset", c_uint64)),
    )


# A capsule does not copy its name.
TENSOR, EXCHANGE = b"dltensor_versioned", b"dlpack_exchange_api"
capsule = ctypes.PYFUNCTYPE(ctypes.py_object, c_void_p, ctypes.c_char_p, c_void_p)(("PyCapsule_New", ctypes.pythonapi))


class ndarray:
    """`view` lies in the mirror of `memory` as the array does on the device."""

    def __init__(self, memory, view):
        self.memory, self.view, self.device, self.shape, self.dtype = (
            memory,
            view,
            memory.device,
            view.shape,
            view.dtype,
        )
        numbers = c_int64 * view.ndim
        self.tensor = DLManagedTensorVersioned(
            version=(1, 3),
            data=memory.address,
            device=(2, memory.device.id),
            ndim=view.ndim,
            dtype=({"i": 0, "u": 1, "f": 2, "c": 5, "b": 6}[view.dtype.kind], 8 * view.itemsize, 1, 0),
            shape=numbers(*view.shape),
            # As CuPy, which divides without the sign.
            strides=numbers(*(stride % 2**64 // view.itemsize for stride in view.strides)),
            byte_offset=view.ctypes.data - memory.mirror.ctypes.data if view.size else 0,
        )

    def __dlpack__(self, *, stream):
        assert stream == -1, "the package asks for no synchronisation"
        return capsule(ctypes.addressof(self.tensor), TENSOR, None)

    def __getitem__(self, slices):
        return type(self)(self.memory, self.view[slices])

    def get(self):
        self.memory.transfer("cuMemcpyDtoHAsync_v2", self.memory.mirror.ctypes.data, self.memory.address)
        return self.view.copy()

    def set(self, values):
        self.get()
        self.view[...] = values
        self.memory.transfer("cuMemcpyHtoDAsync_v2", self.memory.address, self.memory.mirror.ctypes.data)
        return self

    def copy(self, order):
        return asarray(self.get())


def empty(shape, dtype):
    memory = Memory(int(np.prod(shape)) * np.dtype(dtype).itemsize)
    return ndarray(memory, memory.mirror.view(dtype).reshape(shape))


def full(shape, value, dtype):
    return empty(shape, dtype).set(value)


def asarray(values):
    return full(values.shape, values, values.dtype)


def copyto(to, source):
    to.set(source.get())


def moveaxis(x, source, to):
    return ndarray(x.memory, np.moveaxis(x.view, source, to))


def broadcast_to(x, shape):
    return ndarray(x.memory, np.broadcast_to(x.view, shape))


@CFUNCTYPE(c_int, ctypes.py_object, c_void_p)
def _describe(array, out):
    start = DLManagedTensorVersioned.data.offset
    ctypes.memmove(out, ctypes.addressof(array.tensor) + start, ctypes.sizeof(array.tensor) - start)
    return 0


@CFUNCTYPE(c_int, c_int, c_int32, POINTER(c_void_p))
def _current_stream(device_type, device_id, out):
    out[0] = state.stream
    return 0


# DLPackExchangeAPI: version 1.3, no older table, and five functions.
_TABLE = (c_void_p * 7)(1 | 3 << 32, 0, 0, 0, 0, *(ctypes.cast(f, c_void_p) for f in (_describe, _current_stream)))
ndarray.__dlpack_c_exchange_api__ = capsule(ctypes.addressof(_TABLE), EXCHANGE, None)


class Exchanging(_frameworks.CuPy):
    """Takes arrays and streams as from torch."""

    export = stream = None


def use(adapter):
    _frameworks.FRAMEWORKS[ndarray] = adapter(sys.modules[__name__])


use(_frameworks.CuPy)
