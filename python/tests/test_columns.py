"""Tests the calls that use the column kernel on a GPU, and above all the boolean masks that it reads in place.

`test_emulated_columns.py` checks which kernels these calls launch.
"""

from itertools import permutations

import numpy as np
import pytest
from oracle import assert_same, expected, keys, words

from cluster_topk import topk

SHAPE = (3, 21, 2, 5)


def booleans(shape):
    return np.random.default_rng(1).random(shape) < 0.6


def transposed(kind, x, order):
    """Returns a view of `x` whose dimensions are in this `order`."""
    return x.permute(order) if kind.is_torch else kind.xp.moveaxis(x, order, range(len(order)))


def assert_masked_topk(kind, x, k, dim, mask, allowed):
    results = topk(kind.put(x), k, dim, mask=mask, fill_value=0)
    assert_same(kind, results, expected(x, k, dim, allowed=np.moveaxis(np.broadcast_to(allowed, x.shape), dim, -1)))


@pytest.mark.parametrize("dtype", ["int8", "float16", "float32", "float64"])
@pytest.mark.parametrize("largest", [True, False])
@pytest.mark.parametrize(("shape", "k"), [(SHAPE, 1), (SHAPE, 4), ((4, 20, 130), 16), ((1, 5000, 3), 2)])
def test_an_inner_dimension(kind, dtype, largest, shape, k):
    x = keys(shape, dtype)
    assert_same(kind, topk(kind.put(x), k, 1, largest), expected(x, k, 1, largest))


@pytest.mark.parametrize("dim", [1, 3])
@pytest.mark.parametrize("broadcast", range(16))
def test_a_mask_broadcasts_along_any_dimensions(kind, dim, broadcast):
    """Bit `i` of `broadcast` gives the mask a size of 1 in dimension `i`."""
    allowed = booleans([1 if broadcast >> i & 1 else size for i, size in enumerate(SHAPE)])
    assert_masked_topk(kind, keys(SHAPE), 3, dim, kind.put(allowed), allowed)


@pytest.mark.parametrize("dimensions", [2, 3])
def test_a_mask_with_fewer_dimensions_is_aligned_with_the_last_ones(kind, dimensions):
    allowed = booleans(SHAPE[-dimensions:])
    assert_masked_topk(kind, keys(SHAPE), 3, 1, kind.put(allowed), allowed)


def test_a_flat_mask_applies_along_dim(kind):
    allowed = booleans(5)
    assert_masked_topk(kind, keys((2, 5, 4)), 3, 1, kind.put(allowed), allowed[:, None])


@pytest.mark.parametrize("dim", [1, 2])
@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_a_mask_may_be_a_strided_view(kind, dim, order):
    stored = booleans((8, 14, 12))
    allowed = stored[1::2, ::2, 2:9].transpose(order)
    mask = transposed(kind, kind.put(stored)[1::2, ::2, 2:9], order)
    assert_masked_topk(kind, keys(allowed.shape), 2, dim, mask, allowed)


@pytest.mark.parametrize(("shape", "k"), [((1, 5000, 3), 2), (SHAPE, 5), (SHAPE, 17), ((40, 23), 1), ((40, 23), 9)])
def test_booleans_work_whichever_kernel_runs(kind, shape, k):
    allowed = booleans(shape)
    assert_masked_topk(kind, keys(shape), k, 1, kind.put(allowed), allowed)


@pytest.mark.parametrize("length", [23, 700])
def test_short_rows_with_a_packed_mask(kind, length):
    allowed = booleans((40, length))
    assert_masked_topk(kind, keys(allowed.shape), 3, 1, kind.put(words(allowed)), allowed)


@pytest.mark.parametrize("dim", [1, 3])
@pytest.mark.parametrize("option", ["lengths", "ks"])
def test_a_mask_with_an_option_for_each_row(kind, dim, option):
    x, allowed = keys(SHAPE), np.moveaxis(booleans(SHAPE), dim, -1)
    per_row = {option: np.random.default_rng(2).integers(0, 5, allowed.shape[:-1])}
    mask = kind.put(np.moveaxis(allowed, -1, dim))
    results = topk(kind.put(x), 4, dim, mask=mask, fill_value=0, **kind.put_all(per_row))
    assert_same(kind, results, expected(x, 4, dim, allowed=allowed, **per_row))
