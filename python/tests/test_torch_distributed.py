"""Tests calls on a `DTensor`. The cases that need several ranks are in `sharded_ranks.py`."""

import json
from contextlib import nullcontext
from functools import cache

import pytest
import sharded_ranks
import torch
from process import python
from sharded_candidates import sent_by
from test_torch import assert_equal, distinct
from torch import distributed
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.tensor import DTensor, Replicate, Shard
from torch.distributed.tensor.placement_types import _StridedShard
from torch.utils.flop_counter import FlopCounterMode

from cluster_topk import (
    Accumulator,
    _native,
    filter_logits,
    merge,
    pack_mask,
    plan,
    route,
    sample,
    sparsify,
    token_mask,
    topk,
    topk_packed,
)

pytestmark = pytest.mark.only("torch", "torch-cuda")


@pytest.fixture(scope="module")
def failures(tmp_path_factory):
    @cache
    def of_group(group):
        folder = tmp_path_factory.mktemp("ranks")
        variables = {"GLOO_SOCKET_IFNAME": "lo", "CUDA_VISIBLE_DEVICES": "", "OMP_NUM_THREADS": "1"}
        return python(sharded_ranks.__file__, folder, group, **variables), folder

    return of_group


@pytest.mark.only("torch")
@pytest.mark.parametrize(
    ("group", "case"), [(group, case) for group, cases in sharded_ranks.GROUPS.items() for case in cases]
)
def test_on_four_ranks(failures, group, case):
    done, folder = failures(group)
    assert done.returncode == 0, done.stderr
    for rank in range(sharded_ranks.RANKS):
        of_rank = json.loads((folder / f"{rank}.json").read_text())
        assert of_rank[case] is None, of_rank[case]


@pytest.fixture
def first_of_two_ranks(kind):
    """A mesh whose other rank does not exist."""
    from torch.testing._internal.distributed.fake_pg import FakeStore

    distributed.init_process_group("fake", store=FakeStore(), rank=0, world_size=2)
    yield init_device_mesh(kind.device, (2,))
    distributed.destroy_process_group()


@pytest.mark.parametrize("rows", [4, 3])
def test_compiled(kind, first_of_two_ranks, rows):
    def call(x, lengths):
        return *topk(x, 2, lengths=lengths), route(x, 2, activation="sigmoid").weights

    own, lengths = (distinct(kind, 2, 8) / 4).requires_grad_(), kind.put([3, 8, 5, 5][:rows])
    x = DTensor.from_local(own, first_of_two_ranks, [Shard(0)], shape=torch.Size((rows, 8)), stride=(8, 1))
    torch._dynamo.reset()
    results = torch.compile(call, fullgraph=True, backend="aot_eager")(x.detach().requires_grad_(), lengths)
    assert [(each.shape, each.placements) for each in results] == [((rows, 2), (Shard(0),))] * 3
    assert_equal([each.to_local() for each in results], call(own, lengths[:2]))
    assert [each.requires_grad for each in results] == [True, False, True]


@pytest.mark.skipif(torch.__version__ < "2.13", reason="the compiler takes no strided shard")
def test_compiled_code_leaves_the_graph_for_strided_shards(kind, first_of_two_ranks):
    def call(x):
        return topk(x, 2).values, route(x, 2, activation="identity").weights

    own = distinct(kind, 2, 8)
    x = DTensor.from_local(own, first_of_two_ranks, [_StridedShard(0, split_factor=2)])
    torch._dynamo.reset()
    results = torch.compile(call, backend="eager")(x)
    assert [each.placements for each in results] == [x.placements] * 2
    assert_equal([each.to_local() for each in results], [own.topk(2).values] * 2)


