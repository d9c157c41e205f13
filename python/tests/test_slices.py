"""Tests calls on parts of rows, as servers make them, and calls that write into slices of larger buffers."""

import sys
from contextlib import contextmanager

import numpy as np
import pytest
from oracle import assert_same, expected, keys

from cluster_topk import route, select, topk

X = keys((6, 40))
STARTS = np.int32([0, 3, 9, 1, 30, 2])


@contextmanager
def allocating(kind, count):
    """Only the emulated arrays tell how many are made."""
    made = sys.modules["emulated"].state.allocations if kind.name == "emulated" else None
    before = len(made or [])
    yield
    assert made is None or len(made) - before == count


@pytest.mark.parametrize(
    ("options", "starts", "lengths"),
    [
        ({"starts": STARTS, "ends": np.int64([40, 5, 9, 0, 40, 20])}, STARTS, [40, 2, 0, 0, 10, 18]),
        ({"lengths": np.int32([40, 1]), "next_n": 3}, [0] * 6, [38, 39, 40, 0, 0, 1]),
        ({"starts": STARTS, "lengths": np.uint8([4, 9, 10]), "next_n": 2}, STARTS, [3, 4, 8, 9, 9, 10]),
        ({"starts": STARTS, "ends": np.int32([4, 9, 40]), "next_n": 2, "max_length": 38}, STARTS, [3, 1, 0, 8, 9, 38]),
    ],
)
def test_ends_and_next_n(kind, options, starts, lengths):
    options = kind.put_all(options)
    x, shifted = kind.put(X), np.stack([np.roll(row, -start) for row, start in zip(X, starts, strict=True)])
    with allocating(kind, 2):
        found = topk(x, 4, **options)
    assert_same(kind, found, expected(shifted, 4, lengths=np.array(lengths), fill=(-np.inf, -1)))


def test_next_n_divides_the_last_dimension_of_the_rows(kind):
    x = X.reshape(2, 3, 40)
    found = topk(kind.put(x), 4, lengths=[[9], [2]], next_n=3)
    assert_same(kind, found, expected(x, 4, lengths=np.array([[7, 8, 9], [0, 1, 2]]), fill=(-np.inf, -1)))


def test_max_length_bounds_lengths(kind):
    x, lengths = kind.put(X), np.array([9, 9, 2, 9, 30, 0])
    found = topk(x, 12, lengths=kind.put(lengths), max_length=99)
    assert_same(kind, found, expected(X, 12, lengths=lengths, fill=(-np.inf, -1)))
    if kind.device == "cpu":
        with pytest.raises(ValueError, match=r"lengths\[4\] is 30: it must be from 0 to 9"):
            topk(x, 12, lengths=kind.put(lengths), max_length=9)
    else:
        found = topk(x, 12, lengths=kind.put(lengths), max_length=9)
        assert_same(kind, found, expected(X, 12, lengths=lengths.clip(0, 9), fill=(-np.inf, -1)))


@pytest.mark.only("numpy", "torch")
@pytest.mark.parametrize("options", [{"ends": [21, 20]}, {"lengths": [20], "next_n": 2}])
def test_a_row_must_end_within_its_view(kind, options):
    with pytest.raises(ValueError, match="row 0 begins at 2 and ends at 21: both must be from 0 to 20"):
        topk(kind.put(X)[:2, :20], 1, starts=[2, 0], **options)
    with pytest.raises(ValueError, match="row 0 begins at 2 and ends at 21: both must be from 0 to 20"):
        topk(kind.put(X)[:2, :20], 1, starts=[2, 2], ends=[22], next_n=2)


@pytest.mark.parametrize(
    ("places", "copies"),
    [
        ({"indices": np.s_[:6, 2:6]}, 0),
        ({"indices": np.s_[::2, :4]}, 0),
        ({"indices": np.s_[:6, :4], "raw_indices": np.s_[6:, 1:5]}, 0),
        ({"indices": np.s_[:6, :4], "raw_indices": np.s_[:6, 4:8]}, 2),
        ({"indices": np.s_[:6, :8:2]}, 1),
        ({"indices": np.s_[:6, :4], "item_counts": np.s_[1, 4:]}, 1),
    ],
    ids=["columns", "every other row", "two", "interleaved", "strided", "another result in a gap"],
)
def test_slices_are_written_in_place(kind, places, copies):
    lengths, wanted = np.int32([40, 0, 3, 9, 4, 17]), np.full((12, 10), 77, "int32")
    x, whole, on_device = kind.put(X), kind.put(wanted), kind.put(lengths)
    with allocating(kind, copies):
        select(x, 4, lengths=on_device, values=False, **{name: whole[place] for name, place in places.items()})
    for name, place in places.items():
        wanted[place] = lengths.clip(0, 4) if name == "item_counts" else expected(X, 4, lengths=lengths)[1]
    assert kind.get(whole).tolist() == wanted.tolist()


