"""Tests the keyword options of a selection, alone and in combination."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from oracle import assert_same, expected, keys, words

from cluster_topk import topk


@given(data=st.data())
def test_options_combine(kind, data):
    def maybe(value):
        return value if data.draw(st.booleans()) else None

    rng = np.random.default_rng(data.draw(st.integers(0, 999)))
    rows = data.draw(st.sampled_from([(3,), (2, 3), ()]))
    length, dim = data.draw(st.sampled_from([40, 5])), data.draw(st.integers(0, len(rows)))
    k, largest = data.draw(st.integers(1, length)), data.draw(st.booleans())
    x = keys((*rows[:dim], length, *rows[dim:]), seed=rng)
    integers = data.draw(st.sampled_from(["int32", "int64", "uint8"]))
    lengths = maybe(np.array(rng.integers(0, length + 1, rows), integers))
    ks = maybe(np.array(rng.integers(0, k + 1, rows), integers))
    allowed = maybe(rng.random((*(maybe(rows) or ()), length)) < 0.6)
    pages = maybe(rng.integers(0, 200, (*rows, 10)).astype(integers))
    fill_value, fill_index, larger_index = maybe(0.1), maybe(-7), data.draw(st.booleans())

    values, indices = expected(
        *(x, k, dim, largest),
        lengths=lengths,
        ks=ks,
        allowed=None if allowed is None else np.broadcast_to(allowed, (*rows, length)),
        fill=(fill_value or (-np.inf if largest else np.inf), fill_index or -1),
        larger_index=larger_index,
    )
    if pages is not None:
        page = np.take_along_axis(np.moveaxis(pages, -1, dim).astype(np.int64), indices.clip(0) // 4, dim)
        indices = np.where(indices < 0, indices, page * 4 + indices % 4)
    mask = None
    if allowed is not None:
        # Words lie along the last dimension.
        mask = words(allowed) if dim == len(rows) else np.moveaxis(np.broadcast_to(allowed, (*rows, length)), -1, dim)
    tables = {"lengths": lengths, "ks": ks, "mask": mask, "page_table": pages}
    results = topk(
        *(kind.put(x), k, dim, largest),
        out=maybe((kind.put(np.ones_like(values)), kind.put(np.ones_like(indices)))),
        page_size=None if pages is None else 4,
        fill_value=fill_value,
        fill_index=fill_index,
        tie_break="prefer_larger_index" if larger_index else None,
        **{name: kind.put(table) for name, table in tables.items() if table is not None},
    )
    assert_same(kind, results, (values, indices))


def test_tables_with_gaps(kind):
    table = kind.put([[3, 5, 9], [2, 1, 9]], np.int32)
    results = topk(kind.put([[1, 2, 3, 4]] * 2), 1, lengths=table[:, 0], page_table=table[:, :2], page_size=2)
    assert kind.lists(results) == [[[3], [2]], [[10], [5]]]


@pytest.mark.parametrize(("name", "fill"), [("int64", -1), ("int32", -1), ("uint32", 2**32 - 1)])
def test_index_types(kind, name, fill):
    x, lengths = kind.put([4, 6, 5], np.int32), kind.put(2)
    wanted = np.array([6, 4, -(2**31)], np.int32), np.array([1, 0, fill], name)
    assert_same(kind, topk(x, 3, lengths=lengths, index_dtype=kind.dtype(name)), wanted)
    assert_same(kind, topk(x, 3, lengths=lengths, out=tuple(kind.put(array * 0) for array in wanted)), wanted)


@pytest.mark.parametrize(
    ("dtype", "given", "written"),
    [("uint64", None, 2**64 - 1), ("int8", -128, -128), ("float16", 1e9, np.inf), ("float64", 0.1, 0.1)],
)
def test_engine_and_framework_fill_alike(kind, dtype, given, written):
    results = topk(kind.put([5, 4, 3], dtype), 3, largest=False, lengths=kind.put(1), ks=kind.put(2), fill_value=given)
    assert kind.lists(results) == [[5, written, written], [0, -1, -1]]


@pytest.mark.parametrize(
    ("nans", "largest", "indices"),
    [
        (None, True, [3, 1, 2, 0]),
        (None, False, [0, 2, 1, 3]),
        ("smallest", True, [2, 0, 3, 1]),
        ("last", True, [2, 0, 3, 1]),
        ("last", False, [0, 2, 1, 3]),
        ("by_sign_and_payload", True, [1, 2, 0, 3]),
    ],
)
def test_nans(kind, nans, largest, indices):
    x = kind.put([1, np.nan, np.inf, -np.nan], np.float32)
    assert kind.get(topk(x, 4, largest=largest, nans=nans).indices).tolist() == indices


def test_contracts(kind):
    x = kind.put([8, 6, 8, 10, 8], np.int32)
    assert kind.lists(topk(x, 3, order="sorted_by_index")) == [[8, 8, 10], [0, 2, 3]]
    for determinism in ("not_guaranteed", "run_to_run"):
        assert kind.lists(topk(x, 3, determinism=determinism, order="sorted"))[0] == [10, 8, 8]
