"""Tests each argument of `filter_logits`. The Rust tests cover its arithmetic."""

import numpy as np
import pytest

from cluster_topk import filter_logits

WEIGHTS = np.array([[2, 8, 2, 1, 3], [8, 1, 0, 6, 1]])
with np.errstate(divide="ignore"):
    LOGITS = np.log(WEIGHTS).astype("float32")


def kept(*rows):
    return np.array(
        [[row[at] if at in tokens else -np.inf for at in range(5)] for row, tokens in zip(LOGITS, rows, strict=True)],
        "float32",
    )


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, [range(5), range(5)]),
        ({"temperature": None, "min_p": None, "top_p": None}, [range(5), range(5)]),
        ({"k": 3}, [[1, 4, 0], [0, 3, 1]]),
        ({"k": 3, "keep_ties": True}, [[1, 4, 0, 2], [0, 3, 1, 4]]),
        ({"ks": np.int64([1, -1])}, [[1], range(5)]),
        ({"max_k": 3, "ks": np.int64([1, 3])}, [[1], [0, 3, 1]]),
        ({"k": 50}, [range(5), range(5)]),
        ({"k": 2**31 - 1, "keep_ties": True, "top_p": 0.6}, [[1, 4], [0, 3]]),
        ({"max_k": 50, "ks": [2, 20]}, [[1, 4], range(5)]),
        ({"max_k": 50, "ks": [1, -1], "min_tokens_to_keep": 2, "keep_ties": True}, [[1, 4], range(5)]),
        ({"ks": [1, 2**30]}, [[1], range(5)]),
        ({"top_p": 0.6}, [[1, 4], [0, 3]]),
        ({"top_p": 0.6, "temperature": np.float32([0.5, 100])}, [[1], [0, 3, 1]]),
        ({"k": 3, "top_p": np.float32([0.8, 0.9]), "keep_ties": True}, [[1, 4, 0], [0, 3, 1]]),
        ({"k": 3, "top_p": np.float32([0.8, 0.9])}, [[1, 4], [0, 3]]),
        ({"k": 3, "top_p": 0.6, "top_p_among": "survivors"}, [[1], [0, 3]]),
        ({"k": 3, "top_p": 0.6, "top_p_among": "vocabulary"}, [[1, 4], [0, 3]]),
        ({"top_p": 0.6, "top_p_among": "vocabulary", "min_tokens_to_keep": 1, "ks": [3, 1]}, [[1, 4], [0]]),
        ({"top_p": 0.5, "temperature": np.inf}, [[1, 4, 0], [0, 3]]),
        ({"top_p": 0.5, "temperature": np.float32([np.inf, np.inf])}, [[1, 4, 0], [0, 3]]),
        ({"min_p": np.array(0.3)}, [[1, 4], [0, 3]]),
        ({"temperature": 0}, [[1], [0]]),
        ({"k": 2, "mask": np.array([True, False, True, True, True])}, [[4, 0], [0, 3]]),
        ({"top_p": 0.6, "mask": np.uint32([[0b01101], [0b10110]])}, [[0, 2], [1, 4]]),
        ({"top_p": 0.1, "min_tokens_to_keep": 3}, [[1, 4, 0], [0, 3, 1]]),
        ({"min_p": 0.1, "ks": [-1, 1], "min_tokens_to_keep": 2}, [range(5), [0, 3]]),
        ({"ks": np.int8([1, 2]), "min_tokens_to_keep": 1}, [[1], [0, 3]]),
        ({"k": 1, "min_tokens_to_keep": 3, "keep_ties": True}, [[1, 4, 0, 2], [0, 3, 1, 4]]),
        ({"ks": np.int8([2, 1]), "min_tokens_to_keep": 3, "keep_ties": True}, [[1, 4, 0, 2], [0, 3, 1, 4]]),
        ({"max_k": 2, "ks": [2, 1], "min_tokens_to_keep": 3, "keep_ties": True}, [[1, 4, 0, 2], [0, 3, 1, 4]]),
        ({"top_p": 0.1, "min_tokens_to_keep": 3, "keep_ties": True}, [[1, 4, 0], [0, 3, 1]]),
        ({"min_p": 1.0, "min_tokens_to_keep": 9, "mask": np.int32([0b11100])}, [[2, 3, 4], [3, 4]]),
    ],
)
def test_each_parameter(kind, options, expected):
    options = kind.put_all(options)
    logits = kind.put(np.stack([LOGITS[::-1], LOGITS], axis=1))[:, -1, :]
    np.testing.assert_array_equal(kind.get(filter_logits(logits, **options)), kept(*expected), strict=True)
    np.testing.assert_array_equal(kind.get(logits), LOGITS)


