"""Arrays on the emulated CUDA driver, with as much of CuPy's interface as the package and the tests use.

The driver starts a kernel only when something waits for it, and memory is freed in stream order. A kernel on the wrong
stream therefore has not run when its results are read, or finds that its buffers have been freed. Memory that is
allocated during a capture returns to a pool instead, and is reused for other arrays, as in CuPy.
"""

import contextlib
import ctypes
import functools
import operator
import sys
from ctypes import CFUNCTYPE, POINTER, byref, c_int, c_int32, c_int64, c_uint8, c_uint32, c_uint64, c_void_p
from types import SimpleNamespace

import numpy as np

from cluster_topk import _frameworks

driver = ctypes.CDLL("libcuda.so")
dtype, uint8, int32 = np.dtype, np.uint8, np.int32
__version__ = "13.0.0"
# `steps` lists the steps of the graph that is being captured, if any. `wrap` is the element count at which CuPy's int32
# would overflow; a test lowers it, because 2^31 elements would take too long.
state = SimpleNamespace(stream=0, steps=None, allocations=[], pool=[], allocator=None, wrap=2**31)


def call(name, *arguments):
    """Calls the driver function `name`, and asserts that it succeeds."""
    code = getattr(driver, name)(*(c_uint64(a) if isinstance(a, int) else a for a in arguments))
    assert code == 0, f"{name}: {code}"


def made(name, *arguments):
    """Calls the driver function `name`, and returns the value that it writes through its first parameter."""
    result = c_uint64()
    call(name, byref(result), *arguments)
    return result.value


call("cuInit", 0)
_name = ctypes.create_string_buffer(99)
call("cuDeviceGetName", _name, 99, 0)
assert _name.value == b"emulated GPU", "LD_LIBRARY_PATH has no emulated driver"


class Device:
    """An emulated GPU. As a context manager, it makes its primary context current."""

    def __init__(self, id):
        self.id, self.context, self.before = id, made("cuDevicePrimaryCtxRetain", id), []

    @functools.cached_property
    def idle_stream(self):
        """A stream for allocations, which must stay out of captures.

        There is one per device, because every additional stream slows down all later driver calls.
        """
        with self:
            return made("cuStreamCreate", 1)

    def __enter__(self):
        self.before.append(made("cuCtxGetCurrent"))
        call("cuCtxSetCurrent", self.context)

    def __exit__(self, *error):
        call("cuCtxSetCurrent", self.before.pop())


DEVICES = [Device(id) for id in range(made("cuDeviceGetCount"))]
DEVICES[0].__enter__()


def current_device():
    return next(device for device in DEVICES if device.context == made("cuCtxGetCurrent"))


@contextlib.contextmanager
def using_allocator(allocator):
    before, state.allocator = state.allocator, allocator
    try:
        yield
    finally:
        state.allocator = before


cuda = SimpleNamespace(
    Device=DEVICES.__getitem__,
    get_current_stream=lambda device: SimpleNamespace(ptr=state.stream, is_capturing=lambda: state.steps is not None),
    get_allocator=lambda: state.allocator or Memory,
    using_allocator=using_allocator,
    runtime=SimpleNamespace(is_hip=False),
)


@contextlib.contextmanager
def stream(handle=None):
    """Makes the stream `handle` current. The default is a new stream that does not wait for the default stream."""
    before, state.stream = state.stream, handle or made("cuStreamCreate", 1)
    try:
        yield state.stream
    finally:
        state.stream = before


class Graph:
    """Ends the current capture, and owns the driver's graph and its instance, as a CuPy graph does."""

    def __init__(self):
        self.handle = c_uint64()
        call("cuStreamEndCapture", state.stream, byref(self.handle))
        self.instance = made("cuGraphInstantiateWithFlags", self.handle, 0)

    def __call__(self):
        call("cuGraphLaunch", self.instance, state.stream)

    def __del__(self, is_finalizing=sys.is_finalizing):
        if hasattr(self, "instance") and not is_finalizing():
            call("cuGraphDestroy", self.handle)
            call("cuGraphExecDestroy", self.instance)