@pytest.mark.parametrize(("widths", "copies"), [((9, 9), 0), ((9, 7), 2), ((4, 7), 1)])
def test_values_and_indices_share_a_pitch(kind, widths, copies):
    x = kind.put(X.reshape(2, 3, 40))
    whole = [
        kind.put(np.full((2, 3, width), 77, dtype)) for width, dtype in zip(widths, ("float32", "int64"), strict=True)
    ]
    with allocating(kind, copies):
        topk(x, 4, out=tuple(each[..., :4] for each in whole))
    assert_same(kind, [each[..., :4] for each in whole], expected(X.reshape(2, 3, 40), 4))
    assert all((kind.get(each)[..., 4:] == 77).all() for each in whole)


def test_a_slice_beside_the_lengths(kind):
    whole = kind.put([[9, 9, 7, 7], [3, 1, 7, 7]], "int32")
    select(kind.put([[1, 3, 2]] * 2, "float32"), 2, lengths=whole[1, :2], values=False, indices=whole[:, 2:])
    assert kind.get(whole).tolist() == [[9, 9, 1, 2], [3, 1, 0, -1]]


SCORES, PADDING = np.float32([[1, 4, 2], [9, 9, 9], [3, 0, 5]]), np.array([False, True, False])


@pytest.mark.parametrize(
    ("dtype", "width", "copies"), [("int32", 2, 0), ("uint32", 5, 0), ("int64", 2, 1), ("int64", 5, 2)]
)
def test_route_into_given_arrays(kind, dtype, width, copies):
    scores, padding = kind.put(SCORES), kind.put(PADDING)
    experts, weights = (kind.put(np.full((3, width), 77, each)) for each in (dtype, "float32"))
    out = experts[:, :2], weights[:, :2]
    with allocating(kind, copies):
        found = route(scores, 2, activation="identity", padding=padding, out=out)
    assert all(one is other for one, other in zip(found, out, strict=True))
    rest = [77] * (width - 2)
    assert kind.get(experts).astype("int32").tolist() == [[1, 2, *rest], [-1, -1, *rest], [2, 0, *rest]]
    assert kind.get(weights).tolist() == [[4, 2, *rest], [0, 0, *rest], [5, 3, *rest]]


def test_padding_as_a_list_or_with_gaps(kind):
    for padding in (PADDING.tolist(), kind.put(PADDING.repeat(2))[::2]):
        experts = route(kind.put(SCORES), 1, activation="softmax", padding=padding, unpadded_tokens=kind.put(2)).experts
        assert kind.get(experts).tolist() == [[1], [-1], [-1]]


WRONG_ROUTES = [
    ({"padding": PADDING[:2]}, ValueError, r"padding has the shape \[2\]: it must be \[3\]"),
    ({"padding": PADDING.astype("int32")}, TypeError, "padding has the dtype .*int32: it must be bool"),
    ({"padding": [0, 1, 0]}, TypeError, "padding is a list that does not make an array of bool"),
    ({"padding": 1}, TypeError, "padding is of <class 'int'>"),
    ({"out": 1}, TypeError, "out must be a tuple of two arrays: experts and weights"),
    ({"k": 1}, ValueError, r"out\[0\] has the shape \[3, 2\]: it must be \[3, 1\]"),
    ({"groups": 2, "best_groups": 1}, ValueError, "3 experts do not make 2 groups"),
]


def assert_refused(kind, arguments, error, message):
    out = kind.put([[7, 7]] * 3, "int32"), kind.put([[7, 7]] * 3, "float32")
    arguments = kind.put_all({"logits": SCORES, "k": 2, "activation": "identity", "out": out, **arguments})
    with pytest.raises(error, match=message):
        route(**arguments)
    assert kind.lists(out) == [[[7, 7]] * 3] * 2


@pytest.mark.parametrize(("arguments", "error", "message"), WRONG_ROUTES)
def test_wrong_routes_write_nothing(kind, arguments, error, message):
    assert_refused(kind, arguments, error, message)
