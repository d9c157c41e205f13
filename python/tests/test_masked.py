"""Tests that a NumPy masked array is accepted only if no element is masked, because conversion would drop the mask."""

import numpy as np
import pytest

from cluster_topk import filter_logits, route, sample, token_mask, topk

pytestmark = pytest.mark.only("numpy")
KEYS = np.array([1, 9, 5, 7], "float32")


def test_masked_keys():
    with pytest.raises(TypeError, match="x is a masked array"):
        topk(np.ma.array([1, 9, 2], mask=[0, 1, 0]), 1)


def test_booleans_that_are_computed_from_masked_keys():
    with pytest.raises(TypeError, match="mask is a masked array"):
        topk(KEYS, 1, mask=np.ma.masked_equal(KEYS, 9) > 2)


@pytest.mark.parametrize(
    ("name", "number", "call"),
    [
        ("k", 2, lambda k: topk(KEYS, k)),
        ("k", 2, lambda k: filter_logits(KEYS, k)),
        ("fill_value", 0.5, lambda value: topk(KEYS, 2, lengths=np.array(1), fill_value=value)),
        ("index_offsets", 2, lambda offset: topk(KEYS, 2, index_offsets=offset)),
        ("lengths", 2, lambda length: topk(KEYS[None], 2, lengths=[length])),
        ("top_p", 0.5, lambda top_p: sample(KEYS, seed=0, position=0, top_p=top_p).tokens),
        ("top_p", 0.5, lambda top_p: filter_logits(KEYS[None], top_p=[top_p])),
        ("min_tokens_to_keep", 2, lambda least: filter_logits(KEYS, 1, min_tokens_to_keep=least)),
        ("weight_sum", 2.0, lambda total: route(KEYS, 2, activation="sigmoid", weight_sum=total)),
        ("length", 40, lambda length: token_mask(np.array([3]), length, allowed=True)),
        ("allowed", True, lambda allowed: token_mask(np.array([3]), 40, allowed=allowed)),
    ],
)
def test_a_number(name, number, call):
    np.testing.assert_equal(call(np.ma.array(number)), call(number))
    with pytest.raises(TypeError, match=f"{name} is .*[mM]asked"):
        call(np.ma.array(number, mask=True))


@pytest.mark.only("torch")
def test_every_array_of_every_function():
    from freed_calls import calls
    from torch import Tensor
    from torch.utils._pytree import tree_flatten, tree_unflatten

    def attempt(function, leaves, tree, place, hidden):
        arrays = [leaf.numpy().copy() if isinstance(leaf, Tensor) else leaf for leaf in leaves]
        if hidden is not None:
            arrays[place] = np.ma.array(arrays[place], mask=False)
            arrays[place].mask.flat[:hidden] = True
        results = tree_flatten(function(**tree_unflatten(arrays, tree)))[0]
        return [np.asarray(result).tolist() for result in results]

    checked = 0
    for function, given in calls("cpu"):
        leaves, tree = tree_flatten(given)
        for place in (place for place, leaf in enumerate(leaves) if isinstance(leaf, Tensor)):
            assert attempt(function, leaves, tree, place, 0) == attempt(function, leaves, tree, place, None)
            with pytest.raises(TypeError, match="is a masked array"):
                attempt(function, leaves, tree, place, 1)
            checked += 1
    assert checked > 80
