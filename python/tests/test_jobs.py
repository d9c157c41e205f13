"""Tests each argument of sampling, routing, merging and masks. The Rust tests cover their arithmetic."""

import numpy as np
import pytest

from cluster_topk import Accumulator, merge, pack_mask, route, sample, token_mask, topk

LOGITS = np.log(np.array([[1, 4, 2, 1], [8, 1, 1, 6]], "float32"))


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, [[4, 2, 1], [8, 6, 1]]),
        ({"temperature": None, "min_p": None, "top_p": None}, [[4, 2, 1], [8, 6, 1]]),
        ({"temperature": 0.5}, [[16, 4, 1], [64, 36, 1]]),
        ({"temperature": np.float32([0, 1])}, [[1, 0, 0], [8, 6, 1]]),
        ({"min_p": np.array(0.6, "float32")}, [[1, 0, 0], [8, 6, 0]]),
        ({"top_p": np.float32([0.8, 0.5])}, [[4, 2, 0], [1, 0, 0]]),
        ({"top_p": 0.8, "top_p_among": "vocabulary"}, [[4, 2, 1], [8, 6, 0]]),
        ({"temperature": np.inf}, [[1, 1, 1], [1, 1, 1]]),
        ({"temperature": np.float32([np.inf, 1])}, [[1, 1, 1], [8, 6, 1]]),
        ({"k": None, "ks": np.uint8([2, 1]), "max_k": 3}, [[4, 2, 0], [1, 0, 0]]),
        ({"k": None, "ks": np.int64([3, 3]), "max_k": 3}, [[4, 2, 1], [8, 6, 1]]),
    ],
)
def test_each_parameter_shapes_the_probabilities(kind, options, expected):
    options = kind.put_all({"k": 3, **options})
    last = kind.put(np.stack([LOGITS[::-1], LOGITS], axis=1))[:, -1, :]
    tokens, survivors, probabilities = map(kind.get, sample(last, seed=1, position=2, survivors=True, **options))
    expected = np.array(expected)
    np.testing.assert_allclose(probabilities, expected / expected.sum(1, keepdims=True), rtol=1e-5)
    assert survivors.tolist() == np.where(expected > 0, [[1, 2, 0], [0, 3, 1]], -1).tolist()
    assert all(token in row[row >= 0] for token, row in zip(tokens, survivors, strict=True))


def test_a_token_depends_on_seed_and_position_alone(kind):
    logits, numbers = np.zeros((6, 50), "float16"), np.arange(-3, 3)
    for each, other in (("seed", "position"), ("position", "seed")):
        tokens = kind.get(sample(kind.put(logits), 50, **{each: kind.put(numbers), other: [9] * 6}).tokens).tolist()
        assert tokens == [sample(logits[0], 50, **{each: int(number), other: 9}).tokens for number in numbers]
        assert len(set(tokens)) > 3


def test_without_k_all_tokens_are_candidates(kind):
    logits = np.random.default_rng(3).normal(size=(4, 4200)).astype("float32")
    draw = {"seed": [1, 2, 3, 4], "position": 0, "top_p": 0.99, "ks": np.array([-1, 1, 5000, 9])}
    tokens, survivors, _ = sample(logits, survivors=True, **draw)
    assert kind.get(sample(kind.put(logits), **kind.put_all(draw)).tokens).tolist() == tokens.tolist()
    assert [count > 3500 for count in (survivors >= 0).sum(1)] == [True, False, True, False]
    assert tokens[1] == logits[1].argmax()
    found = sample(kind.put(np.zeros(5, "float32")), None, seed=0, position=0, top_p=0.8, survivors=True)
    assert kind.get(found.survivors).tolist() == [0, 1, 2, 3, -1]


@pytest.mark.parametrize("ks", [None, [20, -1]])
def test_a_k_above_the_vocabulary_lets_all_tokens_pass(kind, ks):
    logits, draw = kind.put(LOGITS), {"seed": [3, 4], "position": 0, "ks": ks}
    bound = "k" if ks is None else "max_k"
    found = sample(logits, survivors=True, log_probabilities="survivors", **draw, **{bound: 6})
    assert kind.get(found.survivors).tolist() == [[1, 2, 0, 3, -1, -1], [0, 3, 1, 2, -1, -1]]
    weights = np.array([[8, 4, 2, 2, 0, 0], [8, 6, 1, 1, 0, 0]])
    np.testing.assert_allclose(kind.get(found.probabilities), weights / 16, rtol=1e-5)
    for k in (None, 50, 2**31 - 1):
        other = sample(logits, log_probabilities="survivors", **draw, **{bound: k})
        assert kind.lists(other[:2]) == kind.lists(found[:2])
    empty = sample(logits[:, :0], survivors=True, **draw, **{bound: 1})
    assert kind.lists(empty) == [[-1, -1], [[-1], [-1]], [[0], [0]]]


