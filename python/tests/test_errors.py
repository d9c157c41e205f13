"""Tests that an invalid call raises an error that names the cause, and writes nothing."""

import numpy as np
import pytest

from cluster_topk import topk

ROWS = np.array([1, 1])
CASES = [
    ({"k": 41}, ValueError, r"k is 41: it must be at most 40, the length of a row\. select takes a larger k"),
    ({"k": -1}, ValueError, "k is -1"),
    ({"k": 2**70}, OverflowError, "k is too large"),
    ({"k": None}, TypeError, "k is missing"),
    ({"dim": True}, TypeError, "dim is of <class 'bool'>: it must be an integer"),
    ({"dim": 2**64}, OverflowError, "dim is too large"),
    ({"largest": 1}, TypeError, "largest is of <class 'int'>: it must be a bool"),
    ({"dim": 0, "axis": 0}, TypeError, "dim and axis are the same argument"),
    ({"input": ROWS}, TypeError, "x and input are the same argument"),
    ({"x": None}, TypeError, "x is missing"),
    ({"k": 2.0}, TypeError, "float"),
    ({"k": 3}, ValueError, r"out\[0\] has the shape \[2, 2\]: it must be \[2, 3\]"),
    ({"dim": 2}, IndexError, r"dim is 2: it must be from -2 to 1"),
    ({"dim": -3}, IndexError, "dim is -3"),
    ({"x": [1, 2]}, TypeError, "x is of <class 'list'>"),
    ({"x": np.ones((2, 40), bool)}, TypeError, "x has the dtype .*bool"),
    ({"x": np.ones((2, 40), np.complex64)}, TypeError, "x has the dtype .*complex64"),
    ({"x": np.ones((2, 40), np.int32)}, TypeError, r"out\[0\] has the dtype .*float32: it must be int32"),
    ({"out": 1}, TypeError, "out must be a tuple of two"),
    ({"lenghts": ROWS}, TypeError, "unexpected keyword argument 'lenghts'"),
    ({"lengths": {1}}, TypeError, "lengths is of <class 'set'>"),
    ({"lengths": [1, 1.5]}, TypeError, "lengths is a list that does not make an array of int64"),
    ({"lengths": [1, [1]]}, ValueError, "lengths is a list that does not make an array of int64"),
    ({"lengths": [1, 2**64]}, ValueError, "lengths is a list that does not make an array of int64"),
    ({"starts": ROWS}, ValueError, "starts needs lengths"),
    ({"mask_rows": ROWS}, ValueError, "mask_rows needs a mask"),
    ({"page_rows": ROWS}, ValueError, "page_rows needs a page_table"),
    ({"offsets": ROWS}, ValueError, "offsets needs an x of one dimension"),
    ({"begins": ROWS}, ValueError, "begins needs ends"),
    ({"max_length": 4}, ValueError, "max_length needs offsets"),
    ({"ends": ROWS}, ValueError, "ends needs begins, or starts"),
    ({"ends": ROWS, "starts": ROWS, "lengths": ROWS}, ValueError, "ends needs begins, or starts and no lengths"),
    ({"next_n": 2}, ValueError, "next_n needs lengths"),
    ({"next_n": 0, "lengths": ROWS}, ValueError, "next_n is 0"),
    ({"next_n": 3, "lengths": ROWS}, ValueError, "next_n is 3: it must divide the last dimension of the rows, 2"),
    ({"next_n": 2, "lengths": ROWS}, ValueError, r"lengths has the shape \[2\]: it must be \[1\]"),
    ({"always_first": -1}, ValueError, "always_first is -1"),
    ({"index_offsets": 2**64}, OverflowError, "index_offsets is too large"),
    ({"lengths": ROWS * 1.0}, TypeError, "lengths has the dtype .*float64"),
    ({"ks": ROWS[:1]}, ValueError, r"ks has the shape \[1\]: it must be \[2\]"),
    ({"mask": np.ones((2, 2))}, TypeError, "mask has the dtype .*float64: it must be bool"),
    ({"mask": np.ones((2, 39), bool)}, ValueError, r"mask has the shape \[2, 39\]: as booleans it must be \[2, 40\]"),
    ({"mask": np.ones((2, 40), bool), "mask_rows": ROWS, "starts": ROWS, "ends": ROWS}, TypeError, "leave mask_rows"),
    ({"mask": np.ones(1, np.int32)}, ValueError, "rows of 40 keys must have 2 each"),
    ({"mask": np.ones((2, 1), np.int32), "ks": ROWS}, ValueError, "rows of 40 keys must have 2 each"),
    ({"mask": np.ones((3, 2), np.int32)}, ValueError, r"mask has the shape \[3, 2\]"),
    ({"page_size": 4}, ValueError, "go together"),
    ({"page_table": ROWS[:, None]}, ValueError, "go together"),
    ({"page_table": ROWS[:, None], "page_size": 0}, ValueError, "page_size is 0"),
    ({"page_table": ROWS[:, None], "page_size": 8}, ValueError, "page_table is too short: .* is 1, .* 5"),
    ({"lengths": ROWS, "fill_index": 2**63}, ValueError, "fill_index is .*: int64 cannot hold it"),
    ({"lengths": ROWS, "fill_value": "x"}, TypeError, "str"),
    ({"nans": "first"}, ValueError, "nans is 'first': it must be one of by_sign_and_payload, largest"),
    ({"determinism": "run_to_run", "tie_break": "prefer_larger_index"}, ValueError, "requires gpu_to_gpu"),
    ({"nans": 1}, ValueError, "nans is '1'"),
    ({"order": True}, ValueError, "order is 'True'"),
    ({"skip_negative_infinity": 1}, TypeError, "skip_negative_infinity is of <class 'int'>"),
    ({"index_dtype": 3}, TypeError, "index_dtype is of <class 'int'>"),
    ({"k": ROWS}, TypeError, "k is of"),
    ({"k": 2**63}, ValueError, "k is 9223372036854775808"),
    ({"index_offsets": 2**63}, ValueError, "int64 cannot hold it"),
    ({"x": np.ones((2, 40), "i4"), "values": "i4", "lengths": ROWS, "fill_value": 0.5}, TypeError, "fill_value is of"),
    ({"mask": np.ones((2, 40), np.int32)}, TypeError, "A flag for each key must be a bool"),
    ({"sorted": False, "order": "sorted"}, ValueError, "but sorted is False"),
]


