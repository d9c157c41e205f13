"""Tests the features that `topk` shares with `torch.topk`, for every kind of array."""

import io

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from oracle import assert_same, expected, keys

from cluster_topk import plan, topk

DTYPES = [
    f"{kind}{bits}" for kind in ("uint", "int", "float") for bits in (8, 16, 32, 64) if (kind, bits) != ("float", 8)
]


def planned(*arguments, **options):
    text = io.StringIO()
    assert plan(*arguments, file=text, **options) + "\n" == text.getvalue()
    return text.getvalue()


def draw_view(draw, kind, shape, dtype, may_repeat):
    """An array of this shape in some layout, and the same in NumPy."""
    dims = range(len(shape))
    order = draw(st.permutations(dims))
    steps = [draw(st.sampled_from([1, 1, 1, 2, *[-1] * (not kind.is_torch), *[0] * may_repeat])) for _ in dims]
    starts = [draw(st.sampled_from([0, 0, 1])) if step > 0 else 0 for step in steps]
    whole = [starts[dim] + shape[dim] * abs(steps[dim]) if steps[dim] else 1 for dim in dims]
    slices = tuple(slice(start or None, None, step or 1) for start, step in zip(starts, steps, strict=True))
    base = keys([whole[dim] for dim in order], dtype, draw(st.integers(0, 99)))

    def view(xp, array):
        array = xp.moveaxis(array, tuple(dims), tuple(order))[slices]
        return xp.broadcast_to(array, shape) if 0 in steps else array

    return view(kind.xp, kind.put(base)), view(np, base)


@pytest.mark.parametrize("largest", [True, False])
@pytest.mark.parametrize("dtype", DTYPES)
def test_all_key_types(kind, dtype, largest):
    x = keys((3, 70), dtype)
    assert_same(kind, topk(kind.put(x), 20, largest=largest), expected(x, 20, largest=largest))


@given(data=st.data())
def test_any_axis_of_any_view(kind, data):
    shape = tuple(data.draw(st.lists(st.sampled_from([3, 2, 1, 5, 4, 7, 0]), min_size=1, max_size=4)))
    x, same = draw_view(data.draw, kind, shape, "float32", may_repeat=True)
    dim = data.draw(st.integers(-len(shape), len(shape) - 1))
    k, largest = shape[dim] - data.draw(st.integers(0, shape[dim])), data.draw(st.booleans())
    assert_same(kind, topk(x, k, dim, largest), expected(same, k, dim, largest))


@given(data=st.data())
def test_out_in_any_layout(kind, data):
    shape = data.draw(st.lists(st.integers(1, 4), min_size=1, max_size=3))
    x, same = draw_view(data.draw, kind, tuple(shape), "int32", may_repeat=True)
    dim = data.draw(st.integers(0, len(shape) - 1))
    k = shape[dim] = data.draw(st.integers(1, shape[dim]))
    out = tuple(draw_view(data.draw, kind, shape, dtype, may_repeat=False)[0] for dtype in ("int32", "int64"))
    results = topk(x, k, dim, out=out)
    assert results.values is out[0]
    assert results.indices is out[1]
    assert_same(kind, out, expected(same, k, dim))


def test_out_may_be_part_of_x(kind):
    x = keys((4, 40))
    given = kind.put(x)
    assert_same(kind, topk(given, 40, out=(given, kind.put(np.zeros((4, 40), np.int64)))), expected(x, 40))


def test_out_with_gaps_leaves_them(kind):
    table = kind.put([[7] * 4] * 2, np.int64)
    topk(kind.put([[1, 3, 2], [6, 5, 4]]), 1, out=(table[:, :1], table[:, 2:3]))
    assert kind.get(table).tolist() == [[3, 7, 1, 7], [6, 7, 0, 7]]


@pytest.mark.parametrize(("k", "dim"), [(1, 0), (1, -1), (0, 0)])
def test_no_dimensions(kind, k, dim):
    assert kind.lists(topk(kind.put(2.5), k, dim)) == [2.5, 0]


@pytest.mark.parametrize(("rows", "length", "k"), [(2, 40_000, 50), (1, 20_000, 3000)])
def test_long_rows(kind, rows, length, k):
    x = np.random.default_rng(1).normal(size=(rows, length)).astype(np.float16)
    assert_same(kind, topk(kind.put(x), k), expected(x, k))


def test_unsorted_gives_the_same_items(kind):
    x = keys((5, 90), "int32")
    values, indices = map(kind.get, topk(kind.put(x), 30, sorted=False))
    np.testing.assert_array_equal(np.sort(indices), np.sort(expected(x, 30)[1]))
    np.testing.assert_array_equal(values, np.take_along_axis(x, indices, -1))
    assert "prefer_smaller_index, unsorted" in planned(kind.put(x), 30, sorted=False)


def test_x_is_copied_only_for_its_layout(kind):
    x = kind.put(keys((4, 6, 8)))
    across = kind.xp.moveaxis(x, 0, 2)
    for view, dim in [
        (x, 0),
        (x, 1),
        (x, 2),
        (x[:, -1], 1),
        (x[..., :5], 2),
        (x[..., ::2], 1),
        (across, 2),
        (across[0], 0),
    ]:
        # A GPU copies keys that lie along another dimension to its workspace, and Python still makes no copy.
        is_last = dim == len(view.shape) - 1
        assert ("copied" if is_last else "x is copied") not in planned(view, 2, dim)
    assert "x is copied" in planned(x[:, :5], 2)


def test_plan_prints_and_writes_nothing(kind, capsys):
    out = kind.put([[9, 9]], np.int32), kind.put([[9, 9]], np.int64)
    plan(kind.put([[1, 2, 3]], np.int32), 2, largest=False, out=out)
    text = capsys.readouterr().out
    assert "2 smallest of 1 row of up to 3 keys, int32" in text
    assert f"engine    {'CPU' if kind.device == 'cpu' else 'GPU'}" in text
    assert kind.lists(out) == [[[9, 9]], [[9, 9]]]


def test_the_plan_of_select(kind):
    x, out = kind.put(np.ones((2, 40), "float32")), kind.put([[7] * 50] * 2, "int32")
    indexer = {"sorted": False, "values": False, "index_dtype": kind.dtype("int32"), "lengths": [9, 40]}
    assert "unsorted" in planned(x, 50, indices=out, raw_indices=True, **indexer)
    assert kind.get(out).tolist() == [[7] * 50] * 2
    assert planned(x, 5, values=True) == planned(x, 5)
    with pytest.raises(ValueError, match="no result is wanted"):
        plan(x, 5, values=False, indices=False)
    with pytest.raises(TypeError, match="out is an argument of topk"):
        plan(x, 5, values=False, out=topk(x, 5))
