"""Tests that a CUDA graph keeps the memory allocated during its capture for as long as it can be launched."""

import emulated
import numpy as np
import pytest
from oracle import assert_same, expected, keys
from process import run

from cluster_topk import topk

pytestmark = pytest.mark.only("emulated")
ROUNDS = """
import emulated
from cluster_topk import topk
x, lengths = emulated.empty((2, 20_000), "float32"), emulated.empty((2,), "int32")

def free_memory():
    free = emulated.c_uint64()
    emulated.call("cuCtxSynchronize")
    emulated.call("cuMemGetInfo_v2", emulated.byref(free), emulated.byref(emulated.c_uint64()))
    return free.value

with emulated.stream() as stream:
    out = topk(x, 8192, lengths=lengths)
    for round in range(1, 1001):
        topk(x, 8192, lengths=lengths, out=out)
        with emulated.graph(stream) as launch:
            topk(x, 8192, lengths=lengths, out=out)
        launch()
        del launch
        if round in (10, 1000):
            print(free_memory())
        emulated.call("cuCtxSynchronize")
"""


def test_memory_is_after_1000_graphs_as_after_10():
    after_10, after_1000 = run(ROUNDS, EMULATED_RUNS_KERNELS="0").split()
    assert after_1000 == after_10


def captured(x, **options):
    """A graph with a copy of `x` among its own memory, and its results."""
    out = topk(x[:, ::-1], 5, **options)
    with emulated.graph() as launch:
        topk(x[:, ::-1], 5, out=out, **options)
    return launch, out


def test_a_graph_replays_rightly_while_others_come_and_go(kind):
    x, lengths = kind.put(keys((3, 100))), kind.put([100, 60, 100])
    launch, out = captured(x, lengths=lengths)
    for seed in range(1, 9):
        captured(x, lengths=lengths)
        # They would get the memory of the copy.
        others = [kind.put(np.full(1200, 77, "uint8")) for _ in range(3)]
        x.set(keys((3, 100), seed=seed))
        launch()
        assert_same(kind, out, expected(keys((3, 100), seed=seed)[:, ::-1], 5, lengths=np.array([100, 60, 100])))
        assert all((other.get() == 77).all() for other in others)


def test_the_memory_is_freed_behind_the_last_launch_without_a_further_call(kind):
    def values_in_pool():
        return sum(block.mirror.size == 4 * 3 * 41 for block in emulated.state.pool)

    x = kind.put(keys((3, 123)))
    topk(x, 41)
    with emulated.graph() as launch:
        topk(x, 41)
    launch()
    del launch
    assert not any(values_in_pool() for _ in range(10_000))
    emulated.call("cuCtxSynchronize")
    # Python runs a pending call when it next looks for one.
    assert any(values_in_pool() for _ in range(10_000))


@pytest.mark.parametrize("words", [400, 40, 13])
def test_a_capture_refuses_one_row_of_words_for_ragged_rows(kind, words):
    x, offsets, mask = kind.put(keys((400,))), kind.put(np.array([0, 9, 400])), kind.put(np.ones(words, "int32"))
    with emulated.graph(), pytest.raises(ValueError, match="mask holds words"):
        topk(x, 1, offsets=offsets, mask=mask)


def test_a_graph_may_be_destroyed_within_a_call():
    """The collector may do so. The driver then calls back on a thread that has let go of the GIL."""
    program = """
import ctypes, emulated, numpy as np
from cluster_topk import _native, topk

class Owner:
    def __del__(self):
        print("released", ctypes.pythonapi.PyGILState_Check())

class Destroying:
    def __index__(self):
        graphs.clear()
        return 1

with emulated.stream() as stream, emulated.graph(stream) as launch:
    _native.keep_with_graph(stream, Owner())
graphs = [launch]
del launch
print("captured")
print(topk(np.float32([1, 3, 2]), Destroying()).indices)
"""
    assert run(program, EMULATED_CALLS_BACK_IN_PLACE="1").splitlines() == ["captured", "released 1", "[1]"]