def assert_refused(kind, arguments, error, message):
    """Asserts that `topk` raises `error` with `message` and leaves `out` unchanged.

    `arguments` override those of a valid call. The special key `values` sets the dtype of `out[0]`.
    """
    arguments = kind.put_all({"x": np.ones((2, 40), np.float32), "k": 2, **arguments})
    out = kind.put([[7, 7]] * 2, arguments.pop("values", np.float32)), kind.put([[7, 7]] * 2, np.int64)
    with pytest.raises(error, match=message):
        topk(**{"out": out, **arguments})
    assert kind.lists(out) == [[[7, 7]] * 2] * 2


@pytest.mark.parametrize(("arguments", "error", "message"), CASES, ids=[case[2] for case in CASES])
def test_refused(kind, arguments, error, message):
    assert_refused(kind, arguments, error, message)


def test_index_dtype_is_an_index_type_and_that_of_out(kind):
    assert_refused(kind, {"index_dtype": kind.dtype("int8")}, ValueError, "index_dtype is 'int8'")
    assert_refused(kind, {"index_dtype": kind.dtype("int32")}, TypeError, r"out\[1\] has the dtype .*int64")


def test_numbers_above_their_bound(kind):
    if kind.device == "cpu":
        assert_refused(kind, {"lengths": ROWS * 41}, ValueError, r"lengths\[0\] is 41")
        assert_refused(kind, {"ks": ROWS * 3}, ValueError, r"ks\[0\] is 3")
    else:
        results = topk(kind.put([[1, 2, 3], [6, 5, 4]]), 2, lengths=kind.put(ROWS * 99), ks=kind.put(ROWS * 99))
        assert kind.lists(results) == [[[3, 2], [6, 5]], [[2, 1], [0, 1]]]


def test_outputs_that_share_memory(kind):
    x, both = kind.put([1, 2, 3]), kind.put([7, 7, 7])
    with pytest.raises(ValueError, match="share memory"):
        topk(x, 2, out=(both[:2], both[1:]))
    with pytest.raises(ValueError, match=r"out\[1\] is read-only or broadcast"):
        topk(x, 2, out=(both[:2], kind.xp.broadcast_to(both[2:], (2,))))
    assert kind.get(both).tolist() == [7, 7, 7]