@pytest.mark.parametrize("survivors", [False, True])
def test_log_probabilities(kind, survivors):
    draw = {"seed": [5, 6], "position": 0, "temperature": 0.5, "survivors": survivors}
    for among, weights in (("survivors", [[0, 16, 4, 0], [64, 0, 0, 36]]), ("vocabulary", np.exp(LOGITS))):
        found = sample(kind.put(LOGITS), 2, log_probabilities=among, **draw)
        expected = np.array(weights)[[0, 1], kind.get(found.tokens)] / np.sum(weights, 1)
        np.testing.assert_allclose(kind.get(found.log_probabilities), np.log(expected), rtol=1e-5)
        assert kind.get(found.survivors).tolist() == [[1, 2], [0, 3]] if survivors else found.survivors is None


@pytest.mark.parametrize(
    ("activation", "by_logits", "experts", "weights"),
    [
        ("sigmoid", False, [0, 1], [1, 1]),
        ("sigmoid", True, [2, 1], [1, 1]),
        ("softmax", True, [2, 1], 1 / (1 + np.exp([-1, 1]))),
        ("sqrt_softplus", False, [2, 1], np.sqrt([30, 29])),
        ("identity", False, [2, 1], [30, 29]),
    ],
)
def test_other_scores(kind, activation, by_logits, experts, weights):
    found = route(kind.put([28, 29, 30], "float16"), 2, activation=activation, select_by_logits=by_logits)
    assert kind.get(found.experts).tolist() == experts
    np.testing.assert_allclose(kind.get(found.weights), weights, rtol=1e-5)


@pytest.mark.parametrize("low", [-88, -1000])
@pytest.mark.parametrize(("activation", "power"), [("sqrt_softplus", 0.5), ("sigmoid", 1), ("softmax", 1)])
def test_scores_that_underflow(kind, activation, power, low):
    experts, weights = route(kind.put([[low, low + 1]], "float32"), 2, activation=activation, weight_sum=1.0)
    assert kind.get(experts).tolist() == [[1, 0]]
    np.testing.assert_allclose(kind.get(weights), 1 / (1 + np.exp([[-power, power]])), rtol=1e-5)


@pytest.mark.only("numpy")
def test_a_long_tail_has_its_probability():
    logits = np.float32([0] + [-20.9] * 151_936)
    tail = 1 / (1 + np.exp(20.9) / 151_936)
    found = sample(logits, seed=0, position=0, survivors=True, log_probabilities="survivors")
    np.testing.assert_allclose([1 - found.probabilities[0], -found.log_probabilities], tail, rtol=2e-3)
    np.testing.assert_allclose(found.probabilities.sum(dtype="float64"), 1, rtol=2e-7)


def test_a_bool_is_no_number(kind):
    logits, draw = kind.put(LOGITS), {"seed": 0, "position": 0}
    for flag in (False, True, np.False_, np.True_):
        for name in ("weight_sum", "weight_factor"):
            for value in (flag, kind.put(flag)):
                with pytest.raises(TypeError, match=f"{name} .*: it must be a (real )?number"):
                    route(logits, 2, activation="softmax", **{name: value})
        for name in ("top_p", "min_p", "temperature"):
            for value in (flag, [0.5, flag]):
                with pytest.raises(TypeError, match=f"{name} is .*bool"):
                    sample(logits, **draw, **{name: value})


def test_a_mask_leaves_one_token_or_none(kind):
    sampled = sample(kind.put(LOGITS), 2, seed=0, position=0, mask=kind.put([[8], [0]], "int32"))
    assert (kind.get(sampled.tokens).tolist(), sampled.survivors) == ([3, -1], None)


def test_routing(kind):
    logits = kind.put(LOGITS)
    experts, weights = route(logits, 2, activation="softmax", weight_factor=2)
    assert kind.get(experts).tolist() == [[1, 2], [0, 3]]
    np.testing.assert_allclose(kind.get(weights), [[1, 0.5], [1, 0.75]], rtol=1e-5)
    # The biased scores of the first token are 0.5, 0.8, 0.67 and 0.7.
    options = {
        "groups": 2,
        "best_groups": 1,
        "bias": kind.put([0, 0, 0, 0.2], "float32"),
        "unpadded_tokens": kind.put(1),
    }
    for score, first, shares in (("best_two", [3, 2], [3 / 7, 4 / 7]), ("best", [1, 0], [8 / 13, 5 / 13])):
        experts, weights = route(logits, 2, activation="sigmoid", group_score=score, weight_sum=1, **options)
        assert kind.get(experts).tolist() == [first, [-1, -1]]
        np.testing.assert_allclose(kind.get(weights), [shares, [0, 0]], rtol=1e-5)


