"""Tests that a view whose rows have no common pitch is read in place, unless it is small."""

import io
import tracemalloc

import numpy as np
import pytest
from oracle import assert_same

from cluster_topk import Accumulator, filter_logits, plan, sample, select, sparsify, topk

# For each the shape of the whole array, how the view is made, and the words of its plan on a GPU. With 8
# bytes for a key they have just enough not to be copied.
COVER, RUNS = "with any rows between its own", "by 2 such calls"
VIEWS = {
    "cropped": ((3, 12, 4100), lambda xp, x: x[:, :-1], COVER),
    "permuted": ((3, 11, 4100), lambda xp, x: xp.moveaxis(x, 0, 1), COVER),
    "cropped in three dimensions": ((3, 4, 5, 4200), lambda xp, x: xp.moveaxis(x[:, 1:, 1:, 7:], 2, 0), COVER),
    "broadcast": ((3, 1, 4100), lambda xp, x: xp.broadcast_to(x, (3, 11, 4100)), COVER),
    "short rows": ((3, 180, 256), lambda xp, x: xp.moveaxis(x[:, 2:], 0, 1), COVER),
    "a small part": ((2, 240, 4100), lambda xp, x: x[:, 5:26], RUNS),
    "a small part, permuted": ((2, 240, 4100), lambda xp, x: xp.moveaxis(x[:, 5:26], 0, 1), RUNS),
}
# The CPU has further methods for these, and the emulated driver would take long.
ON_THE_CPU = {
    "long runs of short rows": ((2, 2100, 64), lambda xp, x: x[:, 1:], -1),
    "tiny rows": ((5000, 5, 8), lambda xp, x: x[:, 1:], -1),
    "tiny rows, permuted": ((4, 5000, 8), lambda xp, x: xp.moveaxis(x, 0, 1), -1),
    "enough to be prefetched": ((19, 1800, 32), lambda xp, x: xp.moveaxis(x[:, 1:], 0, 1), -1),
    "rows that threads share": ((2, 3, 270_000), lambda xp, x: x[:, 1:], -1),
    "keys with gaps": ((3, 12, 8200), lambda xp, x: x[:, 1:, ::2], -1),
    "along the cropped dimension": ((3, 100, 500), lambda xp, x: x[:, 1:], 1),
}


def whole(shape, dtype="float64"):
    return np.random.default_rng(0).integers(-30_000, 30_000, shape).astype(dtype)


def by_sorting(x, k, dim=-1):
    indices = np.argsort(-x, dim, kind="stable").take(range(k), dim)
    return np.take_along_axis(x, indices, dim), indices


def planned(*arguments, **options):
    return plan(*arguments, file=io.StringIO(), **options)


@pytest.mark.parametrize("name", VIEWS)
def test_it_is_read_in_place(kind, name):
    shape, view, words = VIEWS[name]
    host = whole(shape)
    x = view(kind.xp, kind.put(host))
    assert "copied" not in planned(x, 3)
    assert kind.device == "cpu" or words in planned(x, 3)
    assert_same(kind, topk(x, 3), by_sorting(view(np, host), 3))


@pytest.mark.only("numpy", "torch")
@pytest.mark.parametrize("name", ON_THE_CPU)
def test_the_cpu_reads_it_in_place(kind, name):
    shape, view, dim = ON_THE_CPU[name]
    host = whole(shape)
    x = view(kind.xp, kind.put(host))
    assert "copied" not in planned(x, 3, dim)
    values, indices = by_sorting(view(np, host), 3, dim)
    assert_same(kind, topk(x, 3, dim), (values, indices))
    assert_same(kind, [select(x, 3, dim, kth_values=True).kth_values], [values.take(2, dim)])


@pytest.mark.parametrize("name", ["cropped", "a small part"])
def test_rows_along_another_dimension(kind, name):
    shape, view, _ = VIEWS[name]
    host = whole(shape)
    x = kind.xp.moveaxis(view(kind.xp, kind.put(host)), 2, 1)
    assert "x is copied" not in planned(x, 3, 1)
    assert_same(kind, topk(x, 3, 1), by_sorting(np.moveaxis(view(np, host), 2, 1), 3, 1))