def _end_capture():
    state.steps.append(Graph())


@contextlib.contextmanager
def graph(handle=None):
    """Captures the enclosed work, and yields a function that replays it. Like torch, it defaults to a new stream."""
    with stream(handle) as handle:
        call("cuStreamBeginCapture_v2", handle, 0)
        state.steps = steps = []
        try:
            yield lambda: [step() for step in steps]
        finally:
            _end_capture()
            state.steps = None


def kernel(function, to, *operands):
    """Emulates a CuPy kernel that writes to `to`, by calling `function` on NumPy views of `to` and the `operands`."""
    arrays = [one for one in (to, *operands) if isinstance(one, ndarray)]
    assert all(array.device is current_device() for array in arrays), "CuPy works on its current device"
    # As a graph, this knows addresses, and keeps no array alive.
    blocks = [array.memory.block for array in arrays]
    views = [one.view_ if isinstance(one, ndarray) else one for one in (to, *operands)]

    def step():
        for block in blocks:
            block.download()
        function(*views)
        blocks[0].upload()

    if state.steps is None:
        step()
    else:
        _end_capture()
        state.steps.append(step)
        call("cuStreamBeginCapture_v2", state.stream, 0)
    return to


def computed(function, *operands):
    """Returns a new array with the result of the NumPy `function`, computed as an emulated `kernel`."""
    with np.errstate(all="ignore"):
        like = function(*(one.view_ if isinstance(one, ndarray) else one for one in operands))
    return kernel(lambda to, *views: np.copyto(to, function(*views)), empty(like.shape, like.dtype), *operands)


class Block:
    """A device allocation, and a copy of it on the host called the mirror."""

    def __init__(self, size):
        self.mirror, self.device = np.zeros(size, np.uint8), current_device()
        self.address = made("cuMemAllocAsync", size, self.device.idle_stream) if size else 0

    def transfer(self, name, to, source):
        if self.address:
            with self.device:
                call(name, to, source, self.mirror.size, state.stream)

    def download(self):
        self.transfer("cuMemcpyDtoHAsync_v2", self.mirror.ctypes.data, self.address)

    def upload(self):
        self.transfer("cuMemcpyHtoDAsync_v2", self.address, self.mirror.ctypes.data)


class Memory:
    """Owns a `Block`. When it is deleted, it frees the block or returns it to the pool."""

    def __init__(self, size):
        fits = (block for block in state.pool if (block.mirror.size, block.device) == (size, current_device()))
        if reused := next(fits, None):
            state.pool.remove(reused)
        self.block, self.stream = reused or Block(size), state.stream
        self.is_pooled = reused or state.steps is not None
        state.allocations.append(size)

    def __del__(self, is_finalizing=sys.is_finalizing):
        if not self.block.address or is_finalizing():
            return
        if self.is_pooled or state.steps is not None:
            state.pool.append(self.block)
        else:
            with self.block.device:
                call("cuMemFreeAsync", self.block.address, self.stream)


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
    """An array on the emulated GPU. `view_` is a NumPy view with the same layout, in the host's mirror of `memory`."""

    def __init__(self, memory, view):
        self.memory, self.view_, self.shape, self.dtype = memory, view, view.shape, view.dtype
        memory, self.device = memory.block, memory.block.device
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

    def __len__(self):
        return len(self.view_)

    def __dlpack__(self, *, stream):
        assert stream == -1, "the package asks for no synchronisation"
        return capsule(ctypes.addressof(self.tensor), TENSOR, None)

    def __getitem__(self, slices):
        slices = slices if isinstance(slices, tuple) else (slices,)
        return type(self)(self.memory, self.view_[slices if ... in slices else (*slices, ...)])

    def __setitem__(self, places, value):
        places = places if isinstance(places, tuple) else (places,)
        assert all(getattr(one, "dtype", None) != np.bool_ for one in places), "CuPy would wait for the device"
        kernel(lambda to, value, *places: to.__setitem__(places, value), self, value, *places)

    def get(self):
        self.memory.block.download()
        return self.view_.copy()

    def __bool__(self):
        return bool(self.tolist())

    def tolist(self):
        assert state.steps is None, "a capture cannot wait"
        return self.get().tolist()

    def set(self, values):
        assert state.steps is None, "a graph would read the host's memory when it is launched"
        self.get()
        self.view_[...] = values
        self.memory.block.upload()
        return self

    def astype(self, dtype, order):
        return computed(lambda x: x.astype(dtype), self)

    def view(self, dtype):
        return ndarray(self.memory, self.view_.view(dtype))

    def reshape(self, shape):
        x = self if self.view_.flags.c_contiguous else self.astype(self.dtype, "C")
        return ndarray(x.memory, x.view_.reshape(shape))

    def clip(self, least, most):
        return computed(np.clip, self, least, most)

    def __rsub__(self, other):
        return computed(np.subtract, other, self)

    def sum(self):
        return computed(np.sum, self)

    def max(self):
        return computed(np.max, self)


