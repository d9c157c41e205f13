"""Compares the adapters' functions on CUDA tensors with torch on the CPU.

The servers' own code would need its compiled kernels for CUDA tensors, so `test_sglang.py` and `test_vllm.py` use only
CPU tensors.
"""

import runpy
import sys
from types import SimpleNamespace

import pytest
import torch
from adapters import as_sets, by_expert, complaints, ints, logged, scores
from torch.testing import assert_close

from cluster_topk import sample
from cluster_topk.integrations import _filter, _order, _replacement, _sampler, sglang, vllm

pytestmark = pytest.mark.only("torch-cuda")
K = 16
SELECTOR = SimpleNamespace(_backend="auto")


def best_places(x, lengths):
    """Ascending, with the padding in front."""
    values, places = x.masked_fill(torch.arange(x.shape[1]) >= lengths[:, None], -torch.inf).topk(K)
    return places.where(values > -torch.inf, -1).sort().values


def test_a_graph_of_vllms_decode_serves_longer_rows(kind):
    x, lengths, longer = scores(3, 256), ints(40, 0, 9), ints(256, 130, 17)
    on_gpu, out = (x.cuda(), lengths.cuda()), torch.empty(3, K, dtype=torch.int32, device="cuda")
    with logged() as lines:
        vllm.forward(SELECTOR, *on_gpu, 1, out, K, 40)
    assert as_sets(out.cpu()) == best_places(x, lengths).tolist()
    assert any(line.startswith("loading the kernels of the indexer") and "cuda:0" in line for line in lines)
    graph = torch.cuda.CUDAGraph()
    with torch.cuda.graph(graph):
        vllm.forward(SELECTOR, *on_gpu, 1, out, K, 40)
    on_gpu[1].copy_(longer)
    graph.replay()
    assert as_sets(out.cpu()) == best_places(x, longer).tolist()


