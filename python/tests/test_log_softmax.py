"""Compares `log_softmax_topk` with a float64 log-softmax. `test_torch_log_softmax.py` tests its derivatives."""

import math

import numpy as np
import pytest
from oracle import assert_same, words

from cluster_topk import LogSoftmaxTopK, log_softmax_topk, sample

INF, NAN, LN2 = math.inf, math.nan, math.log(2)


def exact(x, k, temperature=1.0, allowed=True):
    """For rows of finite logits, of which at least `k` are allowed."""
    logits = np.where(allowed, x.astype("float64"), -INF)
    scaled = logits / np.float32(temperature).astype("float64")[..., None]
    log_sum_exps = np.logaddexp.reduce(scaled - scaled.max(-1, keepdims=True), -1) + scaled.max(-1)
    indices = np.argsort(-logits, kind="stable")[..., :k]
    return np.take_along_axis(scaled, indices, -1) - log_sum_exps[..., None], indices, log_sum_exps


def assert_accurate(kind, found, expected):
    assert type(found) is LogSoftmaxTopK
    best, indices, log_sum_exps = map(kind.get, found)
    np.testing.assert_array_equal(indices, np.int64(expected[1]), strict=True)
    for ours, theirs in (best, expected[0]), (log_sum_exps, expected[2]):
        assert (ours.dtype, ours.shape) == (np.float32, np.shape(theirs))
        np.testing.assert_allclose(ours, theirs, rtol=2**-24, atol=2e-6)


def logits(*shape, dtype="float32"):
    return (4 * np.random.default_rng(0).standard_normal(shape)).astype(dtype)


@pytest.mark.parametrize("dtype", ["float32", "float16"])
@pytest.mark.parametrize(("shape", "k"), [((7,), 7), ((2, 3, 70), 5), ((2, 5000), 20), ((3, 40), 0), ((0, 9), 2)])
def test_shapes_and_dtypes(kind, shape, k, dtype):
    x = logits(*shape, dtype=dtype)
    assert_accurate(kind, log_softmax_topk(kind.put(x), k), exact(x, k))


def test_large_logits_lose_no_accuracy(kind):
    x = logits(2, 300) + np.float32(30_000)
    assert_accurate(kind, log_softmax_topk(kind.put(x), 5, temperature=0.7), exact(x, 5, 0.7))


def test_every_form_of_a_temperature(kind):
    x, each = logits(2, 3, 70), np.linspace(0.3, 2, 6).reshape(2, 3)
    for given, meant in [
        (None, 1),
        (2, 2),
        (np.float32(0.5), 0.5),
        (kind.put(0.5), 0.5),
        (each.tolist(), each),
        (kind.put(each), each),
        (kind.put(each, "float32"), each),
    ]:
        assert_accurate(kind, log_softmax_topk(kind.put(x), 4, temperature=given), exact(x, 4, meant))


def test_every_form_of_a_mask(kind):
    x, allowed = logits(2, 3, 70), np.random.default_rng(1).random((2, 3, 70)) < 0.5
    for mask in (allowed, allowed[0, 0]):
        for given in (kind.put(mask), mask.tolist(), kind.put(words(mask))):
            assert_accurate(kind, log_softmax_topk(kind.put(x), 4, mask=given), exact(x, 4, allowed=mask))


def test_a_view_gives_the_bits_of_its_rows_alone(kind):
    x = logits(3, 900)
    found = [kind.get(each)[1] for each in log_softmax_topk(kind.put(x)[:, 3:-5], 4)]
    assert_same(kind, log_softmax_topk(kind.put(x[1, 3:-5]), 4), found)


@pytest.mark.parametrize(
    ("row", "temperature", "best", "indices", "log_sum_exp"),
    [
        ([-INF, 3, -INF, 3], 1, [-LN2, -LN2, -INF], [1, 3, -1], 3 + LN2),
        ([-INF, -INF], 1, [-INF] * 3, [-1] * 3, -INF),
        ([NAN, 3, -INF, 3], 1, [NAN] * 3, [1, 3, -1], NAN),
        ([NAN, -INF], 1, [NAN] * 3, [-1] * 3, NAN),
        ([NAN, INF], 0, [NAN] * 3, [1, -1, -1], NAN),
        ([], 1, [-INF] * 3, [-1] * 3, -INF),
        ([1, INF, INF], 1, [-LN2, -LN2, -INF], [1, 2, 0], INF),
        ([1, 2, 2], 0, [-LN2, -LN2, -INF], [1, 2, 0], INF),
        ([1, 2], INF, [-LN2, -LN2, -INF], [1, 0, -1], LN2),
    ],
)
def test_special_values(kind, row, temperature, best, indices, log_sum_exp):
    found = log_softmax_topk(kind.put([row], "float32"), 3, temperature=temperature)
    assert_accurate(kind, found, ([best], [indices], [log_sum_exp]))


