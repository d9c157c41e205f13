"""Tests how `sample` interprets seeds and `k`.

Rows that share a seed must get independent random numbers, and a `k` of 0 or less turns top-k off.
"""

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
def test_the_first_row_of_one_seed_draws_as_it_would_alone(kind, seed):
    x = np.zeros((2, 3, 50), "float32")
    wanted = tokens(kind, x.reshape(6, 50), seed=seed, position=3).tolist()
    assert len(set(wanted)) > 3
    assert wanted[0] == tokens(kind, x[0, 0], seed=seed, position=3)
    for shared in (seed, kind.put(seed, "int64" if seed < 2**63 else "uint64")):
        for position in (3, kind.put(3), [[3] * 3] * 2):
            assert tokens(kind, x, seed=shared, position=position).ravel().tolist() == wanted


def test_ranks_that_put_their_number_into_the_seed_share_no_token(kind):
    x = kind.put(np.zeros((8, 3000), "float32"))
    one, two = (kind.get(sample(x, seed=rank << 32 | 42, position=0).tokens).tolist() for rank in range(2))
    assert len({*one, *two}) == 16


def test_a_narrow_seed_is_the_same_number(kind):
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
        assert results(None, ks=ks, max_k=300) == results(300)
    kept = kind.get(filter_logits(x, ks=[off, 1, 7, off])) > -np.inf
    assert kept.sum(1).tolist() == [300, 1, 7, 300]


def test_max_k_changes_only_the_columns_of_the_survivors(kind):
    x = kind.put(np.random.default_rng(0).standard_normal((3, 300)), "float32")
    ks = kind.put([5, 1, 9])
    free, bounded = (sample(x, ks=ks, max_k=max_k, seed=7, position=0, survivors=True) for max_k in (None, 9))
    assert kind.lists(bounded) == kind.lists([free.tokens, free.survivors[:, :9], free.probabilities[:, :9]])
    assert kind.lists([filter_logits(x, ks=ks, max_k=9)]) == kind.lists([filter_logits(x, ks=ks)])
    kept = filter_logits(x, ks=[1, 2, 1], max_k=2, min_tokens_to_keep=4, keep_ties=True)
    assert (kind.get(kept) > -np.inf).sum(1).tolist() == [4, 4, 4]


@pytest.mark.parametrize(
    ("arguments", "error", "words"),
    [
        ({"k": 1, "ks": [0, 1]}, TypeError, "k and ks are both given.*max_k"),
        ({"k": [0, 1]}, TypeError, "pass them as ks, in its place"),
        ({"k": 2, "max_k": 2}, TypeError, "max_k is given without ks"),
        ({"ks": [1, 1], "max_k": 0}, ValueError, "max_k is 0: it must be from 1"),
        ({"ks": [1, 1], "max_k": 1.5}, TypeError, "max_k"),
        ({"ks": [1, 3], "max_k": 2}, ValueError, r"ks\[1\] is 3: it must be from 1 to 2, which max_k allows"),
        ({"ks": [0, 1], "max_k": 2}, ValueError, r"ks\[0\] is 0.*leave max_k out"),
    ],
)
def test_counts_that_do_not_fit_together(kind, arguments, error, words):
    x = kind.put(np.zeros((2, 9), "float32"))
    with pytest.raises(error, match=words):
        sample(x, seed=0, position=0, **arguments)
    with pytest.raises(error, match=words):
        filter_logits(x, **arguments)


@pytest.mark.only("torch")
def test_the_operators_as_a_program_of_9525bc86_calls_them(kind):
    """There `k` is the bound of `ks`, and stands in for those outside it."""
    import cluster_topk.ops  # noqa: F401

    x, ks = kind.put(np.arange(27).reshape(3, 9), "float32"), kind.put([0, 1, 7])
    operators = kind.xp.ops.cluster_topk
    assert operators.filter_logits(x, 2, ks).isfinite().sum(1).tolist() == [2, 1, 2]
    assert operators.filter_logits(x, 0, ks).isfinite().sum(1).tolist() == [9, 1, 7]
    assert operators.sample(x, 2, ks, survivors=True)[1].tolist() == [[8, 7], [8, -1], [8, 7]]


