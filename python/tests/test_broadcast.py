"""Tests that a boolean mask broadcasts to the shape of the keys, as in torch."""

from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
from conftest import Kind
from oracle import assert_same, expected

from cluster_topk import Accumulator, filter_logits, log_softmax_topk, sample, select, sparsify, topk, topk_packed

# Equal dimensions would let a mask that is lined up wrongly pass unrefused.
SCORES = np.random.default_rng(0).permutation(3 * 3 * 3 * 5).reshape(3, 3, 3, 5).astype("float32")
SHAPES = [(3, 5), (3, 1, 5), (3, 3, 5), (3, 1), (3, 1, 3, 1), (1,), ()]
CALLS: dict[str, Callable[..., Any]] = {
    "topk": lambda x, mask: topk(x, 2, mask=mask),
    "topk along another dimension": lambda x, mask: topk(x, 2, 1, mask=mask),
    "select": lambda x, mask: select(x, 6, mask=mask, values=False, item_counts=True)[1:4:2],
    "sample": lambda x, mask: sample(x, 3, seed=1, position=0, mask=mask, survivors=True),
    "filter_logits": lambda x, mask: [filter_logits(x, 2, mask=mask)],
    "log_softmax_topk": lambda x, mask: log_softmax_topk(x, 2, mask=mask),
    "sparsify": lambda x, mask: [sparsify(x, 2, mask=mask)],
    "sparsify of all": lambda x, mask: [sparsify(x, 20, None, mask=mask)],
    "Accumulator": lambda x, mask: Accumulator(2).add(x, mask=mask),
}


def allowed(shape: tuple[int, ...]) -> Any:
    return np.asarray(np.random.default_rng(1).random(shape) < 0.6)


def test_a_causal_mask(kind: Kind) -> None:
    causal = np.tri(3, 5, dtype=bool)
    wanted = expected(SCORES, 2, allowed=np.broadcast_to(causal, SCORES.shape), fill=(-np.inf, -1))
    assert_same(kind, topk(kind.put(SCORES), 2, mask=kind.put(causal)), wanted)
    assert_same(kind, topk(kind.put(SCORES), 2, mask=causal.tolist()), wanted)


@pytest.mark.parametrize("name", CALLS)
def test_as_the_whole_mask(kind: Kind, name: str) -> None:
    for mask in map(allowed, SHAPES):
        wanted = CALLS[name](SCORES, np.broadcast_to(mask, SCORES.shape).copy())
        assert_same(kind, CALLS[name](kind.put(SCORES), kind.put(mask)), wanted)


def test_rows_that_begin_elsewhere(kind: Kind) -> None:
    starts, causal = np.ones((3, 3, 3), int), np.tri(3, 5, 1, dtype=bool)
    found = topk(kind.put(SCORES), 2, starts=kind.put(starts), lengths=kind.put(4 * starts), mask=kind.put(causal))
    whole = np.broadcast_to(causal, SCORES.shape)
    assert_same(kind, found, expected(SCORES[..., 1:], 2, allowed=whole[..., 1:], fill=(-np.inf, -1)))
    assert kind.lists(topk_packed(kind.put([1, 2, 3]), 1, offsets=[0, 2, 3], mask=kind.put(True)))[0] == [2, 3]


def test_one_dimension_is_a_row_along_any_dim(kind: Kind) -> None:
    x = kind.put([[9, 1, 1], [2, 3, 4]])
    assert kind.lists(topk(x, 1, 0, mask=[False, True]))[0] == [[2, 3, 4]]
    with pytest.raises(ValueError, match=r"mask has the shape \[3\]: as booleans it must be \[2, 3\] or \[2\]"):
        topk(x, 1, 0, mask=[False, True, True])


@pytest.mark.parametrize("shape", [(2, 5), (3, 4), (1, 3, 3, 3, 5)])
def test_other_shapes_are_refused(kind: Kind, shape: tuple[int, ...]) -> None:
    for call in CALLS.values():
        with pytest.raises(ValueError, match=r"mask has the shape .* \[3, 3, 3, 5\].*, or broadcast to"):
            call(kind.put(SCORES), kind.put(allowed(shape)))


@pytest.mark.only("torch")
@pytest.mark.parametrize("name", [name for name in CALLS if name != "Accumulator"])
def test_in_vmap_the_batch_is_no_dimension_of_the_mask(kind: Kind, name: str) -> None:
    torch, call = kind.xp, CALLS[name]
    for shape in [(3, 5), (3, 1), (1,), ()]:
        masks = allowed((3, *shape))
        for given, in_dim in [(masks, 0), (masks[0], None)]:
            found = torch.vmap(lambda x, mask: tuple(call(x, mask)), (0, in_dim))(kind.put(SCORES), kind.put(given))
            of_items = [np.broadcast_to(masks[item if in_dim == 0 else 0], (3, 3, 5)).copy() for item in range(3)]
            wanted = zip(*map(call, SCORES, of_items), strict=True)
            assert_same(kind, found, [np.stack(each) for each in wanted])
