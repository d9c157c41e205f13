"""Tests the arguments that are converted for the caller, such as boolean masks, lists and other dtypes."""

import numpy as np
import pytest
from oracle import assert_same, expected, keys

from cluster_topk import Accumulator, merge, pack_mask, route, sample, topk


@pytest.mark.parametrize("dim", [0, 1, 2])
@pytest.mark.parametrize("form", ["whole", "one row", "broadcast"])
def test_a_mask_of_booleans(kind, dim, form):
    x = keys((2, 3, 35))
    shape = {"whole": x.shape, "one row": x.shape[dim], "broadcast": (*x.shape[: dim + 1], 1, 1)[:3]}[form]
    mask = np.random.default_rng(0).random(shape) < 0.6
    allowed = np.broadcast_to(mask if form == "one row" else np.moveaxis(mask, dim, -1), np.moveaxis(x, dim, -1).shape)
    wanted = expected(x, 2, dim, allowed=allowed, fill=(-np.inf, -1))
    assert_same(kind, topk(kind.put(x), 2, dim, mask=kind.put(mask)), wanted)


def test_booleans_with_a_row_map_in_jobs_and_without_elements(kind):
    x, masks = kind.put([[1, 3, 2]] * 2, "float32"), kind.put([[True, False, False], [True, False, True]])
    assert kind.get(topk(x, 1, mask=masks, mask_rows=[1, -1]).indices).tolist() == [[2], [1]]
    assert kind.get(sample(x, 1, seed=0, position=0, mask=masks).tokens).tolist() == [0, 2]
    assert kind.get(Accumulator(1).add(x, mask=masks).indices).tolist() == [[0], [2]]
    assert [kind.get(pack_mask(empty)).shape for empty in (masks[:0], masks[:, :0])] == [(0, 1), (2, 0)]


def test_lists(kind):
    x = kind.put([[1, 3, 2, 4], [8, 7, 6, 5]], "float32")
    options = {"lengths": [3, np.int8(4)], "ks": (2, 1), "page_table": [[5, 6], [7, 8]], "page_size": 2}
    assert kind.get(topk(x, 2, **options).indices).tolist() == [[11, 12], [14, -1]]
    for mask in ([True, False, True, False], [[True, False, True, False]] * 2):
        assert kind.get(topk(x, 1, mask=mask).indices).tolist() == [[2], [0]]
    assert kind.get(sample(x, 4, seed=[1, 2], position=[0, 0], temperature=[0, 0.0]).tokens).tolist() == [3, 0]
    assert kind.get(Accumulator(1).add(x, ids=[10, 20, 30, 40]).indices).tolist() == [[40], [10]]


def test_axis_and_input(kind):
    x = keys((4, 5))
    assert_same(kind, topk(input=kind.put(x), k=2, axis=0), expected(x, 2, 0))


def test_other_dtypes_of_parameters(kind):
    logits, numbers, shares = np.log(np.arange(1, 41, dtype="float32")), np.arange(-3, 3), np.linspace(0.5, 1, 6)
    logits = np.tile(logits, (6, 1))
    exact = {"seed": numbers, "position": numbers, "temperature": shares.astype("f4"), "top_p": np.float32(1)}
    given = {
        "seed": numbers.astype("i1"),
        "position": numbers.astype("i4"),
        "temperature": shares,
        "top_p": np.uint8(1),
    }
    found = sample(kind.put(logits), 40, survivors=True, **{name: kind.put(value) for name, value in given.items()})
    assert_same(kind, found, sample(logits, 40, survivors=True, **exact))
    biases = [kind.put([0, 2, 0], "float16"), [0, 2, 0]]
    for bias in [*biases, biases[0].bfloat16()] if kind.is_torch else biases:
        experts = route(kind.put([[3, 1, 2]], "float32"), 2, activation="sigmoid", bias=bias).experts
        assert kind.get(experts).tolist() == [[1, 0]]


@pytest.mark.parametrize("index", ["int64", "int32"])
@pytest.mark.parametrize("cut", [10, 3])
def test_a_list_of_results_is_merged(kind, cut, index):
    x = keys((2, 20))
    parts = [x[:, :cut], x[:, cut:]]
    parts = [topk(kind.put(part), min(5, part.shape[1]), index_dtype=kind.dtype(index)) for part in parts]
    offsets = {"id_offsets": kind.put([0, cut], "int32")}
    for merged in (
        merge(parts, 5, largest=True, **offsets),
        merge(parts, k=5, largest=True, **offsets),
        merge(*zip(*parts, strict=True), 5, largest=True, **offsets),
    ):
        assert_same(kind, merged, expected(x, 5))


@pytest.mark.parametrize("form", ["list", "int32", "int64", "uint8", "float32"])
def test_a_mask_of_zeros_and_ones_is_not_read_as_words(kind, form):
    def mask(flags):
        return flags if form == "list" else kind.put(flags, form)

    x, flags = kind.put([[1, 2, 3], [6, 5, 4]], "float32"), [[1, 1, 1], [0, 1, 1]]
    for call in (
        lambda: topk(x[0], 2, mask=mask(flags[0])),
        lambda: topk(x, 2, mask=mask(flags)),
        lambda: topk(x, 2, mask=mask(flags[1])),
        lambda: topk(x, 2, mask=mask(flags[1:]), mask_rows=[0, 0]),
        lambda: sample(x, seed=0, position=0, mask=mask(flags)),
        lambda: Accumulator(2).add(x, mask=mask(flags)),
    ):
        with pytest.raises(TypeError, match="bool"):
            call()
    others = [{"starts": [0, 0], "lengths": [3, 3]}, {"dim": 0}]
    for row, rows in [(0, {"offsets": [0, 3]}), *((slice(None), each) for each in others)]:
        with pytest.raises(ValueError if form == "int32" else TypeError, match="bool"):
            topk(x[row], 2, mask=mask(flags[row]), **rows)


def test_words_that_only_resemble_such_a_mask(kind):
    x = kind.put([[1, 2, 3], [6, 5, 4]], "float32")
    for words, indices in [([3], [1, 0]), ([0], [-1, -1]), ([[1], [0]], [0, -1]), ([1], [0, 0])]:
        assert kind.get(topk(x, 1, mask=kind.put(words, "int32")).indices)[:, 0].tolist() == indices
    assert kind.get(topk(x[:, :1], 1, mask=kind.put([[1], [0]], "int32")).indices).tolist() == [[0], [-1]]
    # 64 masks of two words, for two rows of 64 keys.
    rows, words = kind.put(np.ones((2, 64), "float32")), kind.put(np.ones((64, 2), "int32"))
    assert kind.get(topk(rows, 2, mask=words, mask_rows=[5, 9]).indices).tolist() == [[0, 32], [0, 32]]
