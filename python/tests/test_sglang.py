"""The adapter for SGLang, through its own loader and functions, against its own torch and Triton code on the CPU.

The tests stand in for its compiled top-k module, and for the groups and settings of a server.
"""

import importlib
import inspect
import os
import sys
from types import SimpleNamespace

os.environ["TRITON_INTERPRET"] = "1"

import pytest
import torch
from adapters import as_sets, by_expert, complaints, ints, logged, on_emulated_gpu, scores
from sglang.srt import plugins
from sglang.srt.layers import sampler
from sglang.srt.layers.attention.dsv4 import indexer
from sglang.srt.layers.logits_processor import LogitsProcessorOutput
from sglang.srt.layers.moe import topk as moe
from sglang.srt.sampling.sampling_batch_info import SamplingBatchInfo, SamplingFacts
from sglang.srt.sampling.sampling_params import TOP_K_ALL
from torch.testing import assert_close

pytestmark = pytest.mark.only("torch")
kernels = importlib.import_module("sglang.kernels.ops.attention.dsv4.topk")
gate = importlib.import_module("sglang.kernels.ops.moe.moe_fused_gate")
# SGLang would replace them in the globals of this module, too.
THEIR = SimpleNamespace(gate=gate.moe_fused_gate, paged=kernels.topk_transform_paged_v2)


@pytest.fixture(scope="module", autouse=True)
def loaded():
    def load():
        plugins._plugins_loaded = False
        plugins.load_plugins()

    with pytest.MonkeyPatch.context() as patch, logged() as lines:
        patch.delenv("CLUSTER_TOPK", raising=False)
        load()
        assert "cluster_topk.integrations.sglang" not in sys.modules
        patch.setenv("CLUSTER_TOPK", "router, samplre")
        load()
        assert (gate.moe_fused_gate is THEIR.gate, kernels.topk_transform_paged_v2 is THEIR.paged) == (False, True)
        patch.setenv("CLUSTER_TOPK", "indexer,sampler")
        load()
    assert lines == [
        "installed as the router of sglang",
        "CLUSTER_TOPK names 'samplre': it must list some of indexer, sampler, router",
        "installed as the indexer of sglang",
        "installed as the sampler of sglang",
    ]


def reference(x, lengths, table, k, page_size, starts=None):
    """Their torch code, which takes no starts."""
    x = x if starts is None else torch.stack([row.roll(-int(start)) for row, start in zip(x, starts, strict=True)])
    out, raw = torch.empty(2, len(x), k, dtype=torch.int32)
    table = torch.zeros(len(x), 1, dtype=torch.int32) if table is None else table
    indexer.topk_transform_pytorch_vectorized(x, lengths, table, out, page_size, raw)
    return out, raw


@pytest.fixture
def module(monkeypatch):
    """In place of their compiled module, with the calls that have reached it."""

    def paged(x, lengths, table, out, page_size, plan, raw):
        slots, places = reference(x, lengths, table, out.shape[1], 2**20 if table is None else page_size)
        out.copy_(slots)
        if raw is not None:
            raw.copy_(places)

    def ragged(x, lengths, starts, offsets, out):
        places = reference(x, lengths, None, out.shape[1], 2**20, starts)[1]
        out.copy_((places + offsets[:, None]).where(places >= 0, -1))

    def packed(x, lengths, starts, table, out, page_size, rows):
        out.copy_(reference(x, lengths, table if rows is None else table[rows], out.shape[1], page_size, starts)[0])

    module = SimpleNamespace(
        topk_transform_paged=paged, topk_transform_ragged=ragged, topk_transform_packed=packed, calls=[]
    )
    monkeypatch.setattr(kernels, "_jit_topk_v2_module", lambda *args, **kwargs: module.calls.append(args) or module)
    return module


X, LENGTHS, STARTS = scores(4, 250, 256), ints(250, 0, 9, 130), ints(0, 7, 241, 3)
TABLE = torch.randperm(60, generator=torch.Generator().manual_seed(1)).int().view(4, 15)[:, :8]


@pytest.mark.parametrize(("table", "has_raw"), [(TABLE, True), (TABLE, False), (None, False)])
def test_paged(quiet, module, table, has_raw):
    (out, raw), expected = torch.full((2, 4, 16), 7).int(), reference(X, LENGTHS, TABLE, 16, 32)
    # By the name under which their indexer has imported it.
    indexer.topk_transform_paged_v2(X, LENGTHS, table, out, 32, None, raw if has_raw else None)
    assert as_sets(out) == as_sets(expected[table is None])
    assert not has_raw or as_sets(raw) == as_sets(expected[1])
    assert len(module.calls) == quiet