# By the name in the error, a call for plain keys `x` and the function that makes a `DTensor`.
REFUSED = [
    ("x", lambda x, sharded: sparsify(sharded(x), 2)),
    ("x", lambda x, sharded: topk_packed(sharded(x[0]), 2, offsets=[0, 8])),
    ("x", lambda x, sharded: Accumulator(2).add(sharded(x))),
    ("x", lambda x, sharded: plan(sharded(x), 2)),
    ("logits", lambda x, sharded: filter_logits(sharded(x), 2)),
    ("logits", lambda x, sharded: filter_logits(sharded(x), 2, min_tokens_to_keep=3)),
    ("values", lambda x, sharded: merge(sharded(x), sharded(x.long()), 2, largest=True)),
    ("values", lambda x, sharded: merge([topk(x, 2), topk(sharded(x), 2)], 2, largest=True, id_offsets=0)),
    ("allowed", lambda x, sharded: pack_mask(sharded(x > 3))),
    ("tokens", lambda x, sharded: token_mask(sharded(x.long()), 20, allowed=True)),
    ("ids", lambda x, sharded: merge(x, sharded(x.long()), 2, largest=True)),
    ("lengths", lambda x, sharded: topk(x, 2, lengths=sharded(x[:, 1].long()))),
    ("mask", lambda x, sharded: sparsify(x, 2, mask=sharded(x > 3))),
    ("temperature", lambda x, sharded: sample(x, seed=0, position=0, temperature=sharded(x[:, 0]))),
    ("out", lambda x, sharded: filter_logits(x, 2, out=sharded(x))),
]


@pytest.mark.parametrize("in_mode", [False, True])
@pytest.mark.parametrize(("name", "call"), REFUSED)
def test_the_other_functions_and_arguments_refuse_it(kind, first_of_two_ranks, name, call, in_mode):
    def sharded(x):
        return DTensor.from_local(x, first_of_two_ranks, [Replicate()])

    # In a mode, a call takes the operator.
    mode = FlopCounterMode(display=False) if in_mode else nullcontext()
    with mode, pytest.raises(TypeError, match=rf"{name} is a DTensor.*to_local\(\)"):
        call(distinct(kind, 2, 8), sharded)


@pytest.mark.parametrize("determinism", ["run_to_run", "not_guaranteed", "gpu_to_gpu"])
def test_only_replicas_get_the_contract_that_holds_across_devices(kind, first_of_two_ranks, monkeypatch, determinism):
    native_topk, contracts = _native.topk, []

    def recording(framework, arguments, out):
        contracts.append((arguments[-1]["determinism"], arguments[-1]["tie_break"]))
        return native_topk(framework, arguments, out)

    monkeypatch.setattr(_native, "topk", recording)
    for placement in (Replicate(), Shard(0)):
        x = DTensor.from_local(distinct(kind, 2, 8), first_of_two_ranks, [placement])
        topk(x, 2, determinism=determinism, tie_break="unspecified")
    assert contracts == [("gpu_to_gpu", "prefer_smaller_index"), (determinism, "unspecified")]


@pytest.mark.only("torch-cuda")
def test_replicas_get_one_order_whatever_the_contract(kind, first_of_two_ranks):
    x = distinct(kind, 2, 3000)
    values, _ = topk(DTensor.from_local(x, first_of_two_ranks, [Replicate()]), 100, sorted=False)
    assert torch.equal(values.to_local(), x.topk(100).values)
    assert not torch.equal(topk(x, 100, sorted=False).values, values.to_local())


@pytest.mark.only("torch-cuda")
def test_a_gpu_sends_nothing_for_sharded_numbers(kind, first_of_two_ranks):
    x, lengths = distinct(kind, 2, 8), kind.put([3, 8])
    sharded = [DTensor.from_local(each, first_of_two_ranks, [Shard(0)]) for each in (x, lengths)]
    assert sent_by(lambda x: topk(x, 2, lengths=sharded[1]), sharded[0]) == []


@pytest.mark.only("torch-cuda")
def test_an_uneven_shard_on_a_gpu(kind, first_of_two_ranks):
    def sharded(width):
        own = torch.arange(float(width)).cuda()
        return DTensor.from_local(own, first_of_two_ranks, [Shard(0)], shape=torch.Size([100]), stride=(1,))

    # The rank that does not exist answers with this rank's message.
    assert topk(sharded(50), 1).indices.to_local().tolist() == [49]
    assert topk(sharded(64), 2).indices.to_local().tolist() == [63, 127]
    with pytest.raises(ValueError, match=r"torch\.chunk gives.*the size 100, and the shard has the size 64"):
        sample(sharded(64), seed=0, position=0)