@pytest.mark.parametrize("largest", [True, False])
def test_parts_and_chunks_give_what_one_sort_does(kind, largest):
    x = np.random.default_rng(1).integers(0, 5, (2, 3, 30)).astype("int16")
    order = np.argsort(-x if largest else x, kind="stable")[..., :7]
    expected = [np.take_along_axis(x, order, -1).tolist(), order.tolist()]
    parts = [topk(part, 7, largest=largest, index_dtype=np.int32) for part in np.split(x, 3, -1)]
    values, ids = (kind.put(np.stack(each)) for each in zip(*parts, strict=True))
    assert kind.lists(merge(values, ids, 7, largest=largest, id_offsets=kind.put([0, 10, 20]))) == expected

    whole, chunks = kind.put(x), [np.s_[:4], np.s_[4:20], np.s_[20:]]
    for has_ids in (False, True):
        accumulator = Accumulator(7, largest=largest)
        for chunk in chunks:
            accumulator.add(whole[..., chunk], ids=kind.put(np.arange(30)[chunk]) if has_ids else None)
        assert kind.lists(accumulator.best) == expected


def test_empty_places_and_nans(kind):
    x, ids = kind.put([[1, np.nan], [9, 2]]), kind.put([[5, 6], [-1, 7]])
    assert kind.get(merge(x, ids, 4, largest=True).indices).tolist() == [6, 7, 5, -1]
    assert kind.get(merge(x, ids, 4, nans="last", largest=True).indices).tolist() == [7, 5, 6, -1]
    assert kind.get(Accumulator(2).add(x, mask=kind.put([2], "int32")).indices).tolist() == [[1, -1], [1, -1]]
    assert kind.get(sample(kind.put(LOGITS[:0]), 2, seed=0, position=0).tokens).shape == (0,)


def test_masks_from_booleans_and_tokens(kind):
    allowed = np.random.default_rng(2).random((3, 64)) < 0.5
    allowed[:, 41:] = False
    expected = np.packbits(allowed, axis=-1, bitorder="little").view("int32")
    assert kind.get(pack_mask(kind.put(allowed[:, :41]))).tolist() == expected.tolist()
    tokens = kind.put([[31, -1, 33], [0, 0, 99]], "int8")
    assert kind.get(token_mask(tokens, 34, allowed=True)).tolist() == [[-(2**31), 2], [1, 0]]
    assert kind.get(token_mask(tokens[1], 34, allowed=False)).tolist() == [-2, 3]
    with pytest.raises(TypeError, match="it must be bool"):
        pack_mask(tokens)