@pytest.mark.parametrize("order", ["any", "ascending"])
def test_sglangs_pages_on_another_stream(kind, monkeypatch, order):
    monkeypatch.setattr(_order, "_chosen_order", order)
    x, lengths, table = scores(2, 256), ints(250, 9), ints([7, 2, 5, 0], [1, 3, 4, 6])
    with torch.cuda.stream(torch.cuda.Stream()):
        out = torch.empty(2, K, dtype=torch.int32, device="cuda")
        sglang.topk_transform_paged_v2(x.cuda()[:, :250], lengths.cuda(), table.cuda(), out, 64, None)
        found = out.cpu()
    places = best_places(x, lengths)
    slots = table.gather(1, places.clamp(min=0) // 64) * 64 + places % 64
    assert as_sets(found) == slots.where(places >= 0, -1).sort().values.tolist()


def test_routers(kind):
    x = scores(4, 32)
    best, their_experts = x.softmax(-1).topk(2)
    wanted = by_expert(best / best.sum(-1, keepdim=True), their_experts)
    weights, experts = torch.empty(4, 2, device="cuda"), torch.empty(4, 2, dtype=torch.int32, device="cuda")
    vllm.topk_softmax(weights, experts, None, x.cuda(), renormalize=True)
    for found in ((weights, experts), sglang.moe_fused_gate(x.cuda(), None, 2, "softmax").result):
        assert_close(by_expert(*(each.cpu() for each in found)), wanted)


def test_a_filter_and_a_draw(kind):
    x = scores(2, 100)
    kept = _filter.apply_filters(x.cuda(), ks=ints(1, 3).cuda())
    assert_close(kept.cpu(), x.where(x >= x.topk(3).values[[0, 1], [0, 2]][:, None], -torch.inf))
    tokens = _sampler.sample_tokens(x.cuda(), 3, ks=ints(1, 1).cuda())
    assert tokens.tolist() == x.argmax(-1).tolist()


@pytest.fixture(params=["eager", pytest.param("graph", marks=pytest.mark.real_gpu("it captures kernels of torch"))])
def repeatable(request):
    """Turns a call into one that runs it again, or replays its graph."""

    def captured(call):
        call()
        with torch.cuda.graph(graph := torch.cuda.CUDAGraph()):
            result = call()
        return lambda: graph.replay() or result

    return captured if request.param == "graph" else lambda call: call


@pytest.fixture
def sglangs_forward(monkeypatch):
    """The adapter's function, beside a stand-in for the module of SGLang whose class it extends."""
    layers = SimpleNamespace(sampler=SimpleNamespace(Sampler=object))
    monkeypatch.setitem(sys.modules, "sglang.srt.layers", layers)
    return runpy.run_module("cluster_topk.integrations._sglang_sampler")["_forward"]


@pytest.mark.parametrize(("ks", "most_k"), [((50, 20, 1), 50), ((2**30, 20, 1), None), (None, None)])
def test_sglangs_seeded_draw_gives_the_tokens_of_the_cpu(kind, repeatable, sglangs_forward, ks, most_k):
    x, seeds, temperatures = scores(3, 9000), torch.tensor([7, -3, 0]), torch.tensor([0.8, 1.3, 1])
    rule = {} if ks is None else {"ks": ints(*ks), "top_p": torch.tensor([0.9, 1, 1])}
    batch = SimpleNamespace(
        facts=SimpleNamespace(need_top_k=bool(rule), need_top_p=bool(rule), need_min_p=False, max_top_k=most_k),
        sampling_seeds=seeds.cuda(),
        temperatures=temperatures[:, None].cuda(),
        sampling_mask_batch_indices=None,
        **({"top_ks": rule["ks"].cuda(), "top_ps": rule["top_p"].cuda()} if rule else {}),
    )
    own = SimpleNamespace(rl_on_policy_target=None, _sync_token_ids_across_tp=lambda tokens, batch: None)
    output, positions = SimpleNamespace(next_token_logits=x.cuda()), ints(0, 0, 0).cuda()
    draw = repeatable(lambda: sglangs_forward(own, output, batch, False, [], [], positions).result)
    for position in ([4, 9, 0], [5, 10, 1]):
        positions.copy_(ints(*position))
        expected = sample(x, seed=seeds, position=position, temperature=temperatures, top_p_among="vocabulary", **rule)
        assert draw().tolist() == expected.tokens.tolist()


def test_vllms_draw_has_new_tokens_each_time(kind, repeatable):
    x = torch.cat([scores(3, 9000), torch.full((1, 9000), torch.nan)])
    logits, k, p = x.cuda(), ints(1, 500, 9000, 9000).cuda(), torch.tensor([1, 1, 0.9, 1]).cuda()
    draw, found = repeatable(lambda: vllm.flashinfer_sample(logits, k, p).result), []
    for _ in range(2):
        found.append(draw().tolist())
        assert (found[-1][0], found[-1][3]) == (x[0].argmax(), 0)
        assert found[-1][1] in x[1].topk(500).indices
    assert found[0] != found[1]


def test_a_check_compares_on_the_gpu_but_not_in_a_graph(kind, monkeypatch):
    def original(*arguments):
        return weights, experts

    x = scores(4, 32)
    best, their_experts = x.sigmoid().topk(2)
    x, weights, experts = x.cuda(), (best / best.sum(-1, keepdim=True)).cuda(), their_experts.int().cuda()
    gate = _replacement.make_replacement("the gate", sglang.moe_fused_gate, original)
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    with logged() as lines:
        gate(x, None, 2)
        assert "the gate: 0 of 1 checked calls have differed" in lines
        with torch.cuda.graph(torch.cuda.CUDAGraph()):
            gate(x, None, 2)
    (complaint,) = complaints(lines)
    assert "cannot compare in a CUDA graph" in complaint


@pytest.mark.skipif(torch.cuda.device_count() < 2, reason="it needs two GPUs")
def test_the_gpu_of_the_scores_tells_whether_a_call_is_recorded(kind, monkeypatch):
    x, lengths, longer = scores(3, 256), ints(40, 0, 9), ints(256, 130, 17)
    on_gpu, out = (x.to("cuda:1"), lengths.to("cuda:1")), torch.empty(3, K, dtype=torch.int32, device="cuda:1")
    arguments = SELECTOR, *on_gpu, 1, out, K, 40
    vllm.forward(*arguments)
    checked = _replacement.make_replacement("the indexer", vllm.forward, lambda *arguments: None)
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    beside, stream, graph = x.to("cuda:0"), torch.cuda.Stream(1), torch.cuda.CUDAGraph()
    with logged() as lines, torch.cuda.device(1), torch.cuda.graph(graph, stream=stream):
        assert not _replacement.is_captured_or_compiled(beside)
        with torch.cuda.device(0):
            vllm.forward(*arguments)
            checked(*arguments)
    (complaint,) = complaints(lines)
    assert "cannot compare in a CUDA graph" in complaint
    on_gpu[1].copy_(longer)
    graph.replay()
    assert as_sets(out.cpu()) == best_places(x, longer).tolist()
