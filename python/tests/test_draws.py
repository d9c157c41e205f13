"""Rows that share their seed get random numbers of their own, and a `k` that is no count turns top-k off."""

import numpy as np
import pytest

from cluster_topk import filter_logits, sample


def tokens(kind, x, **draw):
    return kind.get(sample(kind.put(x), 50, **draw).tokens)


@pytest.mark.only("numpy", "torch")
@pytest.mark.parametrize("position", range(4))
def test_the_best_token_is_drawn_as_often_as_it_is_likely(kind, position):
    x = 2 * np.random.default_rng(0).standard_normal((4096, 200), "float32")
    best = np.exp(np.sort(x.astype("float64"))[:, -50:])
    likely = (best[:, -1] / best.sum(1)).mean()
    # Four standard deviations.
    assert abs((tokens(kind, x, seed=7, position=position) == x.argmax(1)).mean() - likely) < 0.03


@pytest.mark.parametrize("seed", [7, -1, 2**63 - 1, 2**64 - 2**32 - 5])
def test_a_row_adds_its_number_to_the_upper_half_of_the_seed(kind, seed):
    x = np.zeros((2, 3, 50), "float32")
    alone = [int(tokens(kind, x[0, 0], seed=(seed + (row << 32)) % 2**64, position=3)) for row in range(6)]
    assert len(set(alone)) > 3
    for shared in (seed, kind.put(seed, "int64" if seed < 2**63 else "uint64")):
        for position in (3, kind.put(3), [[3] * 3] * 2):
            assert tokens(kind, x, seed=shared, position=position).ravel().tolist() == alone


def test_a_narrow_seed_has_the_upper_half_too(kind):
    x = np.zeros((6, 50), "float32")
    wanted = tokens(kind, x, seed=7, position=0).tolist()
    for seed in (np.uint8(7), kind.put(7, "int32"), kind.put(7, "uint32")):
        assert tokens(kind, x, seed=seed, position=0).tolist() == wanted


def test_a_seed_for_each_row_is_taken_as_it_is(kind):
    x = np.zeros((4, 50), "float32")
    alone = int(tokens(kind, x[0], seed=7, position=3))
    assert tokens(kind, x, seed=[7] * 4, position=3).tolist() == [alone] * 4


def test_neighbouring_seeds_give_other_answers(kind):
    x = np.zeros((8, 50), "float32")
    one, two = ({*zip(*(tokens(kind, x, seed=seed, position=at) for at in range(5)), strict=True)} for seed in (1, 2))
    assert len(one | two) == 16


@pytest.mark.parametrize("off", [0, -1, 2**63 - 1])
def test_what_servers_write_for_no_top_k(kind, off):
    x = kind.put(np.random.default_rng(0).standard_normal((4, 300)), "float32")

    def results(k, **options):
        drawn = sample(x, k, seed=7, position=0, survivors=True, **options)
        at_least_two = filter_logits(x, k, min_tokens_to_keep=2, keep_ties=True, **options)
        return kind.lists([*drawn, filter_logits(x, k, **options), at_least_two])

    assert results(off) == results(300)
    for ks in ([off] * 4, kind.put([off] * 4)):
        assert results(None, ks=ks) == results(300)
        assert results(5, ks=ks) == results(5)