@pytest.mark.parametrize("dtype", ["float32", "float16"])
@pytest.mark.parametrize(
    ("logits", "out"),
    [
        (np.s_[:2, :5], np.s_[:2, :5]),
        (np.s_[:2, :5], np.s_[2:, 3:8]),
        (np.s_[:2, :5], np.s_[:2, 1:6]),
        (np.s_[:2, :5], np.s_[::2, :5]),
        (np.s_[:2, ::2], np.s_[:2, ::2]),
    ],
    ids=["in place", "apart", "overlapping", "another pitch", "strided"],
)
@pytest.mark.parametrize(
    "options", [{"k": 2}, {"k": 1, "min_tokens_to_keep": 2}, {"k": 2, "mask": [True, True, False, True, True]}], ids=str
)
def test_out(kind, logits, out, dtype, options):
    expected = np.full((4, 10), 7, dtype)
    expected[logits] = LOGITS
    whole = kind.put(expected)
    expected[out], to = kept([1, 4], [0, 3]), whole[out]
    assert filter_logits(whole[logits], out=to, **options) is to
    np.testing.assert_array_equal(kind.get(whole), expected)


def test_a_0_in_ks_turns_top_k_off_whatever_must_be_kept(kind):
    for least in (None, 0, 1, 2):
        filtered = filter_logits(kind.put(LOGITS), min_tokens_to_keep=least, ks=kind.put([0, 0]))
        np.testing.assert_array_equal(kind.get(filtered), LOGITS, strict=True)


@pytest.mark.filterwarnings("error::UserWarning")
def test_shapes(kind):
    for shape in [(5,), (0, 5), (2, 0), (1, 2, 5)]:
        logits = kind.put(np.ones(shape, "float32"))
        assert kind.get(filter_logits(logits, top_p=1.0)).tolist() == np.ones(shape).tolist()
        nothing = {"mask": kind.put(np.zeros(shape, bool)), "min_tokens_to_keep": 2}
        assert kind.get(filter_logits(logits, out=logits, **nothing)).tolist() == np.full(shape, -np.inf).tolist()


WRONG = [
    ({"k": 2**64}, OverflowError, "k is too large"),
    ({"min_tokens_to_keep": -1}, ValueError, "min_tokens_to_keep is -1"),
    ({"min_tokens_to_keep": True}, TypeError, "min_tokens_to_keep is of <class 'bool'>"),
    ({"mask": np.ones((3, 1), "int32")}, ValueError, r"mask has the shape \[3, 1\]"),
    ({"mask": np.ones(0, "int32")}, ValueError, "rows of 5 keys must have 1 each"),
    ({"mask": np.ones((2, 5), "int32")}, TypeError, "A flag for each key must be a bool"),
    ({"top_p": 1.5}, ValueError, "top_p is 1.5"),
    ({"top_p": False}, TypeError, "top_p is of <class 'bool'>"),
    ({"top_p_among": "all"}, ValueError, "top_p_among .* must be one of"),
    ({"k": None, "ks": np.int32([1])}, ValueError, r"ks has the shape \[1\]"),
    ({"keep_ties": 1}, TypeError, "keep_ties is of <class 'int'>"),
    ({"logits": LOGITS.astype("float64")}, TypeError, "logits has the dtype .*float64"),
    ({"logits": LOGITS.astype("float16")}, TypeError, "out has the dtype .*float32: it must be float16"),
    ({"logits": LOGITS[:1]}, ValueError, r"out has the shape \[2, 5\]: it must be \[1, 5\]"),
    ({"out": [1]}, TypeError, "out is of <class 'list'>"),
]


def assert_refused(kind, arguments, error, message):
    out = kind.put(np.full((2, 5), 7, "float32"))
    arguments = kind.put_all({"logits": LOGITS, "k": 2, "out": out, **arguments})
    with pytest.raises(error, match=message):
        filter_logits(**arguments)
    assert (kind.get(out) == 7).all()


@pytest.mark.parametrize(("arguments", "error", "message"), WRONG)
def test_wrong_calls_write_nothing(kind, arguments, error, message):
    assert_refused(kind, arguments, error, message)
