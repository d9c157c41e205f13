"""A kernel that occupies SMs of GPU 0, as an NCCL kernel does, until it is released or a second has passed.

It calls the driver directly, so it works alongside any framework, and needs only the driver's own compiler.
"""

import ctypes
import os
import time
from collections.abc import Callable
from ctypes import byref, c_int, c_size_t, c_uint32, c_void_p
from typing import Any, NamedTuple

# The first word is set to release the blocks. From the third on, each block has two: one more than the number of its
# multiprocessor, and whether it has given up.
PTX = b"""
.version 7.0
.target sm_80
.address_size 64

.visible .entry hold(.param .u64 address)
{
    .reg .u64 %words, %own, %start, %waited;
    .reg .u32 %block, %place, %released;
    .reg .pred %is_released, %has_time;

    ld.param.u64 %words, [address];
    mov.u32 %block, %ctaid.x;
    mad.wide.u32 %own, %block, 8, %words;
    mov.u32 %place, %smid;
    add.u32 %place, %place, 1;
    st.volatile.u32 [%own+8], %place;
    membar.sys;
    mov.u64 %start, %globaltimer;
WAIT:
    ld.volatile.u32 %released, [%words];
    setp.ne.u32 %is_released, %released, 0;
    @%is_released bra END;
    mov.u64 %waited, %globaltimer;
    sub.u64 %waited, %waited, %start;
    setp.lt.u64 %has_time, %waited, 1000000000;
    @%has_time bra WAIT;
    st.volatile.u32 [%own+12], 1;
END:
    ret;
}
"""
# The driver's numbers for attributes and flags.
MULTIPROCESSOR_COUNT, MAX_SHARED_MEMORY_PER_BLOCK_OPTIN, MAX_DYNAMIC_SHARED_SIZE_BYTES = 16, 97, 8
NON_BLOCKING, DEVICE_MAP = 1, 2


class Seen(NamedTuple):
    """What `Holder.beside` observed."""

    # Whether the holding kernel timed out before the work had finished.
    has_stalled: bool
    seconds: float
    # The ids of the SMs that were occupied.
    held: list[int]


class Holder:
    """Loads the holding kernel, and runs other work while that kernel occupies SMs."""

    def __init__(self) -> None:
        # Streams share the GPU's queues, by default 8, and work behind the holder in its queue may wait for it. JAX
        # has more streams than that. This counts only if the process has not used CUDA yet.
        os.environ["CUDA_DEVICE_MAX_CONNECTIONS"] = "32"
        self.driver = ctypes.CDLL("libcuda.so.1")
        self.call("cuInit", 0)
        self.context = self.made("cuDevicePrimaryCtxRetain", 0)
        self.call("cuCtxSetCurrent", self.context)
        self.multiprocessors = self.attribute(MULTIPROCESSOR_COUNT)
        # With all of it, a block shares its multiprocessor with no other.
        self.shared_bytes = self.attribute(MAX_SHARED_MEMORY_PER_BLOCK_OPTIN)
        self.function = self.made("cuModuleGetFunction", self.made("cuModuleLoadData", PTX), b"hold")
        self.call("cuFuncSetAttribute", self.function, MAX_DYNAMIC_SHARED_SIZE_BYTES, self.shared_bytes)
        self.stream = self.made("cuStreamCreate", NON_BLOCKING)
        # In the host's memory, so that to release the blocks takes no work of the GPU.
        words = c_uint32 * (2 + 2 * self.multiprocessors)
        self.address = self.made("cuMemHostAlloc", c_size_t(ctypes.sizeof(words)), DEVICE_MAP)
        self.words = words.from_address(self.address.value)

    def call(self, name: str, *arguments: Any) -> None:
        code = getattr(self.driver, name)(*arguments)
        assert code == 0, f"{name}: {code}"

    def made(self, name: str, *arguments: Any) -> c_void_p:
        handle = c_void_p()
        self.call(name, byref(handle), *arguments)
        return handle

    def attribute(self, number: int) -> int:
        value = c_int()
        self.call("cuDeviceGetAttribute", byref(value), number, 0)
        return value.value

    def beside(self, count: int, work: Callable[[], object]) -> Seen:
        """Occupies `count` SMs until `work` returns. `work` must wait for its own stream, and for no other."""
        self.call("cuCtxSetCurrent", self.context)
        self.call("cuCtxSynchronize")
        self.words[:] = [0] * len(self.words)
        places, given_up = slice(2, 2 + 2 * count, 2), slice(3, 2 + 2 * count, 2)
        parameters = (c_void_p * 1)(ctypes.addressof(self.address))
        grid, block = (count, 1, 1), (1, 1, 1)
        self.call("cuLaunchKernel", self.function, *grid, *block, self.shared_bytes, self.stream, parameters, None)
        try:
            deadline = time.monotonic() + 5
            while not all(self.words[places]):
                assert time.monotonic() < deadline, "the holder has not started"
            assert not any(self.words[given_up]), "the holder has given up before the call: is the GPU shared?"
            start = time.monotonic()
            work()
            seconds = time.monotonic() - start
        finally:
            self.words[0] = 1
            self.call("cuStreamSynchronize", self.stream)
        held = sorted({place - 1 for place in self.words[places]})
        assert len(held) == count, f"{count} blocks have held only the multiprocessors {held}"
        return Seen(any(self.words[given_up]), seconds, held)
