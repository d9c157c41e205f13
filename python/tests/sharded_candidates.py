"""Cases of `sharded_ranks.py` for tensors that are sharded along `dim`: their results, and the bytes that are sent."""

from functools import cache, partial
from itertools import product

import numpy as np
import pytest
import torch
from torch import distributed
from torch.distributed.device_mesh import DeviceMesh
from torch.distributed.tensor import DTensor, Partial, Replicate, Shard, distribute_tensor
from torch.testing import assert_close
from torch.utils._python_dispatch import TorchDispatchMode

from cluster_topk import sample, select, topk

# For each layout, the ranks of its mesh and the placements of a matrix on that mesh.
LAYOUTS = {
    "two ranks": ((0, 1), [Shard(1)]),
    "three ranks": ((0, 1, 2), [Shard(1)]),
    "four ranks": ((0, 1, 2, 3), [Shard(1)]),
    "two axes": (((0, 1), (2, 3)), [Shard(1), Shard(1)]),
    "divided rows": (((0, 1), (2, 3)), [Shard(0), Shard(1)]),
    "replicas": (((0, 1), (2, 3)), [Shard(1), Replicate()]),
}
ROWS = 5
SEEDS = {"seed": torch.arange(ROWS) + 3, "position": 2}
# The option does not change the results, but makes the ranks exchange their whole shards.
GATHERING_TOPK = partial(topk, always_first=0)
assert_same = partial(assert_close, rtol=0, atol=0, equal_nan=True)


@cache
def mesh_of(ranks):
    return DeviceMesh("cpu", ranks)


def tied(*shape, dtype=torch.float32):
    """Returns a random tensor with many ties, zeros of both signs, and a few non-finite values."""
    generator = torch.manual_seed(sum(shape))
    x = torch.randint(-6, 7, shape, generator=generator) / 2
    odd = torch.tensor([-0.0, torch.nan, -torch.inf])[torch.randint(3, shape, generator=generator)]
    return x.where(torch.rand(shape, generator=generator) > 0.03, odd).to(dtype)


class Sent(TorchDispatchMode):
    """A dispatch mode that records how many bytes this rank passes to each collective."""

    def __init__(self):
        super().__init__()
        self.bytes = []

    def __torch_dispatch__(self, function, types, arguments=(), keywords=None):
        if DTensor in types:
            return NotImplemented
        if "c10d" in function.namespace and any(word in function.__name__ for word in ("all_", "reduce", "broadcast")):
            self.bytes.append(arguments[0].nbytes)
        return function(*arguments, **keywords or {})


def sent_by(call, x):
    """Returns the number of bytes that this rank passes to each collective during `call(x)`."""
    with Sent() as sent:
        call(x)
    return sent.bytes


def collectives_of(mesh, call):
    """The results of a call, and its number of collectives. A dispatch mode would change the way that it takes."""

    def so_far():
        groups = {distributed.group.WORLD, *mesh.get_all_groups()}
        return sum(group._get_sequence_number_for_group() for group in groups)

    before = so_far()
    results = call()
    return results, so_far() - before