@pytest.mark.parametrize("starts", [STARTS, None])
def test_ragged(quiet, module, starts):
    (out, expected), offsets = torch.full((2, 4, 16), 7).int(), ints(0, 1000, 2000, 3000)
    kernels.topk_transform_ragged_v2(X.bfloat16(), LENGTHS, out_offsets=offsets, out_indices=out, row_starts=starts)
    kernels.topk_transform_ragged_v2(X, LENGTHS, out_offsets=offsets, out_indices=out, row_starts=starts)
    module.topk_transform_ragged(X, LENGTHS, starts, offsets, expected)
    assert (as_sets(out), len(module.calls)) == (as_sets(expected), 2 * quiet)


@pytest.mark.parametrize("rows", [ints(2, 2, 0, 1), None])
def test_packed(quiet, module, rows):
    out, expected = torch.full((2, 4, 16), 7).int()
    kernels.topk_transform_packed_v2(X, LENGTHS, TABLE, out, 32, row_starts=STARTS, row_to_batch=rows)
    module.topk_transform_packed(X, LENGTHS, STARTS, TABLE, expected, 32, rows)
    assert (as_sets(out), len(module.calls)) == (as_sets(expected), quiet)


def test_deterministic_means_the_smaller_index(module):
    out = ints([7, 7])
    kernels.topk_transform_paged_v2(torch.ones(1, 8), ints(8), None, out, 1, None, deterministic=True)
    assert (as_sets(out), module.calls) == ([[0, 1]], [])


def test_an_unknown_indexer_call_goes_to_the_original(module):
    out = torch.empty(4, 16).int()
    with logged() as lines:
        for _ in range(2):
            kernels.topk_transform_paged_v2(X, LENGTHS, TABLE, out, 32, None, trigger_at_entry=True)
    assert lines == [
        "topk_transform_paged_v2 is left to the original: trigger_at_entry wants the next kernel to run beside it"
    ]
    assert len(module.calls) == 2


def test_the_check_finds_a_wrong_slot(module, monkeypatch):
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    right, out = module.topk_transform_paged, torch.empty(4, 16).int()
    module.topk_transform_paged = lambda x, lengths, *more: right(x, lengths - ints(0, 0, 1, 0), *more)
    with logged() as lines:
        kernels.topk_transform_paged_v2(X, LENGTHS, TABLE, out, 32, None)
    assert complaints(lines)[0].startswith("topk_transform_paged_v2 differs in 1 of 4 rows. Row 2 has")


def test_a_decode_call_takes_the_usual_path(monkeypatch):
    # The last row ends within a vector, and the table is the front of a wider and longer one.
    x, lengths, out = scores(2, 8190, 8192), ints(8190, 5000), torch.empty(2, 2048).int()
    table = torch.randperm(600).int().view(3, 200)[:, :128]
    with on_emulated_gpu(monkeypatch) as launches:
        kernels.topk_transform_paged_v2(x, lengths, table, out, 64, None)
    assert [(kernel[:7], loads) for kernel, loads in launches] == [("serving", 1)]
    assert as_sets(out) == as_sets(reference(x, lengths, table[:2], 2048, 64)[0])


LOGITS, BIAS = scores(5, 64), scores(1, 64, seed=1)[0] / 10


@pytest.fixture
def triton_gate(monkeypatch):
    """Their function then runs its Triton kernel, in Triton's interpreter."""
    monkeypatch.setattr(gate.moe_route_warp, "covered", lambda *_: False)


@pytest.mark.parametrize(
    ("bias", "options"),
    [
        (BIAS, {}),
        (BIAS, {"num_expert_group": 8, "topk_group": 3, "routed_scaling_factor": 2.5}),
        (BIAS, {"routed_scaling_factor": 2.5, "apply_routed_scaling_factor_on_output": True}),
        (BIAS, {"routed_scaling_factor": 2.5, "apply_routed_scaling_factor_on_output": True, "renormalize": False}),
        (BIAS.half(), {"scoring_func": "SqrtSoftplus", "num_token_non_padded": ints(3)}),
        (None, {"scoring_func": "softmax"}),
        (None, {"scoring_func": "softmax", "renormalize": False}),
        (None, {"scoring_func": "softmax", "num_expert_group": 8, "topk_group": 2}),
    ],
)
def test_the_router_agrees_with_their_kernel(quiet, triton_gate, bias, options):
    assert_close(gate.moe_fused_gate(LOGITS, bias, 6, **options), THEIR.gate(LOGITS, bias, 6, **options))


