"""The program that `test_torch_distributed.py` runs: four ranks on the CPU, connected over the loopback interface.

Its arguments are a folder and the name of a group of cases. Each rank writes its results to that folder: for each case,
None or the text of the failure.
"""

import json
import sys
import traceback
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest
import sharded_candidates
import sharded_errors
import sharded_layouts
import sharded_log_softmax
import sharded_uneven
import torch
from sharded_candidates import collectives_of
from sharded_views import check_random_views, check_view, loss
from torch import distributed
from torch.distributed.device_mesh import DeviceMesh, init_device_mesh
from torch.distributed.tensor import DTensor, Partial, Replicate, Shard, distribute_tensor
from torch.distributed.tensor.placement_types import _StridedShard
from torch.testing import assert_close

from cluster_topk import log_softmax_topk, pack_mask, route, sample, select, topk

RANKS = 4
# Older versions gather the tensor for such a view, or refuse it.
HAS_STRIDED_VIEWS = torch.__version__ >= "2.13"
WHOLE = Replicate()
BY_BOTH = Shard(0), Shard(1)


def keys(*shape):
    return torch.randperm(torch.Size(shape).numel(), generator=torch.manual_seed(0)).view(shape) / 32 - 2


def counting(*shape, below):
    return torch.arange(torch.Size(shape).numel()).view(shape) * 3 % below


def check(mesh, call, shape, placements, *, wanted=None, oracle=None, arrays=None):
    """Compares with the call of the whole tensor. Unless other placements are `wanted`, no rank may communicate."""
    whole = keys(*shape).requires_grad_()
    x = distribute_tensor(whole.detach(), mesh, placements).requires_grad_()
    arrays = arrays or {}
    sharded = {name: distribute_tensor(array, mesh, how) for name, (array, how) in arrays.items()}
    expected = (oracle or call)(whole, **{name: array for name, (array, _) in arrays.items()})
    results, collectives = collectives_of(mesh, partial(call, x, **sharded))
    assert collectives == 0 if wanted is None else collectives > 0, collectives
    assert list(results[0].placements) == (wanted or placements)
    assert [each is None for each in results] == [each is None for each in expected]
    for ours, theirs in zip(results, expected, strict=True):
        if ours is None:
            continue
        assert ours.shape == theirs.shape
        assert_close(ours.full_tensor(), theirs)
        if theirs.requires_grad:
            factors = keys(*theirs.shape)
            of_ours = distribute_tensor(factors, mesh, ours.placements)
            (gradient,), collectives = collectives_of(mesh, partial(torch.autograd.grad, ours, x, of_ours))
            assert (list(gradient.placements), collectives) == (placements, 0)
            assert_close(gradient.full_tensor(), *torch.autograd.grad(theirs, whole, factors))


def as_torch(shape, placements, dim=-1, wanted=None):
    ours, theirs = (partial(function, k=2, dim=dim) for function in (topk, torch.topk))
    return partial(check, call=ours, oracle=theirs, shape=shape, placements=placements, wanted=wanted)


def of_rows(function, placements=BY_BOTH, shape=(3, 4, 8), wanted=None, arrays=None, **options):
    call = partial(function, k=2, **options)
    return partial(check, call=call, shape=shape, placements=list(placements), arrays=arrays, wanted=wanted)


def pending_sum(mesh):
    x = DTensor.from_local(keys(3, 8) * (mesh.get_local_rank(0) * 3 - 1), mesh, [Partial(), WHOLE])
    assert_close([each.full_tensor() for each in topk(x, 2)], list(keys(3, 8).topk(2)))


def strided_shards(mesh):
    """As FSDP leaves them on top of tensor parallelism."""
    placements = [_StridedShard(1, split_factor=2), Shard(1)]
    piece = 2 * mesh.get_local_rank(1) + mesh.get_local_rank(0)
    own = keys(8, 4)[:, piece : piece + 1]
    found = select(DTensor.from_local(own, mesh, placements), 2, 0, item_counts=True)
    assert list(found.values.placements) == placements
    assert list(found.item_counts.placements) == [_StridedShard(0, split_factor=2), Shard(0)]
    assert (found.values.shape, found.item_counts.shape) == ((2, 4), (4,))
    assert_close(found.values.to_local(), own.topk(2, 0).values)