# The CPU gives each short row of a batch one SIMD lane. The lengths cover each way to split a row among vectors.
BATCH_SHAPES = [(1, 1), (2, 1), (3, 3), (5, 2), (31, 4), (32, 32), (47, 1), (95, 33), (563, 5)]


@pytest.mark.parametrize(("length", "k"), BATCH_SHAPES)
def test_many_short_rows(kind, length, k):
    # The lengths 2 and 563 make enough logits for several threads.
    rows = 17_001 if length == 2 else 75
    x, temperatures = logits(rows, length), np.linspace(0.3, 2, rows)
    assert_accurate(kind, log_softmax_topk(kind.put(x), k), exact(x, k))
    assert_accurate(
        kind, log_softmax_topk(kind.put(x), k, temperature=kind.put(temperatures)), exact(x, k, temperatures)
    )


@pytest.mark.only("numpy")
@pytest.mark.parametrize("dtype", ["float32", "float16"])
@pytest.mark.parametrize("is_masked", [False, True])
@pytest.mark.parametrize(("length", "k"), [*BATCH_SHAPES, (2, 4)])
def test_a_batch_gives_the_bits_of_its_rows_alone(kind, length, k, is_masked, dtype):
    rows, random = 75, np.random.default_rng(length)
    x = logits(rows, 2 * length, dtype=dtype)[:, :: 2 if is_masked else 1][:, :length]
    for row in range(0, rows, 2):
        x[row, random.integers(length, size=2)] = random.choice([NAN, INF, -INF, -0.0, np.finfo(dtype).max], 2)
    x[3], x[5] = -INF, NAN
    temperatures = random.choice(np.float32([1, 1, 1, 0.7, 1e-6, 1e6, 0, 1e-7, INF]), rows)
    allowed = random.random(x.shape) < 0.7

    def call(part):
        return log_softmax_topk(x[part], k, temperature=temperatures[part], mask=allowed[part] if is_masked else None)

    alone = [call(np.s_[row : row + 1]) for row in range(rows)]
    assert_same(kind, call(np.s_[:]), map(np.concatenate, zip(*alone, strict=True)))


def test_only_an_unmasked_nan_shows_and_only_in_its_row(kind):
    x, allowed = logits(3, 70), np.arange(70) != 9
    expected = exact(x, 4, allowed=allowed)
    x[0, 9] = x[1, x[1].argmin()] = NAN
    expected[0][1] = expected[2][1] = NAN
    assert_accurate(kind, log_softmax_topk(kind.put(x), 4, mask=kind.put(allowed)), expected)


def test_sample_reports_a_nan_but_keeps_its_token(kind):
    x = np.float32([[NAN, 0, -INF], [-INF, 0, -INF], [NAN, -INF, -INF], [-INF] * 3])
    drawn = sample(kind.put(x), seed=0, position=0, log_probabilities="vocabulary")
    assert kind.get(drawn.tokens).tolist() == [1, 1, -1, -1]
    np.testing.assert_array_equal(kind.get(drawn.log_probabilities), [NAN, 0, NAN, -INF])


def test_sample_gives_the_same_log_probability(kind):
    x = kind.put(logits(3, 900))
    drawn = sample(x, 1, seed=0, position=0, log_probabilities="vocabulary")
    assert kind.get(drawn.log_probabilities).tolist() == kind.get(log_softmax_topk(x, 1)[0])[:, 0].tolist()


@pytest.mark.parametrize(
    ("arguments", "error", "text"),
    [
        ({"k": -1}, ValueError, "k is -1: it must not be negative"),
        ({"k": 2**31}, ValueError, "k is 2147483648: it must be at most 2147483647"),
        ({"k": None}, TypeError, "k is missing"),
        ({"k": [1, 2]}, TypeError, "one integer for all rows$"),
        ({"temperature": -1}, ValueError, "temperature is -1"),
        ({"temperature": [1, np.nan]}, ValueError, r"temperature\[1\] is NaN"),
        ({"temperature": [1, 1, 1]}, ValueError, r"temperature has the shape \[3\]"),
        ({"temperature": True}, TypeError, "temperature is of"),
        ({"mask": [True] * 4}, ValueError, r"mask has the shape \[4\]"),
        ({"logits": np.zeros((2, 5))}, TypeError, "logits has the dtype .*float64"),
        ({"logits": np.zeros((), "float32")}, ValueError, "logits has no dimensions"),
    ],
)
def test_wrong_arguments(kind, arguments, error, text):
    with pytest.raises(error, match=text):
        log_softmax_topk(**kind.put_all({"logits": logits(2, 5), "k": 2, **arguments}))
