"""Tests streams, graphs and multiple devices, on the emulated driver with `EMULATED_DEVICES=2`."""

import ctypes

import emulated
import numpy as np
import pytest
from oracle import assert_same, expected, keys, words
from process import python, run
from tables import rewrite

from cluster_topk import (
    Accumulator,
    _frameworks,
    _native,
    filter_logits,
    log_softmax_topk,
    merge,
    pack_mask,
    route,
    sample,
    set_dependent_launches,
    sparsify,
    token_mask,
    topk,
)

pytestmark = pytest.mark.only("emulated")
NOT_READY = 600


@pytest.fixture(params=[emulated.Exchanging, _frameworks.CuPy], autouse=True)
def protocol(request):
    emulated.use(request.param)
    yield
    emulated.use(_frameworks.CuPy)


# The fixture does not reach another process, so a second run would be the same.
in_another_process = pytest.mark.parametrize("protocol", [_frameworks.CuPy], indirect=True)


def test_the_current_stream_gets_the_work_and_nothing_waits(kind):
    x = keys((2, 100))
    for _ in range(2):
        with emulated.stream() as stream:
            results = topk(kind.put(x), 5)
            assert emulated.driver.cuStreamQuery(ctypes.c_void_p(stream)) == NOT_READY
            assert_same(kind, results, expected(x, 5))


def test_results_and_workspace_are_the_frameworks(kind):
    x, wide = kind.put(keys((2, 100))), kind.put(keys((2, 100), "float64"))
    emulated.state.allocations.clear()
    out = topk(x, 5, nans="by_sign_and_payload")
    assert emulated.state.allocations == [2 * 5 * 4, 2 * 5 * 8]
    topk(x, 5, out=out, nans="by_sign_and_payload")
    topk(x, 5, out=out, order="sorted_by_index")
    assert len(emulated.state.allocations) == 2
    # No kernel for keys of 64 bits serves options itself.
    topk(wide, 5, order="sorted_by_index")
    assert len(emulated.state.allocations) == 2 + 3


@in_another_process
def test_long_rows_are_divided_without_a_fill_in_streams_and_graphs(tmp_path):
    code = """
import emulated, numpy as np, pathlib, sys
from cluster_topk import _frameworks, select
emulated.use(_frameworks.CuPy)
work, rng = pathlib.Path(sys.argv[1], "work.csv"), np.random.default_rng(0)
x = rng.permutation(1 << 18).astype("float32")[None]
there, lengths, out = emulated.asarray(x), emulated.asarray(np.int32([100_000])), emulated.empty((1, 8), "int32")
def thrice():
    for _ in range(3):
        select(there, 8, lengths=lengths, values=False, indices=out)
def steps():
    assert sorted(out.get()[0]) == sorted(np.argsort(x[0, :100_000])[-8:])
    print(*sorted(line.split(",")[0].split("_")[0] for line in work.read_text().splitlines()))
    work.write_text("")
thrice(), emulated.call("cuCtxSynchronize"), work.write_text(""), thrice(), steps()
alive = []
for _ in range(6):
    with emulated.graph() as replay:
        thrice()
    alive.append(replay)
    replay(), emulated.call("cuCtxSynchronize"), steps()
"""
    machine, table = {"EMULATED_GPU": "A100", "EMULATED_MULTIPROCESSORS": "16"}, tmp_path / "table.json"
    # A short row gives the entry, which then names the divided launch for the long one.
    tune = f"""
import emulated as e, cluster_topk as c
x, lengths = e.full((1, 100), 0, "float32"), e.full((1,), 100, "int32")
with c.tuning({str(table)!r}, seconds=0):
    c.select(x, 8, lengths=lengths, values=False, indices=e.empty((1, 8), "int32"))
"""
    run(tune, **machine, EMULATED_TIMES="*=10")
    rewrite(table, length=[2**17 + 1, 2**18], variant="serving-t512-divided")
    done = python("-c", code, str(tmp_path), **machine, EMULATED_PROFILE=str(tmp_path), CLUSTER_TOPK_TUNING=str(table))
    # Graphs get the counters that the last eager call has left, and then fill.
    steps = [line.split() for line in done.stdout.splitlines()]
    assert steps == 6 * [3 * ["serving"]] + [3 * ["memset"] + 3 * ["serving"]], done.stderr


# A process has no counters before its first call with `lengths`.
WITH_LENGTHS = """
import emulated, numpy as np, threading
from cluster_topk import topk
x, lengths = emulated.asarray(np.float32([[1, 3, 2, 9]])), emulated.asarray(np.int32([3]))
out = topk(x, 1)
def call():
    topk(x, 1, lengths=lengths, out=out)
"""


