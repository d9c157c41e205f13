"""Tests selection by magnitude, `sparsify`, packed rows, and per-query ids."""

import sys

import numpy as np
import pytest
from oracle import assert_same, expected, keys, words
from process import run

from cluster_topk import Accumulator, pack_mask, select, sparsify, token_mask, topk, topk_packed

DTYPES = ["float32", "float16", "int8", "int64"]


def best(x, k, dim=-1, largest=True, by_magnitude=False, **options):
    """The indices, by the oracle. Python's integers have every magnitude."""
    compared = x
    if by_magnitude:
        compared = np.abs(x) if x.dtype.kind == "f" else np.abs(x.astype(object)).astype(np.uint64)
    return expected(compared, k, dim, largest, **options)[1]


def kept(x, k, dim=-1, *arguments, **options):
    rows = x.reshape(-1) if dim is None else np.moveaxis(x, dim, -1)
    flags = (best(rows, k, -1, *arguments, **options)[..., None] == np.arange(rows.shape[-1])).any(-2)
    return flags.reshape(x.shape) if dim is None else np.moveaxis(flags, -1, dim)


def sparse(x, flags):
    return np.where(flags, x, x.dtype.type(0))


@pytest.mark.parametrize("dtype", DTYPES)
@pytest.mark.parametrize(("dim", "largest"), [(-1, True), (-1, False), (0, True)])
def test_magnitudes_keep_their_signs(kind, dtype, dim, largest):
    x = keys((9, 40), dtype)
    indices = best(x, 7, dim, largest, True)
    found = topk(kind.put(x), 7, dim, largest, by_magnitude=True)
    assert_same(kind, found, (np.take_along_axis(x, indices, dim), indices))


def test_the_worst_magnitude_is_zero(kind):
    found = select(kind.put([1.0, -2.0]), 3, by_magnitude=True, kth_values=True)
    assert kind.lists([found.values, found.indices, found.kth_values]) == [[-2, 1, 0], [1, 0, -1], 1]


@pytest.mark.parametrize("dtype", DTYPES)
@pytest.mark.parametrize("dim", [-1, 1, None])
def test_sparsify(kind, dtype, dim):
    x, by_magnitude, larger_index = keys((2, 6, 11), dtype), dtype != "float16", dtype in ("float32", "int8")
    options = {"by_magnitude": by_magnitude, "tie_break": f"prefer_{'larger' if larger_index else 'smaller'}_index"}
    flags, given = kept(x, 4, dim, dtype != "int8", by_magnitude, larger_index=larger_index), kind.put(x)
    results = [sparsify(given, 4, dim, dtype != "int8", flags=flag, **options) for flag in (False, True)]
    assert_same(kind, [*results, given], [sparse(x, flags), flags, x])
    assert sparsify(given, 4, dim, dtype != "int8", out=given, **options) is given
    assert_same(kind, [given], [sparse(x, flags)])


@pytest.mark.parametrize(
    ("shape", "k", "dtype"),
    [
        ((3, 6, 5, 7), 2, "float32"),
        ((40, 2, 2), 1, "int64"),
        ((2, 16, 19), 16, "float16"),
        ((2, 5, 9), 0, "float32"),
        # On the CPU, these have several words of flags for each column, and several tasks or tiles for the threads.
        ((9, 255, 17), 100, "int8"),
        ((900, 13, 3), 4, "float32"),
        ((2, 9, 2100), 3, "float32"),
    ],
    ids=str,
)
def test_sparsify_channels(kind, shape, k, dtype):
    x = keys(shape, dtype)
    flags = kept(x, k, 1)
    out = kind.put(np.ones_like(x))
    results = sparsify(kind.put(x), k, 1, out=out), sparsify(kind.put(x), k, 1, flags=True)
    assert_same(kind, results, [sparse(x, flags), flags])


@pytest.mark.parametrize("columns", [3, 21])
def test_sparsify_channels_with_a_mask_and_a_k_for_each_column(kind, columns):
    x, random = keys((3, 37, columns)), np.random.default_rng(0)
    allowed, ks = random.random(x.shape) < 0.2, random.integers(9, size=(3, columns))
    flags = kept(x, 8, 1, ks=ks, allowed=np.moveaxis(allowed, 1, -1))
    assert_same(kind, [sparsify(kind.put(x), 8, 1, ks=kind.put(ks), mask=kind.put(allowed))], [sparse(x, flags)])


@pytest.mark.parametrize("dim", [-1, 0, None])
def test_sparsify_views(kind, dim):
    x = keys((5, 12))
    for part in (np.s_[:, 2:9], np.s_[:, ::2]):
        whole, flags, wanted = kind.put(x), kind.put(np.ones(x.shape, bool)), (x.copy(), np.ones(x.shape, bool))
        sparsify(whole[part], 3, dim, flags=True, out=flags[part])
        sparsify(whole[part], 3, dim, out=whole[part])
        wanted[1][part] = kept(x[part], 3, dim)
        wanted[0][part] = sparse(x[part], wanted[1][part])
        assert_same(kind, (whole, flags), wanted)


