"""Tests properties that only NumPy arrays have, and how the CPU engine treats the process's threads and memory."""

import doctest
import sys
import threading
import tracemalloc

import numpy as np
import pytest
from process import run

import cluster_topk
from cluster_topk import topk

pytestmark = pytest.mark.only("numpy")


def test_read_only_arrays_are_only_read(kind):
    x = np.frombuffer(bytes([1, 3, 2]), np.uint8)
    assert kind.lists(topk(x, 1)) == [[3], [1]]
    with pytest.raises(ValueError, match=r"out\[0\] is read-only"):
        topk(x.copy(), 3, out=(x, np.empty(3, np.int64)))


def test_read_only_arrays_are_not_copied(kind):
    x = np.broadcast_to(np.arange(100_000.0), (3, 100_000))
    references = sys.getrefcount(x)
    tracemalloc.start()
    assert kind.lists(topk(x, 1, lengths=np.broadcast_to(5, 3))) == [[[4]] * 3] * 2
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 100_000
    assert (sys.getrefcount(x), x.flags.writeable) == (references, False)


def test_a_torch_that_is_too_old_does_not_disturb():
    program = """
import sys, types, numpy, cluster_topk
sys.modules["torch"] = types.SimpleNamespace(Tensor=type("Tensor", (), {}))
x = numpy.arange(3)
print(cluster_topk.topk(x, 1, mask=x < 2).indices, cluster_topk.pack_mask(x < 2))
"""
    assert run(program) == "[1] [3]\n"


def test_unaligned_arrays(kind):
    x, values = np.zeros(25, np.uint8)[1:].view(np.float64), np.zeros(17, np.uint8)[1:].view(np.float64)
    x[:] = 1, 3, 2
    assert kind.lists(topk(x, 2, out=(values, np.empty(2, np.int64)))) == [[3, 2], [1, 2]]


def test_other_byte_order_is_refused():
    with pytest.raises(BufferError, match=r"x has the dtype .i4, whose byte order"):
        topk(np.ones(3, np.dtype("i4").newbyteorder()), 1)


def test_no_copy_and_no_leak():
    x = np.ones((100, 3, 1000))[:, -1]
    short = x[:, :10]
    topk(x, 1)
    references = sys.getrefcount(x), sys.getrefcount(short)
    tracemalloc.start()
    # A copy shows in one call with long rows, and a leak in many with any.
    for rows in [x] + 300 * [short]:
        topk(rows, 1)
        topk(rows.T, 1, 0)
    del rows
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < x.nbytes / 10
    after = sys.getrefcount(x), sys.getrefcount(short)
    assert after == references


def test_other_threads_run_during_a_call():
    x, start, ran = np.arange(1 << 20), threading.Event(), []
    out = np.empty(1000, np.int64), np.empty(1000, np.int64)
    topk(x, 1000, out=out)
    other = threading.Thread(target=lambda: (start.wait(), ran.append(True)))
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1000)  # so that only a call can give up the GIL
    try:
        other.start()
        start.set()
        assert any(topk(x, 1000, out=out) and ran for _ in range(1000))
    finally:
        sys.setswitchinterval(interval)
        other.join()


def test_the_child_of_a_fork_has_threads_of_its_own():
    program = """
import os, signal
os.environ["RAYON_NUM_THREADS"] = "2"
import numpy, cluster_topk
x = numpy.arange(1 << 20)
cluster_topk.topk(x, 1)
if os.fork() == 0:
    signal.alarm(20)
    print(cluster_topk.topk(x, 1).values, flush=True)
    os._exit(0)
os.wait()
"""
    assert run(program) == "[1048575]\n"


def test_where_no_thread_can_start_the_caller_does_the_work():
    program = """
import numpy as np
from cluster_topk import Accumulator, merge, prepare, sample, sparsify, topk
prepare("float32", "cpu")
x = np.arange(1 << 19, dtype="float32")
print(topk(x, 1).indices, topk(x.reshape(512, -1), 1).indices[-1], sparsify(x, 1).argmax())
merged = merge([topk(x, 2)], 1, largest=True)
print(sample(x, 1, seed=0, position=0).tokens, merged.indices, Accumulator(1).add(x).indices)
"""
    # More stack than there is address space.
    assert run(program, RUST_MIN_STACK=str(2**60)) == "[524287] [1023] 524287\n524287 [524287] [524287]\n"