@in_another_process
def test_new_counters_leave_the_capture_of_another_thread_alone():
    program = """
call()
with emulated.graph():
    call()
captured = emulated.made("cuStreamCreate", 1)
emulated.state.stream = emulated.made("cuStreamCreate", 1)
emulated.call("cuCtxSynchronize")
emulated.call("cuStreamBeginCapture_v2", captured, 0)
thread = threading.Thread(target=lambda: (emulated.DEVICES[0].__enter__(), call(), print("called")))
thread.start(), thread.join()
emulated.call("cuStreamEndCapture", captured, emulated.byref(emulated.c_uint64()))
print(out.indices.get().item())
"""
    assert run(WITH_LENGTHS + program).split() == ["called", "1"]


@in_another_process
def test_a_call_goes_without_counters_if_memory_lacks():
    program = """
free = emulated.c_uint64()
emulated.call("cuCtxSynchronize")
emulated.call("cuMemGetInfo_v2", emulated.byref(free), emulated.byref(emulated.c_uint64()))
emulated.made("cuMemAlloc_v2", free.value - 1024)
call()
print(out.indices.get().item())
"""
    assert run(WITH_LENGTHS + program).split() == ["1"]


def test_a_graph_selects_from_what_the_arrays_hold_then(kind):
    x, lengths = kind.put(keys((2, 100))), kind.put([100, 100])
    topk(x, 5, lengths=lengths)
    with emulated.graph() as replay:
        results = topk(x, 5, lengths=lengths)
    for seed in (1, 2):
        x.set(keys((2, 100), seed=seed))
        lengths.set([seed, 50])
        replay()
        assert_same(kind, results, expected(x.get(), 5, lengths=lengths.get(), fill=(-np.inf, -1)))


CAPTURED = {
    "workspace": lambda x, allowed: topk(x, 5, order="sorted_by_index", index_offsets=7).indices,
    "copies": lambda x, allowed: topk(x[:, ::-1], 5, ks=KS, out=OUT).indices,
    "booleans": lambda x, allowed: topk(x, 5, mask=allowed).indices,
    "sample": lambda x, allowed: sample(FLOATS, 5, seed=1, position=1, temperature=x[:, 0], mask=allowed).tokens,
    "filter": lambda x, allowed: filter_logits(FLOATS, temperature=x[:, 0], top_p=x[:, 1], ks=KS),
    "masked filter": lambda x, allowed: filter_logits(FLOATS, 1, mask=allowed, min_tokens_to_keep=3),
    "log_softmax": lambda x, allowed: log_softmax_topk(FLOATS, 5, temperature=x[:, 0], mask=allowed)[0],
    "starts": lambda x, allowed: topk(x, 2, starts=KS, lengths=KS, mask=allowed).indices,
    "merge": lambda x, allowed: merge([topk(x, 3), topk(x, 4)], 5, largest=True, id_offsets=0).indices,
    "merge of many": lambda x, allowed: (
        merge([topk(x[:, at:], 2) for at in range(9)], 5, largest=True, id_offsets=0).indices
    ),
    "merge in pieces": lambda x, allowed: (
        merge([topk(x, k) for k in (40, 1, 1)], 5, id_offsets=OFFSETS, largest=True).indices
    ),
    "accumulator with ids": lambda x, allowed: Accumulator(5).add(x, ids=IDS, mask=allowed).indices,
    "masked sparsify": lambda x, allowed: sparsify(x, 5, None, mask=allowed),
    "accumulator": lambda x, allowed: Accumulator(5).add(x).indices,
    "token_mask": lambda x, allowed: token_mask(topk(x, 5).indices, 100, allowed=True),
}
FLOATS, KS = emulated.asarray(keys((2, 100))), emulated.asarray(np.array([2, 5]))
OFFSETS, IDS = emulated.asarray(np.array([0, 100, 200])), emulated.asarray(np.arange(100) - 1)
OUT = emulated.empty((2, 5), "float64"), emulated.empty((2, 5), "int64")


@pytest.mark.parametrize("name", CAPTURED)
def test_the_memory_of_a_graph_is_given_to_no_other_array(kind, name):
    x, allowed = kind.put(np.random.default_rng(0).random((2, 100))), kind.put(keys((2, 100)) > 0)
    call = CAPTURED[name]
    wanted = call(x, allowed).get()
    emulated.state.allocations.clear()
    with emulated.graph() as replay:
        result = call(x, allowed)
    others = [emulated.full((size,), 77, "uint8") for size in list(emulated.state.allocations)]
    replay()
    assert result.get().tolist() == wanted.tolist()
    assert len(others) > 2
    assert all((other.get() == 77).all() for other in others)