def test_sparsify_with_a_k_for_each_row_and_without_elements(kind):
    x, ks = keys((3, 9)), np.array([0, 4, 2])
    assert_same(kind, [sparsify(kind.put(x), 4, ks=kind.put(ks))], [sparse(x, kept(x, 4, ks=ks))])
    assert kind.lists([sparsify(kind.put(5), k) for k in (0, 1)]) == [0, 5]
    for shape, dim in [((0, 3), -1), ((3, 0), -1), ((0, 3), None), ((0, 3), 0)]:
        assert tuple(sparsify(kind.put(np.zeros(shape)), 0, dim).shape) == shape


@pytest.mark.parametrize("axis", [-1, 0, None])
def test_sparsify_under_a_mask(kind, axis):
    x, allowed = keys((5, 40)), np.random.default_rng(0).random((5, 40)) < 0.4
    lowest = np.where(allowed, np.nan_to_num(x, nan=1e30, posinf=1e20, neginf=-1e20), -np.inf)
    x = np.where(allowed, lowest, x)
    flags = kept(lowest, 3, axis) & allowed
    for mask in (kind.put(allowed), allowed.tolist()):
        given = kind.put(x)
        results = (
            sparsify(given, 3, axis=axis, mask=mask, flags=True),
            sparsify(given, 3, axis=axis, mask=mask, out=given),
        )
        assert_same(kind, results, [flags, sparse(x, flags)])


@pytest.mark.only("numpy")
@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
@pytest.mark.parametrize("shape", [(1 << 22,), (1 << 10, 1 << 12)], ids=str)
def test_sparsify_in_place_needs_little_memory(shape):
    program = f"""
import re, numpy as np
from cluster_topk import sparsify
def peak():
    return 1024 * int(re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1])
w = np.random.default_rng(0).random({shape}, "float32")
k = w.shape[-1] // 2
# It starts the threads and loads the code.
sparsify(w.reshape(-1)[:4096].copy(), 2048)
before = peak()
sparsify(w, k, out=w)
print((peak() - before) / w.nbytes, np.count_nonzero(w) / w.size)
"""
    growth, share = map(float, run(program, RAYON_NUM_THREADS="2").split())
    assert growth <= 0.25
    assert share == 0.5


def test_sparsify_names_the_shapes_of_a_mask(kind):
    for shape, required in [((2, 3), r"\[2, 3\] or \[6\], or broadcast to the first"), ((6,), r"\[6\]")]:
        with pytest.raises(ValueError, match=rf"mask has the shape \[2\]: as booleans it must be {required}$"):
            sparsify(kind.put(np.ones(shape)), 1, None, mask=[True, False])


def test_sparsify_refuses(kind):
    x = kind.put([[1.0, 2.0], [3.0, 4.0]])
    for error, text, arguments in [
        (ValueError, "k is 3", {"k": 3}),
        (ValueError, "k is 5", {"k": 5, "dim": None}),
        (TypeError, "k is of", {"k": 0.5}),
        (IndexError, "dim is 2", {"dim": 2}),
        (TypeError, "dim and axis", {"dim": 0, "axis": 0}),
        (ValueError, "mask has the shape", {"mask": [True] * 3}),
        (ValueError, "ks has the shape", {"ks": [1]}),
        (ValueError, "tie_break is", {"tie_break": "first"}),
        (TypeError, "by_magnitude is of", {"by_magnitude": "yes"}),
        (TypeError, "out has the dtype", {"flags": True}),
        (TypeError, "out is of", {"flags": True, "out": [[True] * 2] * 2}),
        (ValueError, "out has the shape", {"out": x[:1]}),
    ]:
        with pytest.raises(error, match=text):
            sparsify(x, **{"k": 1, "out": x, **arguments})
    assert kind.lists([x]) == [[[1, 2], [3, 4]]]


@pytest.mark.parametrize("dtype", DTYPES)
def test_packed_rows(kind, dtype):
    lengths = np.array([3, 0, 200, 1, *[4] * 20])
    offsets, ks, by_magnitude = np.cumsum([2, *lengths]), (lengths + 1) // 2, dtype != "float16"
    x, options = keys(offsets[-1] + 1, dtype), {"by_magnitude": by_magnitude}
    rows = [best(x[a:b], k, **options) for a, b, k in zip(offsets, offsets[1:], ks, strict=False)]
    local, of_rows = np.concatenate(rows), np.cumsum([0, *ks])
    places = local + np.repeat(offsets[:-1], ks)
    options |= kind.put_all({"offsets": offsets, "ks": ks})
    assert_same(kind, topk_packed(kind.put(x), **options), (x[places], local, of_rows))
    padded = np.append(x[places], x.dtype.type(0)), np.append(places, -1), of_rows
    assert_same(kind, topk_packed(kind.put(x), 100, global_indices=True, size=len(local) + 1, **options), padded)


