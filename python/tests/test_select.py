"""Tests the outputs of `select`, and the options that define the rows and which of their keys are eligible."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from oracle import words

from cluster_topk import select, topk

ALL = dict.fromkeys(("raw_indices", "item_counts", "kth_values", "better_counts", "tie_counts"), True)


def by_sorting(row, k, largest, allowed, first, last, place):
    """All results for one row. `place` maps an index."""
    places = range(len(row))
    always = [*places[:first], *places[first:][max(len(places[first:]) - last, 0) :]]
    others = [at for at in places if at not in always and allowed(at)]
    best = sorted(others, key=row.__getitem__, reverse=largest)[: max(k - len(always), 0)]
    items, kth = always + best, row[best[-1]] if best else 99
    rest, keys = k - len(items), [row[at] for at in others if best]
    counts = sum(key > kth if largest else key < kth for key in keys), keys.count(kth)
    rows = [row[at] for at in items] + [99] * rest, [*map(place, items)] + [-1] * rest, items + [-1] * rest
    return *rows, len(items), kth, *counts


@settings(max_examples=60)
@given(data=st.data())
def test_options_and_results_combine(kind, data):
    def flag():
        return data.draw(st.booleans())

    rng = np.random.default_rng(data.draw(st.integers(0, 999)))
    x = rng.choice(np.array([-np.inf, 0, 1, 2, 3], data.draw(st.sampled_from(["float32", "float64"]))), (3, 40))
    k, largest, skips = data.draw(st.sampled_from([4, 12, 45])), flag(), flag()
    first, last = 2 * flag(), 2 * flag()
    starts, lengths = rng.integers(0, 10, 3), rng.integers(0, 31, 3)
    form = data.draw(st.sampled_from(["rows", "columns", "starts", "offsets", "windows"]))
    cuts = np.cumsum([5, *lengths])
    keys, rows, options = {
        "rows": (x, x, {}),
        "columns": (x.T, x, {"axis": 0}),
        "starts": (x, [x[i, starts[i] :][: lengths[i]] for i in range(3)], {"starts": starts, "lengths": lengths}),
        "offsets": (x.ravel(), np.split(x.ravel(), cuts)[1:-1], {"offsets": cuts, "max_length": 30}),
        "windows": (
            x[0],
            [x[0, starts[i] :][: lengths[i]] for i in range(3)],
            {"begins": starts.astype("int16"), "ends": starts + lengths},
        ),
    }[form]
    masks, mask_rows = rng.random((2, 40)) < 0.6, [-1] * 3
    if flag():
        longest = {"offsets": 30, "windows": lengths.max()}.get(form, 40)
        options["mask"], options["mask_rows"] = words(masks[:, :longest]), (mask_rows := rng.integers(-1, 2, 3))
        if form == "columns":
            # Words lie along the last dimension only.
            options["mask"] = (masks[mask_rows] | (options.pop("mask_rows") < 0)[:, None]).T
    offsets = data.draw(st.sampled_from([None, 5, np.array(6), np.array([0, 7, 3], "int32")]))
    pages, page_rows = rng.integers(0, 99, (2, 12)), rng.integers(0, 2, 3) if flag() else None
    if page_rows is not None:
        options |= {"page_table": pages, "page_rows": page_rows, "page_size": 4}

    def expected(i, row):
        def place(at):
            at += 0 if offsets is None else int(np.broadcast_to(offsets, 3)[i])
            return at if page_rows is None else pages[page_rows[i], at // 4] * 4 + at % 4

        def allowed(at):
            return (mask_rows[i] < 0 or masks[mask_rows[i], at]) and not (skips and row[at] == -np.inf)

        return by_sorting(row.tolist(), k, largest, allowed, first, last, place)

    options |= {"index_offsets": offsets, "skip_negative_infinity": skips, "always_first": first, "always_last": last}
    options = kind.put_all(options)
    results = map(kind.get, select(kind.put(keys), k, largest=largest, fill_value=99, **ALL, **options))
    found = [(result.T if form == "columns" else result).tolist() for result in results]
    assert found == [list(each) for each in zip(*(expected(i, row) for i, row in enumerate(rows)), strict=True)]


@pytest.mark.parametrize(
    ("name", "wanted"),
    [("values", [9, 9, 4]), ("indices", [1, 3, 2]), ("item_counts", 3), ("kth_values", 4), ("better_counts", 2)],
)
def test_each_result_alone_and_in_an_array_of_the_caller(kind, name, wanted):
    x, none = kind.put([3, 9, 4, 9, 4], "int32"), {"values": False, "indices": False}
    for to in (True, kind.put(np.zeros_like(wanted), "int32")):
        found = {key: one for key, one in select(x, 3, **none | {name: to})._asdict().items() if one is not None}
        assert {key: kind.get(one).tolist() for key, one in found.items()} == {name: wanted}
        assert to is True or found[name] is to


def test_topk_of_ragged_rows(kind):
    results = topk(kind.put([5, 1, 3, 7]), 2, offsets=[0, 3, 3, 4], fill_value=0)
    assert kind.lists(results) == [[[5, 3], [0, 0], [7, 0]], [[0, 2], [-1, -1], [0, -1]]]


def test_wrong_results(kind):
    x, out = kind.put([[1, 2, 3]]), kind.put([[7]])
    for options, error, message in [
        ({"values": False, "indices": False}, ValueError, "no result is wanted"),
        ({"indices": False, "raw_indices": out}, ValueError, "raw_indices needs indices"),
        ({"indices": False, "values": out, "index_offsets": 1}, ValueError, "index_offsets needs indices"),
        ({"indices": out, "raw_indices": out}, ValueError, "indices and raw_indices share memory"),
        ({"indices": out, "item_counts": kind.put([7])}, TypeError, "item_counts has the dtype .*int64"),
        ({"indices": out, "values": 1}, TypeError, "values is of <class 'int'>"),
    ]:
        with pytest.raises(error, match=message):
            select(x, 1, **options)
    if kind.device == "cpu":
        with pytest.raises(ValueError, match="row 0"):
            select(x[:, :2], 1, indices=out, starts=[1], lengths=[2])
    assert kind.get(out).tolist() == [[7]]