def wrong_calls(kind, logits):
    """Returns invalid calls, each with its expected exception type and message."""
    draw = {"seed": 0, "position": 0}
    return [
        (lambda: sample(logits, log_probabilities="all", **draw), ValueError, "log_probabilities is 'all'"),
        (lambda: sample(logits, log_probabilities=True, **draw), ValueError, "log_probabilities is 'True'"),
        (lambda: route(logits, 1, activation="softmax", select_by_logits=1), TypeError, "select_by_logits is of"),
        (lambda: sample(logits, 2, top_p=2, **draw), ValueError, "top_p is 2"),
        (lambda: sample(logits, 2, top_p=kind.put([True, True]), **draw), TypeError, "top_p has the dtype"),
        (lambda: sample(logits, 2, seed=kind.put([1.0, 1.0]), position=0), TypeError, "seed has the dtype"),
        (lambda: sample(logits, 2, seed=2**64, position=0), OverflowError, "seed is too large"),
        (lambda: sample(logits, 2, seed=0, position=-(2**64)), OverflowError, "position is too large"),
        (lambda: sample(logits, 2**64, **draw), OverflowError, "k is too large"),
        (lambda: sample(logits, True, **draw), TypeError, "k is of <class 'bool'>"),
        (lambda: sample(logits, 2, temperature="1", **draw), TypeError, "temperature is of <class 'str'>"),
        (lambda: sample(logits, 2, temperature=["1", "1"], **draw), TypeError, "temperature is a list"),
        (lambda: sample([1.0], 1, **draw), TypeError, "logits is of <class 'list'>"),
        (lambda: route([1.0], 1, activation="softmax"), TypeError, "logits is of <class 'list'>"),
        (
            lambda: route(logits, 1, activation="softmax", groups=2**64, best_groups=1),
            OverflowError,
            "groups is too large",
        ),
        (lambda: merge([[1], [2]], [[1], [2]], 1, largest=True), TypeError, r"values\[0\] is of <class 'list'>"),
        (lambda: merge([], 1, largest=True), ValueError, "values is an empty list"),
        (lambda: merge([topk(logits, 1)], largest=True), TypeError, "k is missing"),
        (lambda: merge([topk(logits, 1)], kind.put([1]), 1, largest=True), TypeError, "leave ids out"),
        (
            lambda: merge([topk(logits, 1), topk(logits[0], 1)], 1, largest=True, id_offsets=0),
            ValueError,
            "values has a part of the shape",
        ),
        (
            lambda: merge([topk(logits, 1), topk(kind.put([1]), 1)], 1, largest=True, id_offsets=0),
            TypeError,
            "values has parts of",
        ),
        (lambda: merge([logits, 1], [logits, 1], 1, largest=True), TypeError, "values holds a <class 'int'>"),
        (lambda: pack_mask([True]), TypeError, "allowed is of <class 'list'>"),
        (lambda: token_mask([1.0], 2, allowed=True), TypeError, "tokens is a list .* it holds a <class 'float'>"),
        (lambda: token_mask([[[1]], [1]], 2, allowed=True), ValueError, "parts differ in shape"),
        (lambda: sample(logits, log_probabilities=False, **draw), ValueError, "log_probabilities is .*None"),
        (lambda: token_mask(kind.put([1]), 2.0, allowed=True), TypeError, "length is of <class 'float'>"),
        (lambda: sample(logits, 2, seed=kind.put([1]), position=0), ValueError, "seed has the shape"),
        (lambda: sample(kind.put([1.0]), 1, **draw), TypeError, "logits has the dtype"),
        (lambda: route(logits, 2, activation="relu"), ValueError, "activation is 'relu'"),
        (lambda: route(logits, 1, activation="sigmoid", groups=3, best_groups=1), ValueError, "do not make 3 groups"),
        (lambda: route(logits, 2**60, activation="sigmoid"), ValueError, "k is"),
        (lambda: merge(kind.put([1]), kind.put([1]), 1, largest=True), ValueError, "must have the shape"),
        (lambda: merge(logits, kind.put([1]), 1, largest=True), ValueError, "ids has the shape"),
        (lambda: sample(logits, 2, seed=None, position=0), TypeError, "seed is of <class 'NoneType'>"),
        (lambda: sample(logits, 2, seed=1.0, position=0), TypeError, "seed is of <class 'float'>"),
        (lambda: route(logits, 1, activation=None), ValueError, "activation is 'None'"),
        (lambda: route(logits, 1, activation="sigmoid", group_score=2), ValueError, "group_score is '2'"),
        (lambda: route(logits, 1, activation="sigmoid", weight_sum="1"), TypeError, "weight_sum is of <class 'str'>"),
        (lambda: route(logits, 1, activation="sigmoid", weight_factor=[1]), TypeError, "weight_factor is of <class"),
        (lambda: merge(logits, None, 1, largest=True), TypeError, "ids is missing"),
        (lambda: merge(logits, kind.put([[1] * 4] * 2), 1, nans=None, largest=True), ValueError, "nans is 'None'"),
    ]


def test_wrong_arguments(kind):
    logits, accumulator = kind.put(LOGITS), Accumulator(2)
    before = kind.lists(accumulator.add(logits))
    for call, error, message in [
        *wrong_calls(kind, logits),
        (lambda: accumulator.add(logits[:1]), ValueError, r"x has the shape \[1, 4\]: its rows must be \[2\]"),
        (lambda: accumulator.add(accumulator.best.values), ValueError, "shares memory"),
    ]:
        with pytest.raises(error, match=message):
            call()
    assert kind.lists(accumulator.best) == before


@pytest.mark.only("emulated")
def test_a_graph_draws_for_the_position_of_its_launch(kind):
    host = np.zeros((1, 50), "float32")
    logits, position = kind.put(host), kind.put(0)
    sample(logits, 50, seed=3, position=position)
    with kind.xp.graph() as replay:
        tokens = sample(logits, 50, seed=3, position=position).tokens
    for step in range(3):
        position.set(step)
        replay()
        assert tokens.get() == sample(host, 50, seed=3, position=step).tokens


@pytest.mark.parametrize("name", ["seed", "position"])
def test_a_list_takes_the_numbers_that_stand_alone(kind, name):
    def tokens(logits, number):
        seeds = kind.put(np.ones(logits.shape[:-1], "int64"))
        return kind.get(sample(logits, **{"seed": seeds, "position": 2, name: number}).tokens).tolist()

    x, numbers = kind.put(np.zeros((3, 500), "float32")), [2**63 + 5, -7, np.uint64(2**64 - 1)]
    alone = [tokens(x[0], number) for number in numbers]
    assert len(set(alone)) == 3
    for logits in [x, x.clone().requires_grad_()] if kind.is_torch else [x]:
        assert tokens(logits, numbers) == alone
        assert tokens(logits[None], [numbers]) == [alone]