def flattened(batch, placements, mesh):
    """Batch and sequence as one dimension, of which a rank then has several pieces."""
    assert check_view(mesh, (batch, 4, 16), placements, lambda w: w.view(-1, 16), dim=1)
    whole = keys(batch, 4, 16).requires_grad_()
    w = distribute_tensor(whole.detach(), mesh, placements).requires_grad_()
    x = w.view(-1, 16)
    (values, _), collectives = collectives_of(mesh, partial(topk, x, 2, lengths=[16] * len(x)))
    assert (values.placements, collectives) == (x.placements, 0)
    # torch cannot undo the view of a dimension that is cut twice, so that has no backward pass.
    if placements[0] != placements[1]:
        (gradient,) = torch.autograd.grad(loss(values.full_tensor()), w)
        assert_close(gradient.full_tensor(), *torch.autograd.grad(loss(whole.view(-1, 16).topk(2).values), whole))


def random_views(shape, _):
    assert check_random_views(init_device_mesh("cpu", shape), range(1, 5))


def pending_collectives(mesh):
    def gathered(whole):
        return distribute_tensor(whole, mesh, [Shard(0), WHOLE]).redistribute(mesh, [WHOLE, WHOLE], async_op=True)

    whole, lengths, bias = keys(4, 8), torch.tensor([1, 8, 3, 5]), keys(8)
    expected = [
        *topk(whole, 2, lengths=lengths, mask=whole > -1.5),
        *route(whole, 2, activation="sigmoid", bias=bias, padding=lengths == 3),
    ]
    for make_x, given, get in (
        (partial(distribute_tensor, whole, mesh, [Shard(0), WHOLE]), gathered, DTensor.full_tensor),
        (partial(distribute_tensor, whole, mesh, [WHOLE, WHOLE]), gathered, DTensor.full_tensor),
        (partial(gathered, whole), gathered, DTensor.full_tensor),
        (whole.clone, lambda array: gathered(array).to_local(), torch.clone),
    ):
        for needs_gradient in (False, True):
            x = make_x().requires_grad_(needs_gradient)
            found = [
                *topk(x, 2, lengths=given(lengths), mask=given(whole > -1.5)),
                *route(x, 2, activation="sigmoid", bias=given(bias), padding=given(lengths == 3)),
            ]
            assert_close([get(each) for each in found], expected)


def outside_the_mesh(_):
    """As in a pipeline, whose other stages run the same program."""
    mesh = DeviceMesh("cpu", [1, 2])

    def described(results):
        return [(each.shape, each.dtype, each.placements, each.requires_grad) for each in results]

    for placement in (Shard(0), Shard(1), WHOLE):
        x = distribute_tensor(keys(3, 8), mesh, [placement]).requires_grad_()
        lengths, bias = distribute_tensor(torch.tensor([8, 2, 5]), mesh, [Shard(0)]), keys(8)
        results = topk(x, 2)
        assert described(results) == described(x.topk(2))
        assert [each.to_local().shape for each in results] == [each.to_local().shape for each in x.topk(2)]
        results += select(x, 9, lengths=lengths, mask=keys(8) < 0, ks=[1, 2, 3], item_counts=True)
        results += route(x, 2, activation="sigmoid", bias=bias, padding=[False] * 3, unpadded_tokens=torch.tensor(2))
        results = [each for each in results if each is not None]
        sum(each.sum() for each in results if each.requires_grad).backward()
        of_ranks = [None] * RANKS
        distributed.all_gather_object(of_ranks, (described(results), x.grad.shape))
        assert of_ranks == [of_ranks[1]] * RANKS
        with pytest.raises(ValueError, match="k is 9"):
            topk(x, 9)


def tensors_as_scalars_outside_the_mesh(_):
    x, one = distribute_tensor(keys(3, 8), DeviceMesh("cpu", [1, 2]), [Shard(1)]), torch.tensor(1)
    assert log_softmax_topk(x, one, temperature=one / 2).indices.shape == (3, 1)
    assert route(x, one, activation="sigmoid", groups=one, best_groups=one).experts.shape == (3, 1)
    assert topk(x, one, always_first=one, fill_index=one, fill_value=one).indices.shape == (3, 1)
    assert sample(x, one, seed=one, position=one, id_offset=one).tokens.shape == (3,)


