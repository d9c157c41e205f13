"""Tests that a call allocates only the memory that it needs, and that an oversized call fails before it allocates."""

import tracemalloc

import numpy as np
import pytest
from oracle import expected, keys
from process import run

from cluster_topk import select, topk, topk_packed
from cluster_topk._arguments import shifted


def one_long_and_many_short(length):
    """The offsets of rows of two keys, and in their middle of one with half of all keys."""
    return np.r_[np.arange(0, length // 4, 2), np.arange(3 * length // 4, length + 1, 2)]


def rows_of(form, cuts):
    return {"begins": cuts[:-1], "ends": cuts[1:]} if form == "windows" else {"offsets": cuts}


def best_of_each(x, allowed, cuts, k):
    rows = map(slice, cuts[:-1], cuts[1:])
    return [expected(x[row], k, allowed=allowed[row])[1].tolist() for row in rows]


@pytest.fixture
def small_pieces(monkeypatch):
    """Few rows then take the layouts of many."""
    monkeypatch.setattr(shifted, "_CHUNK_SIZE", 50)


@pytest.mark.usefixtures("small_pieces")
@pytest.mark.parametrize("bound", [{}, {"max_length": 701}], ids=["free", "bound"])
@pytest.mark.parametrize("count", [9, 200])
def test_booleans_of_windows_that_overlap(kind, count, bound):
    rng, x = np.random.default_rng(0), keys(701, "float32")
    allowed, begins, ends = rng.random(701) < 0.6, rng.integers(0, 400, count), rng.integers(300, 702, count)
    found = topk(kind.put(x), 2, mask=kind.put(allowed), begins=kind.put(begins), ends=kind.put(ends), **bound)
    wanted = [best_of_each(x, allowed, [begin, max(begin, end)], 2)[0] for begin, end in zip(begins, ends, strict=True)]
    assert kind.get(found.indices).tolist() == wanted


@pytest.mark.usefixtures("small_pieces")
@pytest.mark.parametrize("form", ["offsets", "windows", "packed"])
@pytest.mark.parametrize("dtype", ["float32", "float64"])
def test_booleans_of_rows_of_very_different_lengths(kind, form, dtype):
    x, allowed = keys(701, dtype), np.random.default_rng(0).random(701) < 0.6
    cuts = np.r_[np.arange(0, 200, 3), np.arange(500, 702, 3)]
    function = topk_packed if form == "packed" else topk
    found = kind.get(function(kind.put(x), 2, mask=kind.put(allowed), **kind.put_all(rows_of(form, cuts))).indices)
    wanted = np.array(best_of_each(x, allowed, cuts, 2))
    assert found.tolist() == (wanted[wanted >= 0] if form == "packed" else wanted).tolist()


@pytest.mark.only("numpy")
@pytest.mark.parametrize("form", ["offsets", "windows", "packed"])
@pytest.mark.parametrize("every", [1, 10, 100_000])
def test_their_memory_on_the_cpu(form, every):
    def peak(**mask):
        tracemalloc.start()
        try:
            (topk_packed if form == "packed" else topk)(x, 0, **mask, **rows)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    x = np.zeros(10_000_000, "float32")
    rows = rows_of(form, one_long_and_many_short(len(x))[::every].copy())
    assert peak(mask=x == 0) - peak() < 4 * len(x)


@pytest.mark.only("emulated")
def test_their_memory_on_a_gpu():
    program = """
import emulated, numpy as np
from cluster_topk import topk, topk_packed
from test_memory import one_long_and_many_short, rows_of
for form in ("offsets", "windows", "packed"):
    for dtype, more in [("float32", {}), ("float64", {}), ("float64", {"max_length": 300_000})]:
        rows = {name: emulated.asarray(each) for name, each in rows_of(form, one_long_and_many_short(400_000)).items()}
        x, allowed = emulated.empty((400_000,), dtype), emulated.empty((400_000,), "bool")
        emulated.state.allocations.clear()
        function, size = (topk_packed, {"size": 9}) if form == "packed" else (topk, {})
        function(x, 2, mask=allowed, **rows, **more, **size)
        print(sum(emulated.state.allocations) // 400_000)
"""
    bytes_of_a_key = run(program, EMULATED_GPU="H200", EMULATED_RUNS_KERNELS="0").split()
    assert len(bytes_of_a_key) == 9
    assert max(map(int, bytes_of_a_key)) < 256


@pytest.mark.only("emulated", "torch-cuda", "cupy")
@pytest.mark.parametrize("mask", ["booleans", "words"])
def test_windows_in_groups_give_the_results_of_the_cpu(kind, mask):
    rng, count, length = np.random.default_rng(0), 300, 30_000
    begins = rng.integers(0, 100, count)
    ends = begins + np.where(np.arange(count) == 150, length - 100, rng.integers(0, 9, count))
    options = {
        "begins": begins,
        "ends": ends,
        "ks": rng.integers(0, 4, count),
        "index_offsets": rng.integers(0, 9, count),
        "page_table": rng.integers(0, 99, (count, 8)),
        "page_size": 4096,
        "mask": rng.random(length) < 0.6 if mask == "booleans" else rng.integers(0, 2**31, (count, 935), "int32"),
    }
    x, results = keys(length, "float64"), {"raw_indices": True, "item_counts": True, "values": False}
    found = select(kind.put(x), 3, **kind.put_all(options), **results)
    wanted = select(x, 3, **options, **results)
    assert kind.lists(found[1:4]) == [each.tolist() for each in wanted[1:4]]


UNDER_A_CAP = """
import re, resource, numpy as np
from cluster_topk import *
def zeros(*shape, dtype="float32"):
    return {broadcast}
draw, long, ids = dict(seed=0, position=0), zeros(2**31), zeros(1, 4, 8, dtype="int64")
offsets = np.tile([0, 2**20], 2**14).tolist()
calls = [
    lambda: topk(long, 1),
    lambda: topk(long, 1, mask=zeros(2**31, dtype="bool")),
    lambda: topk(zeros(2**31, 2), 1, 0),
    lambda: topk(zeros(2**31, 2), 1),
    lambda: topk(zeros(2**16, 2**15), 1, axis=None),
    lambda: select(long, 1, lengths=zeros(dtype="int64")),
    lambda: sample(long, **draw),
    lambda: filter_logits(long, 1, min_tokens_to_keep=2),
    lambda: sparsify(long, 1),
    lambda: sparsify(zeros(2**16, 2**15), 1, None, mask=zeros(2**15, dtype="bool")),
    lambda: route(zeros(1, 2**30), 1, activation="softmax"),
    lambda: Accumulator(1).add(long),
    lambda: Accumulator(2**31).add(zeros(4, 8)),
    lambda: merge(zeros(1, 4, 8), ids, 2**31, largest=True),
    lambda: merge(zeros(2, 2**30), zeros(2, 2**30, dtype="int64"), 1, largest=True),
    lambda: merge([zeros(2**30)] * 2, [zeros(2**30, dtype="int64")] * 2, 1, largest=True),
    lambda: topk(zeros(2**20), 1, offsets=offsets, mask=zeros(2**20, dtype="bool")),
    lambda: topk_packed(zeros(2**20), 1, offsets=offsets, mask=zeros(2**20, dtype="bool")),
    lambda: topk(long, 1, offsets=[0, 2**31]),
    lambda: topk(zeros(8), 1, offsets=zeros(2**33, dtype="int64")),
    lambda: topk_packed(zeros(8), 1, offsets=zeros(2**33, dtype="int16")),
    lambda: topk(zeros(8), 1, begins=[0], ends=zeros(2**33, dtype="int16")),
    lambda: topk(zeros(2**33, 2), 1, mask=[True, False], index_offsets=3),
    lambda: Accumulator(1).add(long, ids=zeros(2**31, dtype="uint32")),
    lambda: Accumulator(1).add(zeros(8), ids=zeros(2**31, dtype="uint32")),
    lambda: topk(long, 1, begins=[0], ends=[2**31]),
    lambda: topk_packed(long, 1, offsets=[0, 2**31]),
    lambda: topk(zeros(2**30), 1, offsets=[5, 2], mask=zeros(2**30, dtype="bool")),
    lambda: topk(zeros(2**20), 4096, offsets=offsets, mask=zeros(2**20, dtype="bool")),
    lambda: merge([zeros(2**28)] * 2, [zeros(2**28, dtype="int64")] * 2, 2**31, largest=True),
    lambda: merge(zeros(2, 2**30), [zeros(2**30, dtype="int64")] * 2, 1, largest=True),
    lambda: merge([zeros(2**31, 1)] * 2, [zeros(2**31, 1, dtype="int64")] * 2, 1, largest=True),
]
topk(zeros(8), 1)
now = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (now + 2**28, resource.RLIM_INFINITY))
for number, call in enumerate(calls):
    try:
        call()
    except Exception as error:
        print(type(error).__name__ if re.search("must be|must not|too many", str(error)) else number)
"""
BROADCASTS = {
    "numpy": "np.broadcast_to(np.zeros((), dtype), shape)",
    "torch": "(torch := __import__('torch')).zeros((), dtype=getattr(torch, dtype)).expand(shape)",
}


@pytest.mark.only("numpy", "torch")
def test_a_call_beyond_the_limits_is_refused_under_a_cap_on_memory(kind):
    assert run(UNDER_A_CAP.format(broadcast=BROADCASTS[kind.name])).split() == ["ValueError"] * 32


@pytest.mark.only("numpy")
def test_short_rows_of_more_keys_than_a_row_may_have(kind):
    # Memory that is not written takes none.
    x = np.zeros((2**16, 2**15 + 1), "int8")
    assert topk(x, 1, axis=None, offsets=[0, 8, 2**20]).indices.tolist() == [[0], [0]]


WITH_LITTLE_FREE = """
import os, resource, threading, numpy as np
from cluster_topk import *
rng = np.random.default_rng(0)
def normal(*shape):
    return rng.standard_normal(shape, "float32")
tall, low, long = normal(50_000, 64), normal(12_000, 64), normal(2**20)
logits, experts = normal(8, 150_000), normal(999, 512)
rising, flags, cuts = np.arange(2.0**20), long > 0, np.arange(0, 2**20, 64)
parts, ids, draw = list(normal(100_000, 1, 2)), list(np.zeros((100_000, 1, 2), "int64")), dict(seed=0, position=0)
calls = [
    lambda: topk(tall, 100, 0),
    lambda: topk(low, 100, 0),
    lambda: topk(low, 3000, 0),
    lambda: topk(tall, 3, 1),
    lambda: topk(long, 20_000),
    lambda: topk(rising, 1000),
    lambda: topk(long[:16_000], 8000),
    lambda: topk(long, 1000, mask=flags),
    lambda: select(long, 20_000, order="sorted_by_index", by_magnitude=True, tie_counts=True),
    lambda: topk_packed(long, 3, offsets=cuts),
    lambda: sparsify(logits, 70_000),
    lambda: sparsify(logits, 700),
    lambda: sample(logits, top_p=0.9, **draw),
    lambda: sample(logits, 4000, survivors=True, **draw),
    lambda: filter_logits(logits, 20_000, top_p=0.9),
    lambda: route(experts, 8, activation="softmax", groups=8, best_groups=4),
    lambda: merge(parts, ids, 10, largest=True),
    lambda: Accumulator(5000).add(logits),
]
def try_all():
    for number, call in enumerate(calls):
        for free in [*range(0, 2**21, 2**18), *range(2**21, 2**25, 2**22)]:
            if os.fork() == 0:
                now = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
                resource.setrlimit(resource.RLIMIT_AS, (now + free, resource.RLIM_INFINITY))
                try:
                    call()
                except MemoryError:
                    pass
                os._exit(0)
            if status := os.wait()[1]:
                print(f"call {number} with {free} bytes free ended with {status}")
    print("done")
# The main thread's stack could not grow under the cap, and an unoptimised build outgrows its first 128 KiB.
threading.excepthook = lambda _: os._exit(1)
threading.Thread(target=try_all).start()
"""


@pytest.mark.only("numpy")
def test_a_call_with_little_memory_free_has_results_or_a_memory_error(kind):
    # Otherwise the heap would keep what the inputs were made with, and the thread would have a heap with room to spare.
    heap = {"MALLOC_MMAP_THRESHOLD_": "65536", "MALLOC_ARENA_MAX": "1"}
    assert run(WITH_LITTLE_FREE, **heap, RUST_BACKTRACE="0", RAYON_NUM_THREADS="1") == "done\n"


STARTING_THREADS = """
import os, resource, time, numpy as np, cluster_topk
keys = np.zeros((50_000, 64), "float32")
# A thread fails if little more than its stack is free.
for free in (stacks * 2**21 + more for stacks in (1, 2, 3, 4) for more in range(0, 2**17, 2**12)):
    if os.fork() == 0:
        now = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
        resource.setrlimit(resource.RLIMIT_AS, (now + free, resource.RLIM_INFINITY))
        try:
            cluster_topk.topk(keys, 100, 0)
        except MemoryError:
            time.sleep(0.01)
        os._exit(0)
    if status := os.wait()[1]:
        print(f"with {free} bytes free it ended with {status}")
"""


@pytest.mark.only("numpy")
def test_the_threads_start_with_little_memory_free(kind):
    # The child of a fork would reuse the stacks of NumPy's threads.
    assert not run(STARTING_THREADS, RUST_BACKTRACE="0", RAYON_NUM_THREADS="2", OPENBLAS_NUM_THREADS="1")


AFTER_A_LARGE_ARRAY = """
import os, resource, numpy as np, cluster_topk
keys = np.random.default_rng(0).standard_normal((2, 1_500_000), "float32")
# Once glibc has freed a large block, it serves blocks up to that size from the main thread's heap, and keeps them.
np.ones(31 << 20, "uint8")
for free in range(20 << 20, 60 << 20, 2 << 20):
    if os.fork() == 0:
        now = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
        resource.setrlimit(resource.RLIMIT_AS, (now + free, resource.RLIM_INFINITY))
        try:
            cluster_topk.topk(keys, 200_000)
        except MemoryError:
            pass
        os._exit(0)
    if status := os.wait()[1]:
        print(f"with {free} bytes free it ended with {status}")
"""


@pytest.mark.only("numpy")
def test_worker_threads_get_the_memory_that_was_checked(kind):
    assert not run(AFTER_A_LARGE_ARRAY, RUST_BACKTRACE="0", RAYON_NUM_THREADS="2", OPENBLAS_NUM_THREADS="1")