def test_the_router_agrees_with_their_torch_code_also_when_compiled():
    expected = by_expert(*inspect.unwrap(moe.biased_grouped_topk_impl)(LOGITS, LOGITS, BIAS, 6, True, 8, 3))
    for function in (gate.moe_fused_gate, torch.compile(gate.moe_fused_gate, fullgraph=True, backend="aot_eager")):
        assert_close(by_expert(*function(LOGITS, BIAS, 6, num_expert_group=8, topk_group=3)), expected)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"num_fused_shared_experts": 1}, "fused shared experts"),
        ({"renormalize_epsilon": 0.5}, "renormalize_epsilon"),
        ({"scoring_func": "softmax"}, "its softmax has a bias"),
        ({"scoring_func": "softmax", "bias": None, "moe_softcapping": 0.5}, "moe_softcapping"),
        ({"scoring_func": "softmax", "bias": None, "renormalize": False, "num_expert_group": 8}, "has groups"),
        ({"dp_real_rows": torch.tensor([2])}, "dp_real_rows"),
        ({"packed_out": torch.empty(5, 6).int()}, "packed_out"),
        ({"topk": 33}, "above 32"),
    ],
)
def test_an_unknown_router_call_goes_to_the_original(triton_gate, options, reason):
    options = {"scores": LOGITS, "bias": BIAS, "topk": 6, **options}
    with logged() as lines:
        assert_close(gate.moe_fused_gate(**options), THEIR.gate(**options), rtol=0, atol=0)
    (line,) = lines
    assert line.startswith("moe_fused_gate is left to the original")
    assert reason in line


@pytest.fixture
def samplers(monkeypatch):
    """The sampler that a server would get, and their own."""
    settings = SimpleNamespace(
        deterministic=SimpleNamespace(rl_on_policy_target=None, enable_deterministic_inference=False),
        kernel=SimpleNamespace(sampling_backend="pytorch"),
        features=SimpleNamespace(sampling_mask_max_tokens=4096),
    )
    monkeypatch.setattr(sampler, "get_exec", lambda: settings)
    monkeypatch.setattr(sampler, "get_server_args", lambda: settings)
    monkeypatch.setattr(sampler, "get_parallel", lambda: SimpleNamespace(tp_group=SimpleNamespace(device_group=None)))
    monkeypatch.setattr(sampler, "is_dp_attention_enabled", lambda: False)
    return sampler.create_sampler(), sampler.Sampler()


def sampled(with_sampler, ks, top_ps, min_ps, **more):
    """The tokens, the set that each was drawn from, and the log-probabilities that a client gets."""
    facts = SamplingFacts.from_top_ks(min(ks), max(ks), need_top_p=min(top_ps) < 1, need_min_p=max(min_ps) > 0)
    floats = {"temperatures": [[0.7], [1.0], [1.3]], "top_ps": top_ps, "min_ps": min_ps}
    batch = SamplingBatchInfo(
        5000,
        "cpu",
        top_ks=ints(*ks),
        facts=facts,
        sampling_mask_batch_indices=torch.arange(3),
        **more,
        **{name: torch.tensor(values).float() for name, values in floats.items()},
    )
    output = LogitsProcessorOutput(next_token_logits=3 * scores(3, 5000))
    tokens = with_sampler(output, batch, True, [0] * 3, [None] * 3, torch.arange(3))
    mask = output.sampling_mask_output
    supports = [set(row[:length].tolist()) for row, length in zip(mask.token_ids, mask.lengths, strict=True)]
    return tokens, supports, output.next_token_logprobs


@pytest.mark.parametrize(
    ("ks", "top_ps", "min_ps"),
    [
        ([50, 1, TOP_K_ALL], [1, 1, 0.8], [0] * 3),
        ([TOP_K_ALL] * 3, [0.5, 0.9, 0.7], [0] * 3),
        ([TOP_K_ALL] * 3, [1] * 3, [0.1, 0.01, 0.3]),
        ([30, 30, 400], [0.9, 0.6, 0.9], [0, 0.001, 0.05]),
    ],
)
def test_the_sampler_draws_from_their_set(quiet, samplers, ks, top_ps, min_ps):
    ours, theirs = samplers
    assert type(ours).__module__ == "cluster_topk.integrations.sglang"
    tokens, supports, log_probabilities = sampled(ours, ks, top_ps, min_ps)
    assert supports == sampled(theirs, ks, top_ps, min_ps)[1]
    assert all(token in support for token, support in zip(tokens.tolist(), supports, strict=True))
    whole = (3 * scores(3, 5000) / torch.tensor([[0.7], [1.0], [1.3]])).log_softmax(-1)
    assert_close(log_probabilities, whole[range(3), tokens])


def test_a_draw_with_a_seed_goes_to_the_original(samplers, monkeypatch):
    # Theirs hashes in a compiled kernel.
    monkeypatch.setattr(sampler, "multinomial_with_seed", lambda logs, seeds, positions: seeds[:, None])
    with logged() as lines:
        ours, theirs = (
            sampled(each, [9] * 3, [1] * 3, [0] * 3, sampling_seeds=torch.arange(3))[0] for each in samplers
        )
    assert ours.equal(theirs)
    assert lines == ["the sampler is left to the original: a draw with a seed depends on the rank of each token"]