@pytest.mark.parametrize("name", ["cropped", "a small part"])
def test_select_writes_slices_and_results_for_each_row(kind, name):
    shape, view, _ = VIEWS[name]
    host = whole(shape)
    x, keys = view(kind.xp, kind.put(host)), view(np, host)
    values, indices = by_sorting(keys, 3)
    wide = kind.put(np.full((*keys.shape[:-1], 5), -7), np.int32)
    wanted = {"values": False, "indices": wide[..., 1:4], "kth_values": True, "tie_counts": True}
    assert "x is copied" not in planned(x, 3, **wanted)
    found = select(x, 3, **wanted)
    padded = np.pad(indices, [(0, 0), (0, 0), (1, 1)], constant_values=-7).astype(np.int32)
    ties = (keys == values[..., 2:]).sum(-1, dtype=np.int32)
    assert_same(kind, [wide, found.kth_values, found.tie_counts], [padded, values[..., 2], ties])


def test_options_for_each_row_follow_their_rows(kind):
    shape, view, _ = VIEWS["permuted"]
    host, offsets = whole(shape), np.arange(33).reshape(11, 3) * 10_000
    values, indices = by_sorting(view(np, host), 3)
    found = topk(view(kind.xp, kind.put(host)), 3, index_offsets=kind.put(offsets))
    assert_same(kind, found, (values, indices + offsets[..., None]))


@pytest.mark.only("emulated", "torch-cuda", "cupy")
@pytest.mark.parametrize("rows", [199, 60])
def test_it_keeps_the_fast_path(kind, rows):
    x = kind.put(np.zeros((2, 200, 50_000), np.float16))
    for view in (x[:, :rows], kind.xp.moveaxis(x[:, :rows], 0, 1)):
        # The second is the planner's choice. It is said only of a call that the fast path can serve.
        assert any(f"path      {words}" in planned(view, 50) for words in ("fast:", "another kernel is expected"))
        assert "x is read in place" in planned(view, 50)


LOGITS = {
    "cropped": ((3, 12, 8200), lambda xp, x: x[:, 1:]),
    "permuted": ((3, 11, 8200), lambda xp, x: xp.moveaxis(x, 0, 1)),
    "broadcast": ((3, 1, 8200), lambda xp, x: xp.broadcast_to(x, (3, 11, 8200))),
    "short rows": ((3, 1500, 64), lambda xp, x: x[:, 1:]),
    "logits with gaps": ((3, 12, 16_400), lambda xp, x: x[:, 1:, ::2]),
}


def jobs(kind, rows, length):
    rng = np.random.default_rng(0)
    seeds = kind.put(rng.integers(0, 99, rows))
    each = kind.put_all({"top_p": rng.random(rows, "float32"), "mask": rng.random((*rows, length)) < 0.9})
    return [
        lambda x: sample(x, seed=7, position=0)[:1],
        lambda x: sample(x, 50, seed=7, position=0, survivors=True, log_probabilities="vocabulary", **each),
        lambda x: sample(x, seed=seeds, position=0, **each)[:1],
        lambda x: [filter_logits(x, 40, keep_ties=True, **each)],
        lambda x: [sparsify(x, 5)],
        lambda x: Accumulator(5).add(x),
    ]


@pytest.mark.only("numpy", "torch")
@pytest.mark.parametrize("name", LOGITS)
def test_a_job_gives_the_results_of_a_copy(kind, name):
    shape, view = LOGITS[name]
    host = whole(shape, "float32") / 8000
    x, copy = view(kind.xp, kind.put(host)), view(np, host)
    for job in jobs(kind, copy.shape[:-1], copy.shape[-1]):
        assert_same(kind, job(x), [kind.get(each) for each in job(kind.put(copy))])


@pytest.mark.only("numpy")
@pytest.mark.parametrize("name", LOGITS)
def test_a_job_makes_no_copy(kind, name):
    def peak(call):
        tracemalloc.start()
        try:
            call()
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    shape, view = LOGITS[name]
    x = view(np, whole(shape, "float32"))
    out = np.empty(x.shape, "float32")
    assert peak(lambda: sample(x, seed=7, position=0)) < x.nbytes / 4
    assert peak(lambda: filter_logits(x, 5, out=out)) < x.nbytes / 4


@pytest.mark.only("emulated", "torch-cuda", "cupy")
@pytest.mark.parametrize("k", [None, 20])
def test_a_gpu_draws_from_a_large_view(kind, k):
    host = whole((2, 3, 420_000), "float32") / 8000
    x, draw = kind.put(host)[:, 1:], {"seed": 7, "position": 0}
    if kind.name == "emulated":
        kind.xp.state.allocations.clear()
    assert kind.get(sample(x, k, **draw).tokens).tolist() == sample(host[:, 1:].copy(), k, **draw).tokens.tolist()
    assert kind.name != "emulated" or sum(kind.xp.state.allocations) < host.nbytes / 4