def message_bytes(candidates, itemsize):
    """The shard's length with its check number, the values and the columns, each padded to 16 bytes."""
    return 16 + sum(-(-candidates * size // 16) * 16 for size in (itemsize, 4))


def assert_as_whole(call, whole, layout):
    """Returns the `DTensor`, or None on a rank outside the mesh."""
    ranks, placements = LAYOUTS[layout]
    x = distribute_tensor(whole, mesh_of(ranks), placements)
    found, expected = call(x), call(whole)
    assert [None if each is None else (each.shape, each.dtype) for each in found] == [
        None if each is None else (each.shape, each.dtype) for each in expected
    ]
    if x.device_mesh.get_coordinate() is None:
        return None
    for ours, theirs in zip(found, expected, strict=True):
        if ours is not None:
            assert_same(ours.full_tensor(), theirs)
    return x


def assert_sends(call, whole, layout, items, *, has_large_k=False):
    """Checks `call` on a sharded copy of `whole`, and that it sends `items` candidates per row.

    If `items` is None, the call must send its whole shard instead. Before that, and before the candidates of a
    large `k`, the ranks compare one number.
    """
    x = assert_as_whole(call, whole, layout)
    if x is None:
        return
    sent, axes = sent_by(call, x), 2 if layout == "two axes" else 1
    if items is None or has_large_k:
        assert sent[:axes] == [8, 16][:axes], sent
        sent = sent[axes:]
    first = sent[0]
    if items is None:
        assert first >= x.to_local().nbytes, sent
    else:
        assert first == message_bytes(len(x.to_local()) * items, whole.itemsize), sent
        assert len(sent) == axes, sent


CONTRACTS = [
    {},
    {"largest": False, "nans": "last"},
    {"by_magnitude": True, "tie_break": "prefer_larger_index", "index_dtype": torch.int32},
    {"order": "sorted_by_index", "nans": "smallest"},
]


def selections(layout, _):
    for options, dtype in zip(CONTRACTS, (torch.float32, torch.bfloat16, torch.float64, torch.float16), strict=True):
        assert_sends(partial(topk, k=20, **options), tied(ROWS, 1001, dtype=dtype), layout, 20)
    whole = tied(ROWS, 1001)
    wanted = {"values": False, "raw_indices": True, "item_counts": True, "kth_values": True, "better_counts": True}
    assert_sends(partial(select, k=90, **wanted), whole, layout, 90)
    for options in ({"tie_counts": True}, {"mask": whole > 0, "mask_rows": [0] * ROWS}, {"always_last": 1}):
        assert_sends(partial(select, k=20, **options), whole, layout, None)
    for k in (400, 1001, 2048):
        assert_sends(partial(select, k=k, largest=False, item_counts=True), whole, layout, k)
    # Above 2,048, a rank sends whichever takes fewer bytes.
    assert_sends(partial(topk, k=2049), tied(2, 5000), layout, None)
    assert_sends(partial(topk, k=2049), tied(2, 20_000), layout, 2049, has_large_k=True)
    assert_sends(partial(topk, k=3), torch.arange(ROWS * 300).view(ROWS, 300).to(torch.int8), layout, 3)


def weak_contracts(layout, _):
    def in_order(x, **options):
        values, indices = (each.full_tensor() if isinstance(each, DTensor) else each for each in topk(x, 7, **options))
        return indices.sort().values, values.sort().values

    ranks, placements = LAYOUTS[layout]
    whole = torch.randperm(ROWS * 200, generator=torch.manual_seed(0)).view(ROWS, 200)
    x = distribute_tensor(whole, mesh_of(ranks), placements)
    if x.device_mesh.get_coordinate() is not None:
        for options in ({"sorted": False}, {"determinism": "not_guaranteed"}, {"tie_break": "unspecified"}):
            assert_same(in_order(x, **options), in_order(whole))


def draws(layout, _):
    for dtype in (torch.float32, torch.bfloat16):
        whole = tied(ROWS, 1001, dtype=dtype)
        whole[1], whole[2, 300:] = -torch.inf, torch.nan
        temperatures = [0.0, 1.0, 0.7, 3.0, torch.inf]
        for options, items in [
            ({"k": 20, "top_p": 0.9, "min_p": 0.1, "survivors": True, "log_probabilities": "survivors"}, 20),
            ({"ks": [1, 30, 2, 7, 30], "max_k": 30, "temperature": temperatures, "id_offset": 77}, 30),
            ({"temperature": temperatures}, 1),
            ({"k": -1, "id_offset": 2**31 - 1002}, 1),
            ({"k": 1001, "top_p": 0.9, "survivors": True}, 1001),
            ({"ks": [0, 3, -1, 1001, 1200], "max_k": 1200, "survivors": True}, 1200),
            ({"top_p": 0.9}, None),
            ({"ks": [0, 3, 0, 3, 3]}, None),
            ({"k": 20, "top_p": 0.1, "top_p_among": "vocabulary"}, None),
            ({"top_p": 0.9, "log_probabilities": "vocabulary"}, None),
            ({"log_probabilities": "survivors"}, None),
            ({"k": 20, "mask": whole < 2}, 20),
            ({"k": 20, "ids": torch.arange(1001).flip(0)}, None),
            ({"k": 20, "ids": torch.arange(ROWS * 1001).view(ROWS, 1001)}, None),
        ]:
            assert_sends(partial(sample, **SEEDS, **options), whole, layout, items)
        assert_sends(partial(sample, **SEEDS, k=2049), whole, layout, 1, has_large_k=True)


def short_and_empty_shards(_):
    """Four ranks have 3, 3, 3 and 0 of nine keys, and 5, 5, 5 and 2 of 17."""
    for (length, k), layout in product([(9, 1), (17, 3)], ["four ranks", "two axes"]):
        whole = tied(ROWS, length, dtype=torch.float64)
        assert_sends(partial(topk, k=k, largest=False), whole, layout, k)
    for options in ({}, {"k": 1}):
        assert_sends(partial(sample, **SEEDS, **options), tied(ROWS, 9), "four ranks", 1)
    # One of the two halves of the mesh has no row.
    assert_sends(partial(topk, k=2), tied(1, 100), "divided rows", 2)
    assert_sends(partial(sample, seed=[1], position=0), tied(1, 100), "divided rows", 1)


def gradients(layout, _):
    ranks, placements = LAYOUTS[layout]
    for length, k in (301, 20), (9, 1):
        whole = torch.randperm(ROWS * length, generator=torch.manual_seed(0)).view(ROWS, length).float()
        x = distribute_tensor(whole, mesh_of(ranks), placements).requires_grad_()
        if x.device_mesh.get_coordinate() is None:
            continue
        values, indices = topk(x, k)
        factors = torch.arange(1.0, ROWS * k + 1).view(ROWS, k)
        of_values = distribute_tensor(factors, x.device_mesh, values.placements)
        with Sent() as sent:
            (gradient,) = torch.autograd.grad(values, x, of_values)
        assert (list(gradient.placements), sent.bytes) == (placements, [])
        assert_same(indices.full_tensor(), whole.topk(k).indices)
        assert_same(gradient.full_tensor(), torch.zeros_like(whole).scatter(1, whole.topk(k).indices, factors))
        assert sent_by(partial(topk, k=k), x)[0] == message_bytes(len(x.to_local()) * k, 4)


def second_derivatives(_):
    whole = torch.randperm(ROWS * 101, generator=torch.manual_seed(0)).view(ROWS, 101).float().requires_grad_()
    x = distribute_tensor(whole.detach(), mesh_of((0, 1, 2, 3)), [Shard(1)]).requires_grad_()

    def second(function, x):
        values = function(x, 3).values
        (gradient,) = torch.autograd.grad(values.square().sum(), x, create_graph=True)
        return torch.autograd.grad(gradient.square().sum(), x)[0]

    for function in (topk, GATHERING_TOPK):
        assert_same(second(function, x).full_tensor(), second(torch.topk, whole))


def numpy_scalars(_):
    whole, layout = tied(ROWS, 1001), "four ranks"
    for options, items in [
        ({"k": np.int64(50)}, 50),
        ({"k": torch.tensor(50), "top_p": np.float32(1), "top_p_among": "vocabulary"}, 50),
        ({"ks": [3] * ROWS, "max_k": np.int32(9), "survivors": np.True_}, 9),
        ({"top_p": np.float32(1), "min_p": np.float16(0), "survivors": np.False_}, 1),
        ({"k": np.int8(0), "id_offset": np.uint32(7), "temperature": np.float32(0.5)}, 1),
    ]:
        assert_sends(partial(sample, **SEEDS, **options), whole, layout, items)
    assert_sends(partial(topk, k=np.int64(50)), whole, layout, 50)
    assert_sends(partial(select, k=np.uint8(50)), whole, layout, 50)


def other_dimensions(mesh):
    whole = tied(3, 200, 5)
    x = distribute_tensor(whole, mesh, [Shard(1), Shard(2)])
    for ours, theirs in zip(topk(x, 4, 1), topk(whole, 4, 1), strict=True):
        assert (ours.placements, ours.to_local().is_contiguous()) == ((Replicate(), Shard(2)), True)
        assert_same(ours.full_tensor(), theirs)
    assert sent_by(partial(topk, k=4, dim=1), x) == [message_bytes(x.to_local()[:, :4].numel(), 4)]
    row = distribute_tensor(whole.flatten(), mesh, [Shard(0), Shard(0)])
    for k in (None, 9):
        draw = partial(sample, k=k, seed=1, position=0)
        assert_same(draw(row).tokens.full_tensor(), draw(whole.flatten()).tokens)
    # An axis of one rank divides no rows, so one seed will do.
    draw = partial(sample, k=9, seed=1, position=0)
    x = distribute_tensor(whole[..., 0], mesh_of(((0, 1, 2, 3),)), [Shard(0), Shard(1)])
    assert_same(draw(x).tokens.full_tensor(), draw(whole[..., 0]).tokens)
    pending = DTensor.from_local(torch.arange(100.0) + 100 * mesh.get_local_rank(1), mesh, [Partial(), Shard(0)])
    assert [each.full_tensor().tolist() for each in topk(pending, 2)] == [[398, 396], [199, 198]]


def refusals(mesh):
    """On all ranks, or some would wait for the others."""
    x = distribute_tensor(tied(4, 100), mesh, [Shard(0), Shard(1)])
    for seed in (1, torch.tensor(1)):
        with pytest.raises(ValueError, match=r"divided among the ranks: pass an array of seeds with the shape \[4\]"):
            sample(x, 2, seed=seed, position=0)
    draw = partial(sample, x, seed=[1, 2, 3, 4], position=0)
    for options, text in [
        ({"id_offset": 2**31 - 90}, "an id"),
        ({"k": 2, "id_offset": -1}, "id_offset"),
        ({"temperature": -1.0}, "temperature"),
        ({"k": 2, "top_p": [0.5] * 3}, "top_p has the shape"),
        ({"ks": [3] * 4, "max_k": 2}, "k"),
    ]:
        with pytest.raises(ValueError, match=text):
            draw(**options)
    with pytest.raises(TypeError, match="gradient"):
        sample(x.requires_grad_(), 2, seed=[1, 2, 3, 4], position=0, survivors=True)


def compiled(mesh):
    def call(x):
        return *topk(x, 3), sample(x, 5, **SEEDS).tokens, sample(x, **SEEDS).tokens

    whole = torch.randn(ROWS, 101, generator=torch.manual_seed(0))
    x = distribute_tensor(whole, mesh, [Shard(0), Shard(1)])
    found = torch.compile(call, fullgraph=True, backend="aot_eager")(x)
    assert_same([each.full_tensor() for each in found], list(call(whole)))


def compiled_gradients(mesh):
    def call(x):
        return topk(x, 3).values, GATHERING_TOPK(x, 90).values

    whole = torch.randn(ROWS, 101, generator=torch.manual_seed(0), requires_grad=True)
    x = distribute_tensor(whole.detach(), mesh, [Shard(0), Shard(1)]).requires_grad_()
    found = torch.compile(call, fullgraph=True, backend="aot_eager")(x)
    (gradient,) = torch.autograd.grad(sum(each.to_local().square().sum() for each in found), x)
    expected = sum(whole.topk(k).values.square().sum() for k in (3, 90))
    assert_same(gradient.full_tensor(), *torch.autograd.grad(expected, whole))


ON_ONE_LAYOUT = [short_and_empty_shards, other_dimensions, numpy_scalars, refusals, compiled, compiled_gradients]
# In older versions `to_local` may have no second derivative.
if torch.__version__ >= "2.16":
    ON_ONE_LAYOUT.append(second_derivatives)
CASES = {
    f"{case.__name__} of split rows, on {layout}": partial(case, layout)
    for case, layout in product((selections, weak_contracts, draws, gradients), LAYOUTS)
} | {f"split rows: {case.__name__}": case for case in ON_ONE_LAYOUT}
