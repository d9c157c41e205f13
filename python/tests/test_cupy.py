"""Tests calls with CuPy's streams and graphs, on a GPU."""

import cupy
import pytest
from oracle import assert_same, expected, keys

from cluster_topk import merge, pack_mask, topk

pytestmark = pytest.mark.only("cupy")


def test_the_current_stream_gets_the_work_and_nothing_waits(kind):
    source = 'extern "C" __global__ void spin(long long n) { for (long long t = clock64(); clock64() - t < n;); }'
    spin, later = cupy.RawKernel(source, "spin"), keys((4, 5000))
    with cupy.cuda.Stream(non_blocking=True) as stream:
        x, given = kind.put(keys((4, 5000), seed=1)), kind.put(later)
        # To load a kernel or to fill the allocator's cache may wait.
        spin((1,), (1,), (cupy.int64(1),))
        topk(x, 20)
        spin((1,), (1,), (cupy.int64(2_000_000_000),))
        x.data.copy_from_device_async(given.data, x.nbytes, stream)
        results = topk(x, 20)
        assert not stream.done
        assert_same(kind, results, expected(later, 20))


def test_graph(kind):
    with cupy.cuda.Stream(non_blocking=True) as stream:
        x, later = kind.put(keys((4, 500), "int32")), keys((4, 500), "int32", seed=1)
        allowed = kind.put([True] * 500)
        out = topk(x[:, ::-1], 20, mask=allowed)
        stream.begin_capture()
        topk(x[:, ::-1], 20, out=out, mask=allowed)
        graph = stream.end_capture()
        # They would get the memory of the copy and of the mask.
        others = [cupy.full(size, 77, "uint8") for size in (8000, 2048, 512, 512, 512)]
        x.set(later)
        graph.launch(stream)
        assert_same(kind, out, expected(later[:, ::-1], 20))
        assert all((other.get() == 77).all() for other in others)


def test_a_graph_frees_its_workspace(kind):
    with cupy.cuda.Stream(non_blocking=True) as stream:
        x, lengths = kind.put(keys((8, 131_072))), kind.put([131_072] * 8)
        out, used = topk(x, 8192, lengths=lengths), []
        for _ in range(200):
            stream.begin_capture()
            topk(x, 8192, lengths=lengths, out=out)
            used.append(cupy.get_default_memory_pool().used_bytes())
            stream.end_capture().launch(stream)
            stream.synchronize()
        # The driver tells of a graph's end on a thread of its own, so some may not have been freed yet.
        assert used[-1] < 10 * used[0]


def test_a_merge_of_many_parts_in_a_graph(kind):
    with cupy.cuda.Stream(non_blocking=True) as stream:
        x, offsets = keys((2, 90)), kind.put(range(0, 90, 10))
        parts = [topk(kind.put(x[:, at : at + 10]), 5) for at in range(0, 90, 10)]
        merge(parts, 5, id_offsets=offsets, largest=True)
        stream.begin_capture()
        merged = merge(parts, 5, id_offsets=offsets, largest=True)
        stream.end_capture().launch(stream)
        assert_same(kind, merged, expected(x, 5))


def test_more_than_two_to_the_31_booleans():
    assert (pack_mask(cupy.ones((3, 2**30), bool)) == -1).all()
