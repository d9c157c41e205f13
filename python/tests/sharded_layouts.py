"""Cases of `sharded_ranks.py` for unusual layouts: permuted meshes and other shard orders."""

from dataclasses import replace
from functools import partial

import torch
from sharded_candidates import GATHERING_TOPK, assert_same, mesh_of
from torch.distributed.tensor import DTensor, Replicate, Shard, distribute_tensor

from cluster_topk import route, sample, select, topk

# All shards are equal: on a permuted mesh, `distribute_tensor` itself loses elements of unequal ones.
ROWS, COLUMNS = 4, 100
SEEDS = {"seed": torch.arange(ROWS) + 3, "position": 2}
LENGTHS = torch.tensor([40, 7, 100, 1])
CALLS = [
    partial(topk, k=3),
    partial(topk, k=90),
    partial(GATHERING_TOPK, k=90),
    partial(select, k=3, lengths=LENGTHS, item_counts=True),
    partial(sample, **SEEDS),
    partial(sample, k=5, **SEEDS, temperature=[0.0, 1.0, 0.7, 3.0]),
    partial(sample, top_p=0.9, **SEEDS),
    partial(route, k=2, activation="sigmoid", padding=LENGTHS < 10),
]


def assert_all_calls_as_whole(x, whole):
    assert_same(x.full_tensor(), whole)
    for call in CALLS:
        assert_same([None if each is None else each.full_tensor() for each in call(x)], list(call(whole)))


def assert_gradients_as_whole(x, whole):
    """The oracle is torch's `topk` of the whole tensor."""
    x, whole = x.requires_grad_(), whole.clone().requires_grad_()
    for function, k in (topk, 3), (topk, 90), (GATHERING_TOPK, 90):
        (expected,) = torch.autograd.grad(whole.topk(k).values.square().sum(), whole)
        (found,) = torch.autograd.grad(function(x, k).values.to_local().square().sum(), x)
        assert_same(found.full_tensor(), expected)


def distinct():
    return torch.randperm(ROWS * COLUMNS, generator=torch.manual_seed(0)).view(ROWS, COLUMNS) / 64


def permuted(ranks, placements, _):
    """The meaning of such a tensor is that of `distribute_tensor` and `full_tensor`."""
    whole = distinct()
    x = distribute_tensor(whole, mesh_of(ranks), placements)
    assert_all_calls_as_whole(x, whole)
    assert_gradients_as_whole(x.detach(), whole)
    lengths = distribute_tensor(LENGTHS, x.device_mesh, [Replicate()] * len(placements))
    assert_same(topk(x, 3, lengths=lengths).indices.full_tensor(), topk(whole, 3, lengths=LENGTHS).indices)


def in_reverse_order(whole, mesh, dim):
    """The second axis cuts the dimension first."""
    from torch.distributed.tensor._dtensor_spec import ShardOrderEntry

    own = whole.chunk(2, dim)[mesh.get_local_rank(1)].chunk(2, dim)[mesh.get_local_rank(0)].contiguous()
    x = DTensor.from_local(own, mesh, [Shard(dim)] * 2, shape=whole.shape, stride=whole.stride())
    x._spec = replace(x._spec, shard_order=(ShardOrderEntry(dim, (1, 0)),))
    return x


def other_shard_order(dim, mesh):
    whole = distinct()
    assert_all_calls_as_whole(in_reverse_order(whole, mesh, dim), whole)
    assert_gradients_as_whole(in_reverse_order(whole, mesh, dim), whole)
    x, lengths = distribute_tensor(whole, mesh, [Shard(0)] * 2), in_reverse_order(LENGTHS, mesh, 0)
    assert_same(topk(x, 3, lengths=lengths).indices.full_tensor(), topk(whole, 3, lengths=LENGTHS).indices)


def compiled(x_of, mesh):
    """With Inductor, which must keep the bytes of a message apart."""

    def call(x):
        return *topk(x, 3), *GATHERING_TOPK(x, 90), sample(x, 5, **SEEDS).tokens

    whole = distinct().bfloat16()
    torch.compiler.reset()
    found = torch.compile(call, fullgraph=True)(x_of(whole, mesh))
    assert_same([each.full_tensor() for each in found], list(call(whole)))


def one_candidate_by_inductor(mesh):
    whole = distinct()[0].double()
    torch.compiler.reset()
    found = torch.compile(partial(topk, k=1), fullgraph=True)(distribute_tensor(whole, mesh, [Shard(0), Replicate()]))
    assert_same([each.full_tensor() for each in found], list(whole.topk(1)))


CASES = {
    "a permuted mesh, along dim": partial(permuted, (0, 1, 3, 2), [Shard(1)]),
    "a permuted mesh, along the batch": partial(permuted, (2, 0, 3, 1), [Shard(0)]),
    "a permuted mesh, along both": partial(permuted, ((3, 2), (1, 0)), [Shard(0), Shard(1)]),
    "a permuted mesh, by inductor": partial(
        compiled, lambda whole, _: distribute_tensor(whole, mesh_of(((3, 2), (1, 0))), [Shard(0), Shard(1)])
    ),
    "one candidate, by inductor": one_candidate_by_inductor,
}
if torch.__version__ >= "2.10":
    CASES |= {f"another shard order of dimension {dim}": partial(other_shard_order, dim) for dim in (0, 1)}
# The compiler of older versions may lose the order, also for torch's own functions.
if torch.__version__ >= "2.16":
    CASES["another shard order, by inductor"] = partial(compiled, partial(in_reverse_order, dim=1))