@pytest.mark.parametrize("shape", [(5, 70), (2, 64), (3, 1000)])
def test_more_booleans_than_cupy_packs_at_once(kind, shape, monkeypatch):
    # As in a capture that comes before the kernel is loaded.
    monkeypatch.setattr(_native, "pack_mask_on_gpu", lambda *_: None)
    monkeypatch.setattr(emulated.state, "wrap", 2**31 >> 24)
    monkeypatch.setattr(
        _frameworks.CuPy, "max_packbits_size", getattr(_frameworks.CuPy, "max_packbits_size", 2**31) >> 24, False
    )
    allowed = keys(shape) > 0
    wanted = np.packbits(np.pad(allowed, [(0, 0), (0, -shape[1] % 32)]), axis=-1, bitorder="little").view("int32")
    assert pack_mask(kind.put(allowed)).get().tolist() == wanted.tolist()


@pytest.mark.parametrize(
    ("view", "copies"),
    [
        (lambda x: x, 0),
        (lambda x: x[1, 2, 3:], 0),
        (lambda x: x[:, 1:, 5:64], 0),
        (lambda x: x[..., ::2], 0),
        (lambda x: emulated.moveaxis(x, 0, -1), 0),
        (lambda x: emulated.moveaxis(x, 1, -1), 0),
        (lambda x: emulated.broadcast_to(x[:, :1], (3, 2, 70)), 0),
        (lambda x: x[..., :0], 0),
        (lambda x: x[..., ::-1], 1),
    ],
)
def test_booleans_are_packed_where_they_lie(kind, view, copies):
    allowed = view(kind.put(keys((3, 40, 70)) > 0))
    wanted = words(allowed.get())
    emulated.state.allocations.clear()
    assert pack_mask(allowed).get().tolist() == wanted.tolist()
    assert len(emulated.state.allocations) == 1 + copies


@in_another_process
def test_booleans_are_packed_in_a_capture_without_a_warm_up(kind):
    program = """
import emulated, numpy
from cluster_topk import pack_mask
allowed = emulated.asarray(numpy.array([True, False, True]))
for _ in ("cold", "warm"):
    with emulated.graph() as replay:
        packed = pack_mask(allowed)
    replay()
    print(packed.get().tolist(), pack_mask(allowed).get().tolist())
"""
    assert run(program) == "[5] [5]\n" * 2


@in_another_process
@pytest.mark.parametrize(
    ("variables", "setup"),
    [
        pytest.param({"EMULATED_CAPABILITY": "75"}, "", id="old GPU"),
        pytest.param({}, "emulated.made('cuCtxCreate_v4', 0, 0, 0)", id="other context"),
        pytest.param({}, "emulated.state.stream = 2", id="per-thread stream"),
        pytest.param({}, "emulated.cuda.runtime.is_hip, _native.pack_mask_on_gpu = True, None", id="ROCm"),
    ],
)
def test_masks_are_made_where_no_engine_runs(kind, variables, setup):
    program = f"""
import emulated, numpy
from cluster_topk import _native, pack_mask, token_mask
allowed, tokens = emulated.asarray(numpy.array([True, False, True])), emulated.asarray(numpy.array([1, 3]))
{setup}
print(pack_mask(allowed).get().tolist(), token_mask(tokens, 5, allowed=True).get().tolist())
"""
    assert run(program, **variables) == "[5] [10]\n"


def test_a_capture_does_not_wait_for_the_lengths_beside_words(kind):
    x, given = (
        kind.put([1, 3, 2] * 2, "float32"),
        {"mask": kind.put([[5], [5]], "int32"), "offsets": kind.put([0, 3, 6])},
    )
    topk(x, 1, **given)
    with emulated.graph() as replay:
        indices = topk(x, 1, **given).indices
    replay()
    assert indices.get().tolist() == [[2], [2]]


def test_an_old_cupy_is_named(kind, monkeypatch):
    x = kind.put([1, 2])
    monkeypatch.setattr(emulated, "__name__", "cupy")
    monkeypatch.setattr(emulated, "__version__", "12.3.0")
    monkeypatch.setattr(emulated.cuda, "get_current_stream", lambda: None)
    with pytest.raises(RuntimeError, match=r"needs cupy 13\.0 or newer: this is 12\.3\.0"):
        topk(x, 1)


