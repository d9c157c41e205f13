"""Tests rows with `starts`. Selecting from a short window of a long row must cost no more than the window itself."""

import tracemalloc

import numpy as np
import pytest

from cluster_topk import topk

ROWS, LENGTH, WINDOW = 500, 200_000, 16
STARTS = np.arange(ROWS) * 397
ENDS = {"lengths": np.full(ROWS, WINDOW), "ends": STARTS + WINDOW}


def with_peak(call):
    """NumPy reports its arrays to `tracemalloc`."""
    tracemalloc.start()
    try:
        return call(), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.only("numpy")
@pytest.mark.parametrize("step", [0, 100])
@pytest.mark.parametrize("bound", [{}, {"max_length": WINDOW}])
@pytest.mark.parametrize("ends", ENDS)
@pytest.mark.parametrize("mask_shape", [None, (LENGTH,), (1, LENGTH)])
def test_rows_that_share_memory_and_a_shared_mask_are_not_copied(step, bound, ends, mask_shape):
    random = np.random.default_rng(0)
    memory = random.standard_normal(LENGTH + ROWS * step, np.float32)
    keys = np.lib.stride_tricks.as_strided(memory, (ROWS, LENGTH), (4 * step, 4))
    allowed = random.random(LENGTH) < 0.8 if mask_shape else np.ones(LENGTH, bool)
    options = {ends: ENDS[ends], **bound, **({"mask": allowed.reshape(mask_shape)} if mask_shape else {})}
    found, peak = with_peak(lambda: topk(keys, 2, starts=STARTS, **options))
    places = STARTS[:, None] + np.arange(WINDOW)
    windows = np.where(allowed[places], keys[np.arange(ROWS)[:, None], places], -np.inf)
    assert found.indices.tolist() == np.argsort(-windows, kind="stable")[:, :2].tolist()
    assert peak < 4 * LENGTH


def test_broadcast_rows_on_any_device(kind):
    row = kind.put([3, 9, 4, 7, 8, 1], "float32")
    keys = kind.xp.broadcast_to(row, (3, 6))
    found = topk(keys, 1, starts=kind.put([0, 2, 4]), lengths=kind.put([2, 2, 2]), max_length=2)
    assert kind.lists(found) == [[[9], [7], [8]], [[1], [1], [0]]]
    with pytest.raises(ValueError, match="row 2 begins at 5 and ends at 7"):
        topk(keys, 1, starts=[0, 2, 5], lengths=[2, 2, 2])


def test_an_offset_beyond_the_dtype_is_refused_even_if_all_rows_are_empty(kind):
    x, options = kind.put([[1, 2]], "float32"), {"lengths": [0], "index_dtype": kind.dtype("int32")}
    assert kind.get(topk(x, 1, index_offsets=2**31 - 1, **options).indices).tolist() == [[-1]]
    with pytest.raises(ValueError, match="2147483648"):
        topk(x, 1, index_offsets=2**31, **options)