def without_a_gradient(mesh):
    for mode in (torch.no_grad, torch.inference_mode):
        with mode():
            values, _ = topk(distribute_tensor(keys(4, 8), mesh, [Shard(0), WHOLE]), 2)
            assert_close(values.to_local(), keys(4, 8).topk(2).values.chunk(2)[mesh.get_local_rank(0)])


def gradient_of_a_scale(mesh):
    """That of a plain tensor is the sum of all ranks' rows."""
    whole, scale = keys(4, 8), torch.tensor(2.5, requires_grad=True)
    expected = route(whole, 2, activation="sigmoid", weight_factor=1.0).weights
    weights = route(distribute_tensor(whole, mesh, [Shard(0), WHOLE]), 2, activation="sigmoid", weight_factor=scale)[1]
    assert_close(weights.full_tensor(), expected * 2.5)
    assert_close(torch.autograd.grad(weights.full_tensor().sum(), scale)[0], expected.sum())


def refusals(mesh):
    x = distribute_tensor(keys(4, 8), mesh, [Shard(0), WHOLE])
    # The first two would fit the rows of the first ranks.
    with pytest.raises(ValueError, match=r"lengths has the shape \[3\]: it must be \[4\]"):
        topk(x, 2, lengths=[1, 2, 3])
    with pytest.raises(ValueError, match=r"lengths has the shape \[1\]: it must be \[4\]"):
        topk(x, 2, lengths=torch.tensor([1]))
    with pytest.raises(ValueError, match=r"mask has the shape \[3, 8\]"):
        topk(x, 2, mask=keys(3, 8) > 0)
    with pytest.raises(ValueError, match="fits both dim and the last"):
        topk(distribute_tensor(keys(8, 8), mesh, [Shard(1), WHOLE]), 2, 0, mask=keys(8) > 0)
    with pytest.raises(ValueError, match="k is 9"):
        topk(x, 9)
    with pytest.raises(TypeError, match="unpadded_tokens"):
        route(x, 2, activation="sigmoid", unpadded_tokens=torch.tensor(1.0))
    for call in (
        partial(topk, out=(x, x)),
        partial(select, indices=x),
        partial(route, activation="sigmoid", out=(x, x)),
    ):
        with pytest.raises(TypeError, match="a call with a DTensor writes to no array"):
            call(x, 2)
    with pytest.raises(TypeError, match="bias is a DTensor"):
        route(keys(4, 8), 2, activation="sigmoid", bias=distribute_tensor(keys(8), mesh, [WHOLE, WHOLE]))