@pytest.mark.skipif(sys.platform != "linux", reason="the limit is that of Linux")
def test_under_a_limit_on_memory():
    """Rows of 64 MiB are not copied for a mask or the order of NaNs. Scratch that cannot be had is an exception."""
    program = """
import os, resource
os.environ["RAYON_NUM_THREADS"] = "1"
import numpy as np
from cluster_topk import merge, topk
x, mask = np.zeros(1 << 23, "float64"), np.full(1 << 18, 2, "int32")
x[33], x[64], out = 1, 2, (np.full_like(x, 7), np.full(x.shape, 7))
topk(x[:9], 1)
size = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (size + (24 << 20),) * 2)
print(topk(x, 1).indices, topk(x, 1, mask=mask).indices)
for call in (lambda: topk(x, x.size, out=out), lambda: merge(x[None], out[1][None], 1, largest=True)):
    try:
        call()
    except MemoryError as error:
        print("scratch memory" in str(error), out[0].min(), out[1].max())
"""
    # Otherwise a thread that is still starting may reserve an arena between the measurement and the limit.
    assert run(program, MALLOC_ARENA_MAX="1") == "[64] [33]\nTrue 7.0 7\nTrue 7.0 7\n"


@pytest.mark.skipif(sys.platform != "linux", reason="the limit is that of Linux")
def test_no_job_ends_the_process_for_want_of_memory():
    """The keys are broadcast, so each call has room for its result, and at most for some of its scratch."""
    program = """
import os, resource
os.environ["RAYON_NUM_THREADS"] = "1"
import numpy as np
from cluster_topk import filter_logits, sample, sparsify, topk_packed
zero, draw = np.zeros(1, "float32"), {"seed": 0, "position": 0}
long, many = np.zeros(1 << 22, "float32"), np.broadcast_to(zero, (1 << 22, 1))
offsets, out = np.arange((1 << 22) + 1, dtype="int32"), np.zeros((1 << 22, 1), "float32")
sample(long[:99], top_p=0.5, **draw)
size = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (size + (48 << 20),) * 2)
print(filter_logits(np.empty((2**31 - 1, 0), "float32")).shape, sample(long, **draw).tokens >= 0)
print(sample(long, top_p=0.5, **draw).tokens >= 0)
print(filter_logits(long, 1, top_p=0.5, keep_ties=True, out=out[:, 0]).max())
for call in (
    lambda: sample(long, top_p=0.01, **draw),
    lambda: filter_logits(long, top_p=0.5, out=out[:, 0]),
    lambda: sample(many, **draw),
    lambda: filter_logits(many, out=out),
    lambda: sparsify(many, 1, out=out),
    lambda: topk_packed(long, 1, offsets=offsets),
):
    try:
        call()
    except MemoryError:
        print("refused")
"""
    assert run(program, MALLOC_ARENA_MAX="1") == "(2147483647, 0) True\nTrue\n0.0\n" + 6 * "refused\n"


def test_no_framework_is_imported():
    assert run("import sys, cluster_topk; print({'numpy', 'torch', 'cupy'} & set(sys.modules))") == "set()\n"


def test_docstrings():
    runner = doctest.DocTestRunner()
    for name in cluster_topk.__all__:
        documented = getattr(cluster_topk, name)
        runner.run(doctest.DocTestParser().get_doctest(documented.__doc__, {name: documented}, name, None, 0))
    assert tuple(runner.summarize()) == (0, 56)


def test_a_text_of_numpy_is_no_number():
    with pytest.raises(TypeError, match=r"fill_value is of .*: it must be a number"):
        topk(np.ones((1, 2)), 2, lengths=[1], fill_value=np.str_("0.5"))