def test_packed_rows_of_one_k(kind):
    x = kind.put([3, 9, 1, 9, 4, 9, 1, 9, 5, 9])[::2]
    found = topk_packed(x, 2, offsets=[0, 4, 5], largest=False, order="sorted_by_index")
    assert kind.lists(found) == [[1, 1, 5], [1, 3, 0], [0, 2, 3]]
    assert kind.lists(topk_packed(x, 2, offsets=[0])) == [[], [], [0]]


def test_packed_rows_under_a_mask(kind):
    x, offsets = kind.put([3, 1, 4, 1, 5, 9, 2]), [0, 3, 4, 7]
    wanted = [[1, 5, 2], [1, 0, 2], [0, 1, 1, 3]]
    for mask in (kind.put([0, 1, 0, 0, 1, 0, 1], bool), kind.put([[0b010], [0b110], [0b101]], "int32")):
        assert kind.lists(topk_packed(x, 2, offsets=offsets, mask=mask)) == wanted


@pytest.mark.parametrize(("dtype", "padding"), [("int32", -1), ("uint32", 2**32 - 1)])
def test_packed_rows_unsorted_and_with_narrow_indices(kind, dtype, padding):
    found = topk_packed(kind.put([3, 1, 4]), 2, offsets=[0, 3], size=3, sorted=False, index_dtype=kind.dtype(dtype))
    assert (found.indices.dtype, found.offsets.dtype) == (kind.dtype(dtype), kind.dtype("int64"))
    assert sorted(kind.get(found.indices).tolist()) == sorted([0, 2, padding])


def test_packed_rows_refuse(kind):
    x = kind.put([3, 1, 4])
    on_cpu = [
        (ValueError, "size is 1: it must be at least 2", {"size": 1}),
        (ValueError, "must not decrease", {"offsets": [0, 2, 1]}),
    ]
    for error, text, arguments in [
        (TypeError, "neither k nor ks", {"k": None}),
        (ValueError, "k is -1", {"k": -1}),
        (TypeError, "offsets is of", {"offsets": None}),
        (ValueError, "ks has the shape", {"ks": [1, 1]}),
        (ValueError, "one dimension", {"x": x.reshape((1, 3))}),
        (ValueError, "order is", {"order": "any"}),
        (TypeError, "sorted is of", {"sorted": 0}),
        (ValueError, "index_dtype is 'int16'", {"index_dtype": kind.dtype("int16")}),
        (TypeError, "index_dtype is of", {"index_dtype": 5}),
        (ValueError, "mask has the shape", {"mask": [True, False]}),
        *(on_cpu if kind.device == "cpu" else ()),
    ]:
        with pytest.raises(error, match=text):
            topk_packed(**{"x": x, "k": 2, "offsets": [0, 3], **arguments})


@pytest.mark.only("emulated")
def test_packed_rows_in_a_graph(kind):
    x, offsets = kind.put([3, 1, 4]), kind.put([0, 1, 3])
    topk_packed(x, 1, offsets=offsets)
    with kind.xp.graph() as launch:
        with pytest.raises(RuntimeError, match="need a size"):
            topk_packed(x, 1, offsets=offsets)
        found = topk_packed(x, 1, offsets=offsets, size=3)
    x.set([5, 9, 2])
    launch()
    assert kind.lists(found) == [[5, 9, 0], [0, 0, -1], [0, 1, 2]]


def test_ids_for_each_query(kind):
    x, ids, accumulator = keys((2, 3, 20)), np.arange(120).reshape(2, 3, 20) * 7, Accumulator(4)
    for part in (np.s_[..., :3], np.s_[..., 3:]):
        accumulator.add(kind.put(x[part]), ids=kind.put(ids)[part])
    values, indices = expected(x, 4)
    assert_same(kind, accumulator.best, (values, np.take_along_axis(ids, indices, -1)))
    with pytest.raises(ValueError, match=r"ids has the shape \[3, 20\]: it must be \[2, 3, 20\]"):
        accumulator.add(kind.put(x), ids=kind.put(ids[0]))


@pytest.mark.parametrize("length", [0, 1, 32, 95])
def test_masks_of_views_and_of_any_ids(kind, length):
    allowed = np.random.default_rng(0).random((3, 2 * length)) < 0.5
    assert_same(kind, [pack_mask(kind.put(allowed)[:, ::2])], [words(allowed[:, ::2])])
    tokens = np.array([[0, 0, 31, -1], [94, 95, 32, 127]], np.int8)
    listed = (tokens[..., None] == np.arange(length)).any(1)
    masks = [token_mask(kind.put(tokens), length, allowed=flag) for flag in (True, False)]
    assert_same(kind, masks, [words(listed), words(~listed)])


@pytest.mark.only("numpy")
def test_tokens_in_packed_records():
    records = np.array([(1, 3), (1, 33)], [("flag", "i1"), ("token", "i4")])
    assert token_mask(records["token"], 64, allowed=True).tolist() == [8, 2]
