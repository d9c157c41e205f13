"""The handler for CUDA, on the emulated driver with `EMULATED_DEVICES=2`. `xla.c` stands for XLA."""

import ctypes
import subprocess
from concurrent.futures import ThreadPoolExecutor
from ctypes import CFUNCTYPE, byref, c_char_p, c_int, c_int64, c_size_t, c_void_p
from pathlib import Path

import emulated
import jax
import numpy as np
import pytest
from oracle import assert_same, expected, keys

from cluster_topk import _native

pytestmark = pytest.mark.only("emulated")
NOT_READY = 600
PREPARE, INITIALIZE, EXECUTE = 1, 2, 3
DTYPES = {"int8": 2, "int32": 4, "uint16": 7, "float32": 11, "float64": 12}
HANDLER = c_void_p(_native.xla_handlers()[1])
# No block can sort so many items of 64 bits in its shared memory, so this call needs a workspace.
LARGE = {"shape": (1, 1, 24_576), "dtype": "float64", "k": 24_000}
Allocate, Free = CFUNCTYPE(c_void_p, c_size_t, c_size_t), CFUNCTYPE(None, c_void_p, c_size_t)


class Runtime(ctypes.Structure):
    _fields_ = (("version", c_int * 2), ("stream", c_void_p), ("allocate", Allocate), ("free", Free))


class Xla:
    """Its allocator works in the order of the stream, and aligns no better than it is asked to."""

    def __init__(self, library):
        self.library, self.version, self.has_memory = library, (0, 1), True
        self.allocated, self.freed, self.blocks = [], [], {}

    def allocate(self, size, alignment):
        if not self.has_memory or alignment not in (1, 2, 4, 8, 16):
            return None
        block = emulated.made("cuMemAllocAsync", size + alignment, emulated.current_device().idle_stream)
        self.blocks[block + alignment] = block
        self.allocated.append((block + alignment, size))
        return block + alignment

    def free(self, address, size):
        self.freed.append((address, size))
        emulated.call("cuMemFreeAsync", self.blocks[address], emulated.state.stream)

    def runtime(self):
        return byref(Runtime(self.version, emulated.state.stream, Allocate(self.allocate), Free(self.free)))

    def metadata(self):
        answer = (c_int * 3)()
        assert self.library.ask_for_metadata(HANDLER, self.runtime(), answer) is None
        return list(answer)

    def call(self, stage, arrays):
        """The text of the error, if there is one."""
        dtypes = (c_int * 3)(*(DTYPES[array.dtype.name] for array in arrays))
        data = (c_void_p * 3)(*(array.memory.block.address for array in arrays))
        shapes = (c_int64 * 9)(*(size for array in arrays for size in array.shape))
        error = self.library.call(HANDLER, self.runtime(), stage, dtypes, data, shapes)
        return error and error.decode()


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    path, source = tmp_path_factory.mktemp("xla") / "xla.so", Path(__file__).with_name("xla.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-I", jax.ffi.include_dir(), "-o", path, source], check=True)
    library = ctypes.CDLL(path)
    library.call.restype = library.ask_for_metadata.restype = c_char_p
    return library


@pytest.fixture
def xla(library):
    with emulated.stream():
        yield Xla(library)


def problem(shape=(2, 3, 100), dtype="float32", k=5):
    """The operand and the results on the current device, and what the results must become."""
    x = keys(shape, dtype)
    results = (emulated.full((*shape[:-1], k), 77, each) for each in (dtype, "int32"))
    values, indices = expected(x, k)
    return (emulated.asarray(x), *results), (values, indices.astype(np.int32))


def is_untouched(arrays):
    return all((result.get() == 77).all() for result in arrays[1:])


def has_work(stream):
    return emulated.driver.cuStreamQuery(c_void_p(stream)) == NOT_READY


@pytest.mark.parametrize("dtype", DTYPES)
def test_the_stream_of_xla_gets_the_work_and_nothing_waits(kind, xla, dtype):
    arrays, wanted = problem(dtype=dtype)
    assert xla.call(EXECUTE, arrays) is None
    assert has_work(emulated.state.stream)
    assert_same(kind, arrays[1:], wanted)


def test_the_workspace_is_borrowed_from_xla(kind, xla):
    arrays, wanted = problem(**LARGE)
    assert xla.call(EXECUTE, arrays) is None
    assert len(xla.allocated) == 1
    assert xla.freed == xla.allocated
    assert has_work(emulated.state.stream)
    assert_same(kind, arrays[1:], wanted)


def test_the_error_of_the_allocator_goes_back_to_xla(xla):
    arrays, _ = problem(**LARGE)
    xla.has_memory = False
    assert xla.call(EXECUTE, arrays) == "8: XLA has no memory"
    assert is_untouched(arrays)


@pytest.mark.parametrize("case", [{"dtype": "uint16"}, LARGE], ids=["small", "large"])
def test_initialising_loads_all_kernels_and_does_nothing_else(xla, case, monkeypatch, capfd):
    monkeypatch.setenv("CLUSTER_TOPK_LOG_KERNELS", "1")
    # The other tests load these kernels only on the first device.
    with emulated.DEVICES[1], emulated.stream():
        arrays, _ = problem(**case)
        assert xla.call(INITIALIZE, arrays) is None
        assert "loading" in capfd.readouterr().err
        assert not xla.allocated
        assert is_untouched(arrays)
        assert xla.call(EXECUTE, arrays) is None
        assert "loading" not in capfd.readouterr().err


def test_the_device_is_that_of_the_stream_and_the_thread_keeps_its_context(kind, xla):
    def call_and_context():
        return xla.call(EXECUTE, arrays), emulated.made("cuCtxGetCurrent")

    with emulated.DEVICES[1], emulated.stream(), ThreadPoolExecutor(1) as new_thread:
        arrays, wanted = problem(shape=(1, 2, 50), dtype="int8")
        with emulated.DEVICES[0]:
            assert call_and_context() == (None, emulated.DEVICES[0].context)
        assert new_thread.submit(call_and_context).result() == (None, 0)
        assert_same(kind, arrays[1:], wanted)


def test_a_capture_is_refused_and_the_workspace_given_back(xla):
    arrays, _ = problem(**LARGE)
    with emulated.graph():
        assert xla.call(EXECUTE, arrays) == "9: cluster_topk.jax.top_k: XLA's stream is being captured into a graph"
    assert xla.freed == xla.allocated != []


def test_an_error_of_the_library_has_its_message(xla):
    (x, values, _), _ = problem(dtype="int32")
    error = xla.call(EXECUTE, (x, values, values))
    assert error == "9: cluster_topk.jax.top_k: the key output and the index output share memory"


def test_other_stages_are_refused(xla):
    arrays, _ = problem()
    assert "does not serve the stage 1" in xla.call(PREPARE, arrays)
    assert is_untouched(arrays)


@pytest.mark.parametrize(("version", "is_served"), [((0, 0), False), ((1, 1), False), ((0, 99), True)])
def test_the_version_is_checked(xla, version, is_served):
    arrays, _ = problem()
    xla.version = version
    error = xla.call(EXECUTE, arrays)
    assert is_untouched(arrays) != is_served
    assert error is None if is_served else f"has the version {version[0]}.{version[1]}: it must be 0.1" in error


def test_the_handler_claims_a_version_that_xla_takes_and_no_trait(xla):
    for minor in (1, 4):
        xla.version = (0, minor)
        assert xla.metadata() == [0, minor, 0]
    xla.version = (0, 99)
    assert 4 < xla.metadata()[1] < 99