for _operator in ("lt", "ge", "ne", "or", "and", "add", "sub", "mul", "lshift", "rshift"):
    _function = getattr(operator, f"__{_operator}__")
    setattr(ndarray, f"__{_operator}__", lambda x, y, function=_function: computed(function, x, y))


def empty(shape, dtype):
    memory = cuda.get_allocator()(int(np.prod(shape)) * np.dtype(dtype).itemsize)
    return ndarray(memory, memory.block.mirror.view(dtype).reshape(shape))


def full(shape, value, dtype):
    return copyto(empty(shape, dtype), np.array(value, dtype))


def asarray(values):
    return empty(values.shape, values.dtype).set(values)


def copyto(to, source):
    return kernel(np.copyto, to, source)


def where(*operands):
    return computed(np.where, *operands)


def arange(*bounds, dtype):
    return computed(lambda: np.arange(*bounds, dtype=dtype))


def take(x, places):
    return computed(lambda x, places: np.take(x, places % x.size), x, places)


def cumsum(x, axis):
    return computed(lambda x: np.cumsum(x, axis), x)


def searchsorted(ascending, numbers, side):
    return computed(lambda *arrays: np.searchsorted(*arrays, side=side), ascending, numbers)


def indices(shape):
    return computed(np.indices, shape)


def stack(parts):
    assert len(parts) <= 8 or state.steps is None, "CuPy would copy the addresses of so many parts from the host"
    return computed(lambda *parts: np.stack(parts), *parts)


def concatenate(parts, axis):
    assert len(parts) <= 8 or state.steps is None, "CuPy would copy the addresses of so many parts from the host"
    return computed(lambda *parts: np.concatenate(parts, axis), *parts)


def packbits(bits, bitorder):
    assert bits.view_.size < state.wrap, "CuPy counts the elements in an int32"
    return computed(lambda bits: np.packbits(bits, bitorder=bitorder), bits)


def moveaxis(x, source, to):
    return ndarray(x.memory, np.moveaxis(x.view_, source, to))


def _as_strided(x, shape, strides):
    return ndarray(x.memory, np.lib.stride_tricks.as_strided(x.view_, shape, strides))


lib = SimpleNamespace(stride_tricks=SimpleNamespace(as_strided=_as_strided))


def broadcast_to(x, shape):
    return ndarray(x.memory, np.broadcast_to(x.view_, shape))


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
    """Makes the package get arrays and streams through DLPack's C exchange API, as it does for torch."""

    export = stream = None


def use(adapter):
    """Registers the framework class `adapter` as the package's way to handle this module's arrays."""
    _frameworks.FRAMEWORKS[ndarray] = adapter(sys.modules[__name__])


use(_frameworks.CuPy)