@pytest.mark.only("torch")
@pytest.mark.parametrize("rows", [(), (1,), (3,)])
@pytest.mark.parametrize("form", ["a number", "a tensor", "one for each row"])
def test_the_randomness_of_vmap(kind, rows, form):
    torch, x = kind.xp, kind.xp.zeros(5, *rows, 100_000)
    seed = {"a number": 7, "a tensor": torch.tensor(7), "one for each row": torch.arange(x[0, ..., 0].numel())}[form]
    seed = seed.reshape(rows) if form == "one for each row" else seed

    def draw(x, seed=seed):
        return sample(x, seed=seed, position=0).tokens

    torch.manual_seed(0)
    different = torch.vmap(draw, randomness="different")(x)
    in_chunks = torch.vmap(draw, randomness="different", chunk_size=1)(x)
    assert len(different.unique()) == len(in_chunks.unique()) == different.numel()
    torch.manual_seed(0)
    assert torch.vmap(draw, randomness="different")(x).equal(different)
    torch.manual_seed(0)
    assert (torch.vmap(lambda x: draw(x, seed + 9), randomness="different")(x) != different).all()
    for randomness in ("same", "error"):
        assert torch.vmap(draw, randomness=randomness)(x).tolist() == [draw(x[0]).tolist()] * 5
    # Items with seeds of their own draw by these.
    seeds = torch.tensor([1, 2, 1, 3, 1])
    in_a_loop = torch.stack([draw(x[0], seed) for seed in seeds])
    assert torch.vmap(draw, randomness="different")(x, seeds).equal(in_a_loop)

    def nested(outer, inner):
        torch.manual_seed(0)
        return torch.vmap(torch.vmap(draw, randomness=inner), randomness=outer)(x.expand(2, *x.shape))

    for outer in ("same", "error"):
        assert nested(outer, "different").tolist() == [different.tolist()] * 2
    for found, count in [(nested("different", "same"), 2), (nested("different", "different"), 10)]:
        assert len(found.unique()) == count * different[0].numel()
    assert nested("different", "same").diff(dim=1).eq(0).all()
    compiled = torch.compile(torch.vmap(draw, randomness="different"), fullgraph=True, backend="aot_eager")
    assert len(compiled(x).unique()) == different.numel()
    torch.compiler.reset()


@pytest.mark.only("torch", "torch-cuda")
@pytest.mark.parametrize("rows", [(), (3,)])
@pytest.mark.parametrize("form", ["a number", "one for each row"])
def test_different_randomness_needs_no_mapped_argument(kind, rows, form):
    torch = kind.xp
    x, items = torch.zeros(*rows, 20_000, device=kind.device), torch.arange(4)
    seed = 7 if form == "a number" else torch.arange(x[..., 0].numel(), device=kind.device).reshape(rows)

    class Draw(torch.nn.Module):
        def forward(self, x, seed):
            return sample(x, seed=seed, position=0).tokens

    def seeded(function, *arguments):
        torch.manual_seed(0)
        return function(*arguments)

    def unmapped(draw, randomness="different"):
        return torch.vmap(lambda _: draw(x, seed), randomness=randomness)

    with_mapped_logits = seeded(torch.vmap(Draw(), (0, None), randomness="different"), x.expand(4, *x.shape), seed)
    assert len(with_mapped_logits.unique()) == with_mapped_logits.numel()
    for draw in (Draw(), torch.export.export(Draw(), (x, seed)).module()):
        assert seeded(unmapped(draw), items).tolist() == with_mapped_logits.tolist()
    for randomness in ("same", "error"):
        assert unmapped(Draw(), randomness)(items).tolist() == [Draw()(x, seed).tolist()] * 4
    for outer, inner, count in [
        ("different", "different", 8),
        ("different", "same", 2),
        ("same", "different", 4),
        ("error", "different", 4),
    ]:
        found = seeded(torch.vmap(unmapped(Draw(), inner), randomness=outer), items.expand(2, 4))
        assert len(found.unique()) == count * x[..., 0].numel(), (outer, inner)
    compiled = torch.compile(unmapped(Draw()), fullgraph=True, backend="aot_eager")
    assert len(seeded(compiled, items).unique()) == with_mapped_logits.numel()
    torch.compiler.reset()
