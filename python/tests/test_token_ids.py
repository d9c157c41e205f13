"""Tests that `sample` with `ids` or an `id_offset` returns the same token as it would for the whole row."""

import tracemalloc

import numpy as np
import pytest

from cluster_topk import Accumulator, merge, sample, topk

DRAW = {"seed": 7, "position": 3, "temperature": 0.8}
FILTERS = {"top_p": 0.9, "survivors": True, "log_probabilities": "survivors"}


def logits(*shape):
    """With many ties."""
    return np.random.default_rng(0).standard_normal(shape, "float32").round(1)


def test_the_merged_best_of_shards(kind):
    whole, starts = logits(2, 3, 900), [0, 20, 500]
    parts = [topk(kind.put(part), min(50, part.shape[-1])) for part in np.split(whole, starts[1:], -1)]
    values, ids = merge(parts, 50, largest=True, id_offsets=starts)
    expected = kind.lists(sample(kind.put(whole), 50, **DRAW, **FILTERS))
    assert kind.lists(sample(values, ids=ids, **DRAW, **FILTERS)) == expected


@pytest.mark.parametrize("dtype", ["int64", "int32", "uint32", "list"])
def test_a_reduced_vocabulary_with_an_empty_place(kind, dtype):
    whole, ids = logits(20, 300), np.array([5, 9, -1, 100, 299])
    reduced = whole[:, ids]
    reduced[:, 2] = 99
    given = ids.tolist() if dtype == "list" else kind.put(ids.astype(dtype))
    expected = sample(kind.put(whole), mask=kind.put(np.isin(np.arange(300), ids)), **DRAW).tokens
    assert kind.get(sample(kind.put(reduced), ids=given, **DRAW).tokens).tolist() == kind.get(expected).tolist()


@pytest.mark.parametrize("dtype", ["int64", "int32", "uint32"])
@pytest.mark.parametrize("step", [1, 2])
def test_a_broadcast_row_of_ids(kind, dtype, step):
    whole, ids = logits(2, 3, 40), np.r_[-1, np.arange(40 * step - 1, 0, -1)].astype(dtype)
    broadcast = kind.xp.broadcast_to(kind.put(ids)[::step], whole.shape)
    copied = kind.put(np.broadcast_to(ids[::step], whole.shape))
    for call in (
        lambda x, ids: sample(x, 9, ids=ids, **DRAW, **FILTERS),
        lambda x, ids: Accumulator(5).add(x, ids=ids),
    ):
        assert kind.lists(call(kind.put(whole), broadcast)) == kind.lists(call(kind.put(whole), copied))


def most_bytes(kind, call):
    """The largest array that the framework allocates during a call, or for NumPy a bound of it."""
    if kind.is_torch:
        with kind.xp.autograd.profiler.profile(profile_memory=True) as profile:
            call()
        return max(event.cpu_memory_usage for event in profile.function_events)
    tracemalloc.start()
    try:
        call()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.only("numpy", "torch")
@pytest.mark.parametrize("dtype", ["int64", "int32"])
def test_a_broadcast_row_of_ids_is_not_copied_for_each_row(kind, dtype):
    x, ids = kind.put(logits(64, 5000)), kind.put(np.arange(5000), dtype)
    broadcast = kind.xp.broadcast_to(ids, x.shape)
    calls = [lambda: sample(x, 5, ids=broadcast, **DRAW), lambda: Accumulator(5).add(x, ids=broadcast)]
    if kind.is_torch:
        mapped = kind.xp.vmap(lambda x: sample(x, 5, ids=ids, seed=kind.xp.ones(x.shape[:-1]).long(), position=0)[0])
        calls += [lambda: mapped(x), lambda: mapped(x.view(8, 8, -1)), lambda: kind.xp.vmap(mapped)(x.view(8, 8, -1))]
    for call in calls:
        # The first call may import modules.
        call()
        assert most_bytes(kind, call) < 2 * 5000 * 8


def test_the_winners_of_shards(kind):
    whole = logits(30, 6000)
    ids = [kind.get(sample(kind.put(whole[:, at : at + 5000]), id_offset=at, **DRAW).tokens) for at in (0, 5000)]
    ids = np.stack(ids, -1)
    found = sample(kind.put(np.take_along_axis(whole, ids, -1)), ids=kind.put(ids), **DRAW).tokens
    assert kind.get(found).tolist() == kind.get(sample(kind.put(whole), **DRAW).tokens).tolist()


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({"ids": [1, 2]}, ValueError, r"ids has the shape \[2\]"),
        ({"ids": [1, 2, -2]}, ValueError, "an id.* is -2"),
        ({"ids": [1, 2, 2**31 - 2], "id_offset": 1}, ValueError, "an id.* is 2147483647"),
        ({"ids": [0.5, 1, 2]}, TypeError, "ids"),
        ({"id_offset": 2**31 - 3}, ValueError, "an id.* is 2147483647"),
        ({"id_offset": -1}, ValueError, "id_offset"),
        ({"id_offset": [1, 2]}, TypeError, "id_offset"),
    ],
)
def test_wrong_ids(kind, options, error, text):
    with pytest.raises(error, match=text):
        sample(kind.put(logits(2, 3)), **options, **DRAW)


@pytest.mark.only("torch", "torch-cuda")
def test_compiled_exported_and_mapped(kind, tmp_path):
    torch = kind.xp

    class Draws(torch.nn.Module):
        def forward(self, x, shared):
            values, ids = topk(x, 9)
            return [
                sample(values, ids=ids, **DRAW).tokens,
                sample(x, ids=shared, **DRAW).tokens,
                sample(x, id_offset=x.shape[-1], **DRAW).tokens,
            ]

    def expected(x):
        behind = torch.cat([torch.full_like(x, -torch.inf), x], -1)
        return kind.lists([sample(x, 9, **DRAW).tokens, *[sample(behind, **DRAW).tokens] * 2])

    def given(length):
        return kind.put(logits(4, length)), kind.put(np.arange(length, 2 * length))

    torch.compiler.reset()
    length = torch.export.Dim("length", min=10, max=9999)
    exported = torch.export.export(Draws(), given(50), dynamic_shapes=({1: length}, {0: length}))
    torch.export.save(exported, tmp_path / "draws.pt2")
    compiled = torch.compile(Draws(), fullgraph=True, dynamic=True, backend="aot_eager")
    for program in (compiled, torch.export.load(tmp_path / "draws.pt2").module()):
        for x, shared in (given(50), given(77)):
            assert kind.lists(program(x, shared)) == expected(x)

    batch, shared = kind.put(logits(3, 4, 50)), given(50)[1]
    for items in (batch, batch[:, 0]):
        in_a_loop = [list(each) for each in zip(*map(expected, items), strict=True)]
        assert kind.lists(torch.vmap(Draws(), (0, None))(items, shared)) == in_a_loop
        assert kind.lists(torch.vmap(Draws())(items, shared.expand(3, -1))) == in_a_loop
    with pytest.raises(ValueError, match=r"ids has the shape \[\]"):
        torch.vmap(lambda x, ids: sample(x, ids=ids, **DRAW).tokens)(kind.put(logits(50, 50)), shared)
    # With a seed for each row the batch is one call.
    seeds = kind.put(np.arange(4))
    found = torch.vmap(lambda x: sample(x, ids=shared, seed=seeds, position=0).tokens)(batch)
    assert found.tolist() == [sample(x, id_offset=50, seed=seeds, position=0).tokens.tolist() for x in batch]
