"""Tests that with any option, the tuner accepts correct results and can make the calls at the limits of a class.

`tests/tests/gpu/tuning.rs` tests that it rejects wrong results, which needs modified kernels.
"""

import numpy as np
import pytest
from tables import entries, rewrite, table_file  # noqa: F401

from cluster_topk import pack_mask, select, tuning

pytestmark = pytest.mark.only("emulated")
ROWS, LENGTH, K = 6, 100, 9
RANDOM = np.random.default_rng(0)


def ints(*numbers, dtype="int32"):
    return np.array(numbers, dtype)


def with_ties(dtype, shape=(ROWS, LENGTH)):
    x = RANDOM.integers(-12, 12, shape).astype(dtype)
    if x.dtype.kind == "f":
        special = RANDOM.choice([np.nan, -np.nan, -0.0, -np.inf, np.inf], shape)
        x = np.where(RANDOM.random(shape) < 0.04, special, x).astype(dtype)
    return x


LENGTHS = ints(100, 0, 5, 9, 60, 33)
STARTS = ints(0, 7, 90, 3, 40, 1)
PAGES = {"page_table": RANDOM.integers(0, 3, (ROWS, 7)).astype("int32"), "page_size": 16}
MASK = pack_mask(RANDOM.random((ROWS, LENGTH)) < ints(90, 0, 5, 50, 50, 99)[:, None] / 100)
ANY_TIES = {"sorted": False, "determinism": "not_guaranteed", "tie_break": "unspecified"}
KTH = {"kth_values": True, "better_counts": True, "item_counts": True}
CALLS = {
    "smallest": ("float16", {"largest": False, "nans": "last", "tie_break": "prefer_larger_index"}),
    "any ties": ("float32", {**ANY_TIES, "values": False, "index_dtype": np.int32, "lengths": LENGTHS, **PAGES}),
    "any order of ties": ("float32", {**ANY_TIES, "sorted": True}),
    "keys alone": ("int16", {**ANY_TIES, "indices": False}),
    "by index": ("float32", {"order": "sorted_by_index", "always_first": 2, "always_last": 3, "lengths": LENGTHS}),
    "always": ("uint8", {"always_first": 7, "always_last": 4, "ks": ints(9, 8, 0, 3, 9, 9), "fill_value": 3}),
    "mask": ("float32", {"mask": MASK, "mask_rows": ints(5, -1, 2, 1, 3, 3), "always_last": 1, **KTH}),
    "skipped": ("float64", {"skip_negative_infinity": True, "largest": False, "tie_counts": True, **KTH}),
    "magnitudes": ("float32", {"by_magnitude": True, "nans": "smallest", **KTH}),
    "magnitudes of integers": ("int32", {"by_magnitude": True, "largest": False}),
    "k-th alone": ("float32", {"values": False, "indices": False, "kth_values": True}),
    "next_n": ("float32", {"lengths": ints(100, 1, dtype="int64"), "next_n": 3, "raw_indices": True, **PAGES}),
    "ends": ("float32", {"starts": STARTS, "ends": STARTS + ints(100, 0, 5, 9, 60, 33), "index_offsets": STARTS}),
    "page rows": ("float32", {"starts": STARTS, "lengths": LENGTHS, "page_rows": ints(2, 2, 0, 1, 5, 4), **PAGES}),
    "at most k keys": ("float32", {"lengths": ints(7, 0, 5, 1, 6, 3), "max_length": 7, "index_offsets": 5}),
    "axis": ("float32", {"dim": 1}),
    "strided": ("float32", {}),
    "ragged": ("float32", {"offsets": ints(0, 100, 100, 105, 300, 420, 600)}),
    "windows": ("float32", {"begins": ints(50, 0, 300), "ends": ints(150, 70, 303), "max_length": 100}),
}
SHAPES = {"axis": (2, LENGTH, 3), "strided": (ROWS, 2 * LENGTH), "ragged": (600,), "windows": (600,)}


@pytest.mark.parametrize("name", CALLS)
def test_a_right_result_is_right(kind, file, monkeypatch, name):
    monkeypatch.setenv("EMULATED_TIMES", "*=0")
    dtype, options = CALLS[name]
    x = kind.put(with_ties(dtype, SHAPES.get(name, (ROWS, LENGTH))))
    if name == "strided":
        x = x[:, ::2]
    options = kind.put_all(options)
    with tuning(file, seconds=0):
        select(x, K, **options)
    # A rival that is as fast as the planner's choice is taken to the ends.
    untried = entries(file)[0]["untried"]
    rewrite(
        file, untried=[name for name in untried if name in ("serving-t256", "block", "block-around")] or untried[:1]
    )
    with tuning(file) as reports:
        select(x, K, **options)
    assert len(reports[0].splitlines()) >= 4, "two lines of head, the planner's choice, and a rival"
    assert not any(fault in reports[0] for fault in ("WRONG", "failed", "not timed")), reports[0]