def test_dependent_launches_need_no_further_kernel(kind):
    x = keys((2, 100), "int16")
    on_device = kind.put(x)
    topk(on_device, 5)
    assert set_dependent_launches(True) is False
    try:
        with emulated.graph() as replay:
            results = topk(on_device, 5)
    finally:
        assert set_dependent_launches(False) is True
    replay()
    assert_same(kind, results, expected(x, 5))
    with pytest.raises(TypeError, match="enabled is of <class 'int'>"):
        set_dependent_launches(1)


def test_a_graph_cannot_read_a_list(kind):
    x = kind.put(keys((2, 100)))
    with emulated.graph(), pytest.raises(RuntimeError, match="lengths is a list, which a CUDA graph cannot read"):
        topk(x, 5, lengths=[1, 2])


def test_conversions_and_masks_are_made_on_the_device_of_their_arrays(kind):
    with emulated.DEVICES[1]:
        x, allowed, tokens = kind.put([[1, 3, 2]], "float32"), kind.put([True, False, True]), kind.put([1])
        bias = kind.put([9, 0, 0], "float64")
    results = pack_mask(allowed), token_mask(tokens, 3, allowed=False), topk(x, 1, mask=allowed, lengths=[3]).indices
    results += (
        route(x, 1, activation="sigmoid", bias=bias).experts,
        merge([topk(x, 1), topk(x, 2)], 1, largest=True, id_offsets=0).indices,
    )
    assert kind.lists(results) == [[5], [5], [[2]], [[0]], [[1]]]
    assert {result.device.id for result in results} == {1}


def test_streams_of_another_context_are_refused(kind):
    x, out = kind.put([1, 2], "float32"), (kind.put([7], "float32"), kind.put([7]))
    topk(x, 1)
    with emulated.stream() as of_primary:
        pass
    other = emulated.made("cuCtxCreate_v4", 0, 0, 0)
    try:
        for handle in (0, 1, emulated.made("cuStreamCreate", 1)):
            emulated.state.stream = handle
            with pytest.raises(RuntimeError, match="another context than the primary one"):
                topk(x, 1, out=out)
            with pytest.raises(RuntimeError, match="another context than the primary one"):
                route(x, 1, activation="softmax")
        emulated.state.stream = 0
        assert kind.lists(out) == [[7], [7]]
        with emulated.stream(of_primary):
            assert kind.lists(topk(x, 1, out=out)) == [[2], [1]]
        assert emulated.made("cuCtxGetCurrent") == other
    finally:
        emulated.state.stream = 0
        emulated.call("cuCtxSetCurrent", emulated.DEVICES[0].context)


def test_a_capture_needs_a_warm_up(kind):
    with emulated.DEVICES[1]:  # which has run no kernel for these keys
        x = kind.put(keys(9, "int8"))
        with emulated.graph(), pytest.raises(RuntimeError, match="make the same call once before the capture"):
            topk(x, 2)


def test_the_current_device_stays(kind):
    x = keys((2, 100))
    with emulated.DEVICES[1]:
        there = kind.put(x)
    for _ in range(2):
        results = topk(there, 5)
        assert emulated.made("cuCtxGetCurrent") == emulated.DEVICES[0].context
        assert results.values.device.id == 1
        assert_same(kind, results, expected(x, 5))
    with pytest.raises(ValueError, match="lengths is on GPU 0: it must be on GPU 1"):
        topk(there, 5, lengths=kind.put([1, 1]))


def test_the_per_thread_stream_is_refused(kind):
    x = kind.put([1, 2])
    with emulated.stream(2), pytest.raises(RuntimeError, match="per-thread default stream"):
        topk(x, 1)


def test_memory_that_no_engine_reaches(kind):
    x = kind.put([1, 2])
    x.tensor.device[0] = 10  # ROCm
    with pytest.raises(ValueError, match="x is neither on the CPU nor on a CUDA device"):
        topk(x, 1)
    x.tensor.device[0], x.tensor.data = 2, None
    with pytest.raises(BufferError, match="x has elements, but no memory"):
        topk(x, 1)


@in_another_process
def test_an_old_driver_is_named():
    program = "import cluster_topk, emulated; cluster_topk.topk(emulated.empty((2,), 'int32'), 1)"
    done = python("-c", program, EMULATED_DRIVER_VERSION="11040")
    assert "RuntimeError: the driver supports CUDA 11.4" in done.stderr