ALLOWED = counting(3, 4, 8, below=5) > 0
COUNTS = counting(3, 4, below=5)
CASES = {
    "rows": as_torch((4, 8), [Shard(0), WHOLE]),
    "replicated": as_torch((4, 8), [WHOLE, WHOLE]),
    "uneven, with a rank without rows": as_torch((3, 8), [Shard(0), Shard(0)]),
    "along a middle dimension": as_torch((3, 8, 5), [Shard(2), Shard(0)], dim=1),
    "a sharded row": as_torch((4, 7), [Shard(0), Shard(1)], wanted=[Shard(0), WHOLE]),
    "one sharded row": as_torch((9,), [Shard(0), WHOLE], wanted=[WHOLE, WHOLE]),
    "a pending sum": pending_sum,
    "strided shards": strided_shards,
    "pending collectives": pending_collectives,
    "outside the mesh": outside_the_mesh,
    "tensors as scalars outside the mesh": tensors_as_scalars_outside_the_mesh,
    "without a gradient": without_a_gradient,
    "plain arrays": of_rows(
        topk, lengths=COUNTS, ks=(COUNTS % 3).tolist(), mask=ALLOWED, index_offsets=torch.tensor(5)
    ),
    "sharded arrays": of_rows(topk, arrays={"lengths": (COUNTS, BY_BOTH), "mask": (ALLOWED, [WHOLE] * 2)}),
    "a sharded mask": of_rows(topk, arrays={"lengths": (COUNTS, [WHOLE] * 2), "mask": (ALLOWED, BY_BOTH)}),
    "a broadcast mask": of_rows(topk, mask=ALLOWED[:1]),
    "a mask of fewer dimensions": of_rows(topk, mask=ALLOWED[0]),
    "a mask of one row": of_rows(topk, mask=ALLOWED[0, 0]),
    "words and pages": of_rows(topk, mask=pack_mask(ALLOWED), page_table=counting(3, 4, 2, below=11), page_size=4),
    "tables": of_rows(
        topk, mask=ALLOWED[0], mask_rows=COUNTS % 4, page_table=COUNTS, page_rows=COUNTS % 3, page_size=2
    ),
    "whole groups": of_rows(topk, next_n=2, lengths=COUNTS[:, :2] + 1),
    "divided groups": of_rows(topk, next_n=4, lengths=COUNTS[:, :1] + 3),
    "divided groups with ends": of_rows(topk, next_n=4, starts=COUNTS, ends=(COUNTS[:, :1] + 3).tolist()),
    "sharded groups": of_rows(topk, next_n=2, arrays={"lengths": (COUNTS[:, :2] + 1, BY_BOTH)}),
    "an array that is sharded along one of two axes": of_rows(topk, arrays={"lengths": (COUNTS, [Shard(0), WHOLE])}),
    "all axes": of_rows(topk, [WHOLE, WHOLE], axis=None, arrays={"mask": (ALLOWED, [WHOLE] * 2)}),
    "ragged": of_rows(topk, [WHOLE, WHOLE], (9,), offsets=[0, 1, 9]),
    "counts": of_rows(select, [Shard(1), Shard(2)], (8, 3, 4), dim=0, lengths=COUNTS, item_counts=True),
    "route": of_rows(route, activation="sigmoid", weight_sum=2.5, arrays={"bias": (keys(8), [WHOLE, WHOLE])}),
    "route replicated": of_rows(route, [WHOLE, WHOLE], activation="softmax", padding=COUNTS == 1),
    "route with padding": of_rows(route, activation="softmax", padding=COUNTS == 1, unpadded_tokens=torch.tensor(9)),
    "route of sharded experts": of_rows(route, [Shard(0), Shard(2)], activation="softmax", wanted=[Shard(0), WHOLE]),
    "the gradient of a scale": gradient_of_a_scale,
    "a mask along dim, where a rank's part is square": of_rows(
        topk, [Shard(1), WHOLE], (4, 8), dim=0, mask=keys(4) > -1.5
    ),
    "refusals": refusals,
    **sharded_candidates.CASES,
    **sharded_errors.CASES,
    **sharded_layouts.CASES,
}
if HAS_STRIDED_VIEWS:
    CASES |= {
        "flattened, with one dimension cut twice": partial(flattened, 2, [Shard(1), Shard(1)]),
        "flattened, with both dimensions cut": partial(flattened, 4, [Shard(1), Shard(0)]),
        "random views on one axis": partial(random_views, (4,)),
        "random views on two axes": partial(random_views, (2, 2)),
        "random views on three axes": partial(random_views, (2, 1, 2)),
    }
# Each group is a separate run, which must finish within the time limit of one test.
GROUPS = {"general": CASES, "log-softmax": sharded_log_softmax.CASES, "uneven": sharded_uneven.CASES}


def run_rank(rank, folder, group):
    store = distributed.FileStore(str(folder / "store"), RANKS)
    distributed.init_process_group("gloo", store=store, rank=rank, world_size=RANKS, timeout=timedelta(seconds=120))
    mesh = init_device_mesh("cpu", (2, 2))
    failures = dict.fromkeys(GROUPS[group])
    for name, case in GROUPS[group].items():
        try:
            case(mesh)
        except (Exception, pytest.fail.Exception):
            failures[name] = traceback.format_exc()
    (folder / f"{rank}.json").write_text(json.dumps(failures))
    distributed.barrier()
    distributed.destroy_process_group()


if __name__ == "__main__":
    # The ranks are forked, so that they share the time of the imports.
    torch.multiprocessing.start_processes(run_rank, (Path(sys.argv[1]), sys.argv[2]), RANKS, start_method="fork")
