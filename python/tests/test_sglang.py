"""Tests the SGLang adapter through SGLang's own loader and functions, against its torch and Triton code on the CPU.

The tests replace SGLang's compiled top-k module, and a server's process groups and settings, with stand-ins. The last
test starts a real server.
"""

import importlib
import inspect
import os
import sys
from functools import partial
from itertools import product
from types import SimpleNamespace
from unittest.mock import MagicMock

os.environ["TRITON_INTERPRET"] = "1"

import numpy as np
import pytest
import sglang_server
import torch
import transformers
from adapters import (
    FAST_ROWS,
    MAY_NOT_REPEAT,
    Prefill,
    as_sets,
    ascending,
    ask_for_order,
    assert_path,
    assert_prefill_kernel,
    by_expert,
    calls_in,
    complaints,
    first_calls,
    ints,
    logged,
    on_emulated_gpu,
    scores,
    tied_scores,
    torch_events,
)
from server_ranks import (
    ALONE,
    OBJECTIONS,
    coordinator,
    fail_once,
    make_rank_0_differ,
    on_ranks,
    three_steps,
    three_steps_of_a_server,
)
from sglang.srt import plugins, runtime_context
from sglang.srt.layers import sampler
from sglang.srt.layers.attention.dsa import dsa_indexer_metadata, dsa_topk_backend
from sglang.srt.layers.attention.dsv4 import indexer
from sglang.srt.layers.attention.qsa import glue, qsa_indexer
from sglang.srt.layers.attention.qsa import kernel as qsa
from sglang.srt.layers.logits_processor import LogitsProcessorOutput
from sglang.srt.layers.moe import topk as moe
from sglang.srt.sampling.sampling_batch_info import SamplingBatchInfo, SamplingFacts
from sglang.srt.sampling.sampling_params import TOP_K_ALL
from torch.testing import assert_close

from cluster_topk import _native, filter_logits, sample, select
from cluster_topk.integrations import _indexer, _order, _replacement, _sampler

pytestmark = pytest.mark.only("torch")
kernels = importlib.import_module("sglang.kernels.ops.attention.dsv4.topk")
gate = importlib.import_module("sglang.kernels.ops.moe.moe_fused_gate")
# SGLang would replace them in the globals of this module, too.
THEIR = SimpleNamespace(gate=gate.moe_fused_gate, paged=kernels.topk_transform_paged_v2, qsa=qsa.qsa_fast_topk)


def load():
    plugins._plugins_loaded = False
    plugins.load_plugins()


@pytest.fixture(scope="module", autouse=True)
def loaded():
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
        "CLUSTER_TOPK names 'samplre': it must list some of indexer, sampler, router, topk",
        "installed as the indexer of sglang",
        "installed as the sampler of sglang",
    ]
    # Or the first test of the indexer would have one more line in its log.
    _order.index_order()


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


def test_the_wrapper_of_the_indexer_adds_few_calls():
    x, table, out = scores(4, 256), TABLE.contiguous(), torch.empty(4, 16).int()
    options = {"lengths": LENGTHS, "page_table": table, "page_size": 32}
    bare = calls_in(lambda: select(x, 16, sorted=False, values=False, indices=out, **options))
    wrapped = calls_in(lambda: kernels.topk_transform_paged_v2(x, LENGTHS, table, out, 32, None))
    assert len(wrapped) <= len(bare) + 20, wrapped


def test_deterministic_means_the_smaller_index(module):
    out = ints([7, 7])
    kernels.topk_transform_paged_v2(torch.ones(1, 8), ints(8), None, out, 1, None, deterministic=True)
    assert (as_sets(out), module.calls) == ([[0, 1]], [])


def test_an_unknown_indexer_call_goes_to_the_original(module, monkeypatch):
    monkeypatch.setattr(_order, "_chosen_order", "any")
    out = torch.empty(4, 16).int()
    with logged() as lines:
        for _ in range(2):
            kernels.topk_transform_paged_v2(X, LENGTHS, TABLE, out, 32, None, trigger_at_entry=True)
    why = "trigger_at_entry wants the next kernel to run beside it"
    assert lines == [f"topk_transform_paged_v2 is left to the original: {why}{MAY_NOT_REPEAT}"]
    assert len(module.calls) == 2


@pytest.mark.parametrize("starts", [STARTS, None])
def test_qwen(quiet, module, starts):
    first, calls = 0 * STARTS if starts is None else starts, module.calls
    expected = as_sets(THEIR.qsa(X, first, first + LENGTHS, 16))
    with logged() as lines:
        # By the name under which their indexer has imported it, which may give it 64 bits.
        prefilled = qsa_indexer.qsa_fast_topk(X, first.long(), (first + LENGTHS).long(), topk=16)
        decoded = qsa_indexer.topk_unfused_v2(X, LENGTHS, topk=16, row_starts=starts)
    assert (as_sets(prefilled), as_sets(decoded), len(calls)) == (expected, expected, quiet)
    assert prefilled.dtype == decoded.dtype == torch.int32
    names = "qsa_fast_topk", "topk_transform_ragged_v2"
    assert lines == (
        [f"{name}: 0 of 1 checked calls have differed" for name in names] if quiet else first_calls(*names)
    )


@pytest.fixture
def unprepared(monkeypatch):
    """To load the kernels of all shapes takes seconds, and has its own test."""
    monkeypatch.setattr(_indexer, "_prepare", lambda *call: False)


def test_a_short_row_of_qwen_needs_no_scores(monkeypatch, unprepared):
    x = torch.tensor([torch.nan, -torch.inf, -torch.nan, 1]).repeat(2, 256)
    with on_emulated_gpu(monkeypatch):
        found = qsa_indexer.topk_unfused_v2(x, ints(512, 7), 512)
    assert as_sets(found) == [list(range(512)), [-1] * 505 + list(range(7))]


def test_qwen_decodes_on_the_fast_path_also_by_the_function_of_its_prefills(monkeypatch, unprepared):
    """Their indexer takes that function in the deterministic mode, and as here without a GPU."""
    monkeypatch.setattr(_order, "_chosen_order", "any")
    monkeypatch.setattr(glue, "parse_qsa_profile", lambda config: config)
    monkeypatch.setattr(qsa_indexer.QSAIndexer, "__init__", lambda self, **_: torch.nn.Module.__init__(self))
    built, x, lengths = glue.build_qsa_indexer("any", layer_id=0), scores(2, 4096), ints(4000, 700)
    built.block_topk, built.index_n_heads = 512, 1
    monkeypatch.setattr(qsa_indexer, "qsa_mqa_decode", lambda *_, **__: x)
    with on_emulated_gpu(monkeypatch) as launches:
        found = built.select_decode_tokens(x, None, None, lengths, 4096, None, None, defer_expansion=True)
    assert launches == [("serving", 1, "short")]
    assert as_sets(found) == as_sets(THEIR.qsa(x, 0 * lengths, lengths, 512))
    # A later prefill has its starts again.
    assert as_sets(qsa.qsa_fast_topk(x, ints(9, 5), lengths, 512)) == as_sets(THEIR.qsa(x, ints(9, 5), lengths, 512))


@pytest.fixture
def deterministic_server(monkeypatch):
    ask_for_order(monkeypatch, "any")
    with runtime_context.get_context().override_server_args(enable_deterministic_inference=True):
        yield


def paged(places, table, page_size):
    return [
        [place if place < 0 else pages[place // page_size] * page_size + place % page_size for place in row]
        for row, pages in zip(places, table.tolist(), strict=True)
    ]


def test_in_the_deterministic_mode_every_function_writes_ascending_indices(deterministic_server, module):
    x, (out, raw), offsets = tied_scores(4, 256), torch.empty(2, 4, 16).int(), ints(0, 1000, 2000, 3000)
    whole, windows = (ascending(x, LENGTHS.tolist(), 16, starts) for starts in (None, STARTS.tolist()))
    with logged() as lines:
        for trigger in (False, True):
            kernels.topk_transform_paged_v2(x, LENGTHS, TABLE, out.fill_(7), 32, None, raw, trigger_at_entry=trigger)
            assert (out.tolist(), raw.tolist()) == (paged(whole, TABLE, 32), whole)
        kernels.topk_transform_packed_v2(x, LENGTHS, TABLE, out, 32, row_starts=STARTS)
        assert out.tolist() == paged(windows, TABLE, 32)
        kernels.topk_transform_ragged_v2(x, LENGTHS, out_offsets=offsets, out_indices=out, row_starts=STARTS)
        assert out.where(out < 0, out - offsets[:, None]).tolist() == windows
        assert qsa.qsa_fast_topk(x, STARTS, STARTS + LENGTHS, 16).tolist() == windows
        assert qsa_indexer.topk_unfused_v2(x, LENGTHS, 16).tolist() == whole
    (line,) = [line for line in lines if "first call" not in line]
    assert line.startswith("because of --enable-deterministic-inference, the indexer writes ascending indices")
    assert not module.calls


def test_on_a_gpu_a_row_gets_one_order_in_any_batch_and_with_any_pages(deterministic_server, monkeypatch, unprepared):
    x, lengths, generator = tied_scores(3, 4096), [4000, 100, 2100], torch.Generator().manual_seed(0)
    for rows in ([0], [1, 0, 2, 0]):
        table = torch.randperm(len(rows) * 64, generator=generator).int().view(-1, 64)
        out, own = torch.empty(len(rows), 512).int(), [lengths[row] for row in rows]
        with on_emulated_gpu(monkeypatch) as launches:
            kernels.topk_transform_paged_v2(x[rows], ints(*own), table, out, 64, None)
        assert (out.tolist(), len(launches)) == (paged(ascending(x[rows], own, 512), table, 64), 1)


def test_the_check_finds_a_wrong_slot(module, monkeypatch):
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    right, out = module.topk_transform_paged, torch.empty(4, 16).int()
    module.topk_transform_paged = lambda x, lengths, *more: right(x, lengths - ints(0, 0, 1, 0), *more)
    with logged() as lines:
        kernels.topk_transform_paged_v2(X, LENGTHS, TABLE, out, 32, None)
    assert complaints(lines)[0].startswith("topk_transform_paged_v2 differs in 1 of 4 rows. Row 2 has")


@FAST_ROWS
@pytest.mark.parametrize("order", ["any", "ascending"])
def test_every_function_of_the_indexer_takes_the_fast_path(monkeypatch, unprepared, order, path, width):
    monkeypatch.setattr(_order, "_chosen_order", order)
    x, out, offsets = scores(2, width, width + 2), torch.empty(2, 512).int(), ints(7, 1000)
    starts, lengths = ints(3, 61), ints(2500, width - 61)
    table, page_rows = torch.randperm(3 * 4220).int().view(3, -1), ints(2, 0)
    whole, windows = (ascending(x, lengths.tolist(), 512, first) for first in (None, starts.tolist()))

    def check(call, expected):
        out.fill_(-7)
        assert_path(monkeypatch, path, lambda: out if (found := call()) is None else found, expected)

    check(lambda: kernels.topk_transform_paged_v2(x, lengths, table, out, 64, None), paged(whole, table[:2], 64))
    check(
        lambda: kernels.topk_transform_packed_v2(x, lengths, table, out, 64, row_starts=starts, row_to_batch=page_rows),
        paged(windows, table[page_rows], 64),
    )
    check(
        lambda: kernels.topk_transform_ragged_v2(x, lengths, out_offsets=offsets, out_indices=out, row_starts=starts),
        (torch.tensor(windows) + offsets[:, None]).tolist(),
    )
    check(lambda: qsa_indexer.topk_unfused_v2(x, lengths, 512), whole)
    check(lambda: qsa_indexer.topk_unfused_v2(x, lengths, 512, starts), windows)
    check(lambda: qsa.qsa_fast_topk(x, starts, starts + lengths, 512), windows)


def deepseek_prefill(method, x, starts, lengths, k, longest, table=None, requests=None):
    """As their indexer calls it: through the metadata of the batch, which knows the longest request."""
    batch = SimpleNamespace(
        max_seq_len_k=longest,
        dsa_seqlens_expanded=lengths,
        cu_seqlens_q=None,
        topk_indices_offset=starts,
        token_to_batch_idx=requests,
        prefill_cp_sharded=False,
        real_page_table=table,
        page_size=64,
    )
    method = dsa_topk_backend.TopkTransformMethod[method]
    return dsa_indexer_metadata.DSAIndexerMetadata(batch, method).topk_transform(x, k, ks=starts)


def qwen_prefill(monkeypatch, x, starts, lengths, k, longest):
    """Without TileLang their indexer scores all requests side by side."""
    monkeypatch.setattr(glue, "parse_qsa_profile", lambda config: config)
    monkeypatch.setattr(qsa_indexer.QSAIndexer, "__init__", lambda self, **_: torch.nn.Module.__init__(self))
    monkeypatch.setattr(qsa_indexer, "qsa_mqa_prefill", lambda *_: x)
    built = glue.build_qsa_indexer("any", layer_id=0)
    built.block_topk = k
    arguments = torch.empty(len(x), 1, 1), torch.empty(x.shape[1]), starts, starts + lengths, None, None
    return built.select_prefill_tokens(*arguments, max_row_keys=longest, defer_expansion=True)


@pytest.fixture
def bounds(monkeypatch):
    """The `max_length` of each call of the indexer."""

    def noted(out, x, options, raw, prepare_and_select=_indexer.prepare_and_select):
        found.append(options["max_length"])
        prepare_and_select(out, x, options, raw)

    found = []
    monkeypatch.setattr(_order, "_chosen_order", "ascending")
    monkeypatch.setattr(_indexer, "prepare_and_select", noted)
    return found


@pytest.mark.parametrize(("longest", "bound"), [(130, 130), (None, 256), (10**6, 256)])
def test_a_prefill_is_bounded_by_its_longest_request(monkeypatch, bounds, longest, bound):
    x, starts, lengths = scores(4, 256), ints(0, 0, 126, 126), ints(125, 126, 129, 130)
    table, requests = torch.randperm(8).int().view(2, 4), ints(0, 0, 1, 1)
    windows = ascending(x, lengths.tolist(), 16, starts.tolist())
    assert (deepseek_prefill("RAGGED", x, starts, lengths, 16, longest) - starts[:, None]).tolist() == windows
    found = deepseek_prefill("PAGED", x, starts, lengths, 16, longest, table, requests)
    assert found.tolist() == paged(windows, table[requests], 64)
    assert qwen_prefill(monkeypatch, x, starts, lengths, 16, longest).tolist() == windows
    # The bound ends with the call that has it.
    assert qsa.qsa_fast_topk(x, ints(0, 0, 0, 0), ints(*[256] * 4), 16).tolist() == ascending(x, [256] * 4, 16)
    assert bounds == [bound, bound, bound, 256]


def test_a_captured_prefill_is_not_bounded_by_the_requests_of_its_step(monkeypatch, bounds):
    monkeypatch.setattr(_replacement.TORCH, "is_capturing", lambda x: True)
    x, starts, lengths = scores(2, 256), ints(0, 100), ints(100, 130)
    deepseek_prefill("RAGGED", x, starts, lengths, 16, 130)
    deepseek_prefill("PAGED", x, starts, lengths, 16, 130, torch.zeros(2, 4).int(), ints(0, 1))
    qwen_prefill(monkeypatch, x, starts, lengths, 16, 130)
    assert bounds == [256] * 3


@pytest.mark.parametrize("hook", ["ragged", "packed", "paged", "qwen"])
def test_every_prefill_takes_the_kernel_for_prefills(monkeypatch, hook):
    # Side by side the requests are wider than any row of that kernel, so only their bound leads to it.
    x, starts, lengths, requests, best = Prefill.of(second_start=0 if hook == "paged" else 65_001)
    table = torch.randperm(2 * 1100).int().view(2, -1)
    slots = torch.tensor(paged(best.tolist(), table[requests], 64))

    def of_deepseek_v4():
        out = torch.empty(1024, 256).int()
        indexer.topk_transform_paged_v2(x, lengths, table[requests], out, 64, None)
        return out

    call, expected = {
        "ragged": (
            lambda: deepseek_prefill("RAGGED", x, starts, lengths, 256, 1024),
            best.where(best < 0, best + starts[:, None]),
        ),
        "packed": (lambda: deepseek_prefill("PAGED", x, starts, lengths, 256, 1024, table, requests), slots),
        "paged": (of_deepseek_v4, slots),
        "qwen": (lambda: qwen_prefill(monkeypatch, x, starts, lengths, 256, 1024), best),
    }[hook]
    # Or their indexer would cut the rows into chunks.
    monkeypatch.setattr(qsa_indexer, "_qsa_prefill_row_chunk_size", lambda rows, *_: rows)
    assert_prefill_kernel(monkeypatch, call, expected)


# Behind the prefills, whose tuning table would load the kernels of all its shapes again.
@pytest.mark.parametrize("order", ["any", "ascending"])
def test_a_decode_call_takes_the_fast_path(monkeypatch, order):
    monkeypatch.setattr(_order, "_chosen_order", order)
    # The last row ends within a vector, and the table is the front of a wider and longer one.
    x, lengths, out = scores(2, 4094, 4096), ints(4094, 2500), torch.empty(2, 2048).int()
    table = torch.randperm(600).int().view(3, 200)[:, :64]
    with on_emulated_gpu(monkeypatch) as launches:
        kernels.topk_transform_paged_v2(x, lengths, table, out, 64, None)
    assert launches == [("serving", 1, "short")]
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
        ({"scoring_func": "softmax_noaux"}, "scoring_func is unknown"),
        ({"scores": torch.stack([LOGITS, LOGITS])}, "partial sums"),
    ],
)
def test_an_unknown_router_call_goes_to_the_original(triton_gate, options, reason):
    options = {"scores": LOGITS, "bias": BIAS, "topk": 6, **options}
    with logged() as lines:
        assert_close(gate.moe_fused_gate(**options), THEIR.gate(**options), rtol=0, atol=0)
    (line,) = lines
    assert line.startswith("moe_fused_gate is left to the original")
    assert reason in line


def test_a_router_that_must_round_as_theirs_goes_to_the_original():
    original, adapter = MagicMock(), importlib.import_module("cluster_topk.integrations.sglang")
    with logged() as lines:
        _replacement.call_with_fallback(
            "the gate", adapter.moe_fused_gate, original, LOGITS, BIAS, 6, aot_gate_numerics=True
        )
    assert (original.call_count, ["aot_gate_numerics" in line for line in lines]) == (1, [True])


def test_an_original_may_lack_only_the_last_keywords():
    def ours(x, k=1, *, old=False, new=False): ...

    originals = lambda x, k=1, *, old=False: 0, lambda x: 0, lambda x, k=1, *, other=False: 0
    assert [_replacement.signature_matches("a function", ours, original) for original in originals] == [
        True,
        False,
        False,
    ]


@pytest.mark.parametrize("scales", [False, True])
def test_the_router_of_deepseek_v3(quiet, monkeypatch, scales):
    logits, bias, rule = scores(5, 256), scores(1, 256, seed=1)[0] / 10, (8, True, 8, 4, 0, 2.5, scales)
    weights, experts = inspect.unwrap(moe.biased_grouped_topk_impl)(logits, logits, bias, *rule)
    # As on a GPU. Their compiled kernel is needed only for the check.
    monkeypatch.setattr(moe, "_is_cuda", True)
    monkeypatch.setattr(gate.moe_route_warp, "covered", lambda *_: True)
    monkeypatch.setattr(gate.moe_route_warp, "bias_layout_ok", lambda *_: True)
    kernel = SimpleNamespace(run=lambda *given: (given[2].copy_(weights), given[3].copy_(experts)))
    monkeypatch.setattr(gate.moe_route_warp, "_jit_route_warp_module", lambda *_, **__: kernel if quiet else None)
    with logged() as lines:
        assert_close(by_expert(*moe.biased_grouped_topk_gpu(logits, logits, bias, *rule)), by_expert(weights, experts))
        # In a check their gate calls that function, too, which must not count in its time.
        for _ in range(9):
            gate.moe_fused_gate(logits, bias, 8, "sigmoid", 0, True, 2.5, scales, 0.0, 8, 4)
    names = "moe_route_warp", "moe_fused_gate"
    assert lines == (
        [f"{name}: 0 of 1 checked calls have differed" for name in names] if quiet else first_calls(*names)
    )


@pytest.mark.parametrize(
    "options",
    [
        {"num_fused_shared_experts": 1},
        {"renormalize_epsilon": 0.5},
        {"dp_real_rows": torch.tensor([2])},
        {"packed_out": torch.empty(5, 6).int()},
        {"input_ids": torch.arange(5)},
    ],
)
def test_an_unknown_call_of_their_warp_router_goes_to_the_original(monkeypatch, options):
    monkeypatch.setattr(gate.moe_route_warp, "_jit_route_warp_module", module := MagicMock())
    with logged() as lines:
        gate.moe_route_warp.moe_route_warp(LOGITS, BIAS, 6, **options)
    assert (module().run.call_count, [line[:38] for line in lines]) == (1, ["moe_route_warp is left to the original"])


@pytest.fixture
def samplers(monkeypatch):
    """The sampler that a server would get, and their own."""
    settings = SimpleNamespace(
        deterministic=SimpleNamespace(rl_on_policy_target=None, enable_deterministic_inference=False),
        kernel=SimpleNamespace(sampling_backend="pytorch"),
        features=SimpleNamespace(sampling_mask_max_tokens=4096),
    )
    monkeypatch.setattr(sampler, "get_exec", lambda: settings)
    monkeypatch.setattr(sampler, "get_device", lambda: SimpleNamespace(device="cpu"))
    monkeypatch.setattr(sampler, "get_server_args", lambda: settings)
    monkeypatch.setattr(sampler, "get_parallel", lambda: SimpleNamespace(tp_group=SimpleNamespace(device_group=None)))
    monkeypatch.setattr(sampler, "is_dp_attention_enabled", lambda: False)
    return sampler.create_sampler(), sampler.Sampler()


def batch_of(ks, top_ps, min_ps, temperatures=(0.7, 1.0, 1.3), **more):
    facts = SamplingFacts.from_top_ks(min(ks), max(ks), need_top_p=min(top_ps) < 1, need_min_p=max(min_ps) > 0)
    floats = {"temperatures": [[each] for each in temperatures], "top_ps": top_ps, "min_ps": min_ps}
    floats = {name: torch.tensor(values).float() for name, values in floats.items()}
    return SamplingBatchInfo(5000, "cpu", top_ks=ints(*ks), facts=facts, **more, **floats)


def tokens_of(with_sampler, logits, batch, positions=None):
    return with_sampler(LogitsProcessorOutput(next_token_logits=logits), batch, False, [], [], positions)


def sampled(with_sampler, ks, top_ps, min_ps, logprob_logits=None, **more):
    """The tokens, the set that each was drawn from with its log-probabilities, and those of the tokens."""
    rows = {
        "sampling_mask_batch_indices": torch.arange(3),
        "sampling_support_logprobs_capture_indices": torch.arange(3),
    }
    batch, output = batch_of(ks, top_ps, min_ps, **rows, **more), LogitsProcessorOutput(3 * scores(3, 5000))
    tokens = with_sampler(output, batch, True, [0] * 3, [None] * 3, torch.arange(3), logprob_logits=logprob_logits)
    mask = output.sampling_mask_output
    assert not mask.statuses.any()
    supports = [
        dict(zip(ids[:length].tolist(), logprobs[:length].tolist(), strict=True))
        for ids, logprobs, length in zip(mask.token_ids, mask.support_logprobs, mask.lengths, strict=True)
    ]
    return tokens, supports, output.next_token_logprobs


FILTERS = [
    ([50, 1, TOP_K_ALL], [1, 1, 0.8], [0] * 3),
    ([TOP_K_ALL] * 3, [0.5, 0.9, 0.7], [0] * 3),
    ([TOP_K_ALL] * 3, [1] * 3, [0.1, 0.01, 0.3]),
    ([30, 30, 400], [0.9, 0.6, 0.9], [0, 0.001, 0.05]),
    ([64, 2, 5], [1] * 3, [0] * 3),
    ([TOP_K_ALL] * 3, [0.9, 0.6, 0.9], [0.01, 0.001, 0.05]),
]


@pytest.mark.parametrize(("ks", "top_ps", "min_ps"), FILTERS)
def test_the_sampler_draws_from_their_set(quiet, samplers, ks, top_ps, min_ps):
    ours, theirs = samplers
    assert type(ours).__module__.startswith("cluster_topk.integrations.")
    tokens, supports, log_probabilities = sampled(ours, ks, top_ps, min_ps)
    assert supports == [pytest.approx(each, abs=1e-4) for each in sampled(theirs, ks, top_ps, min_ps)[1]]
    assert all(token in support for token, support in zip(tokens.tolist(), supports, strict=True))
    whole = (3 * scores(3, 5000) / torch.tensor([[0.7], [1.0], [1.3]])).log_softmax(-1)
    assert_close(log_probabilities, whole[range(3), tokens])


@pytest.mark.parametrize("is_original", [False, True])
@pytest.mark.parametrize("apart", [None, scores(3, 5000, seed=1)])
def test_the_other_log_probabilities(samplers, monkeypatch, is_original, apart):
    monkeypatch.setattr(sampler, "SGLANG_RETURN_ORIGINAL_LOGPROB", is_original)
    # Both then draw the same tokens.
    ours, theirs = (sampled(each, [9] * 3, [1e-6] * 3, [0] * 3, apart)[2] for each in samplers)
    assert_close(ours, theirs)


def kept_by_sglang(logits, temperature=1.0, top_k=TOP_K_ALL, top_p=1.0, min_p=0.0):
    """The probabilities of a draw by their order of filters: each looks at the whole vocabulary."""
    probs = (logits.double() / temperature).softmax(-1)
    is_better = probs > probs[:, None]
    kept = probs * ((is_better.sum(1) < top_k) & (is_better.double() @ probs < top_p) & (probs >= min_p * probs.max()))
    return kept / kept.sum()


@pytest.mark.parametrize(
    "rule", [(6, 1, 0), (TOP_K_ALL, 0.5, 0), (6, 0.5, 0), (10**6, 0.5, 0), (TOP_K_ALL, 0.7, 0.2), (70, 1, 0.2)]
)
def test_tokens_are_as_frequent_as_they_are_likely(samplers, rule):
    logits, rows = scores(1, 100), 2000
    batch = batch_of(*([each] * rows for each in (*rule, 0.6)))
    torch.manual_seed(0)
    first, second = (tokens_of(samplers[0], logits.repeat(rows, 1), batch) for _ in range(2))
    expected = rows * kept_by_sglang(logits[0], 0.6, *rule)
    assert ((first.bincount(minlength=100) - expected).abs() <= 4 * expected.sqrt()).all()
    # Each step has new random numbers, and the ranks of a server have the same.
    torch.manual_seed(0)
    assert (first.equal(second), first.equal(tokens_of(samplers[0], logits.repeat(rows, 1), batch))) == (False, True)


@pytest.mark.parametrize(("ks", "top_ps", "min_ps"), FILTERS)
def test_the_sampler_makes_no_pass_and_no_temporary_of_its_own(samplers, monkeypatch, ks, top_ps, min_ps):
    def touches_the_vocabulary(with_sampler):
        logits = scores(3, 5000)
        events = torch_events(lambda: tokens_of(with_sampler, logits, batch))
        return [each.name for each in events if each.cpu_memory_usage >= 5000 or [3, 5000] in each.input_shapes]

    batch, jobs = batch_of(ks, top_ps, min_ps), MagicMock(wraps=_native)
    assert touches_the_vocabulary(samplers[1])
    for name in ("sample", "filter_logits"):
        getattr(jobs, name).side_effect = getattr(_native, name)
        monkeypatch.setattr(_native, name, getattr(jobs, name))
    assert not touches_the_vocabulary(samplers[0])
    assert [call[0] for call in jobs.method_calls] == ["sample"]


def test_a_row_without_any_token_gives_a_valid_one(samplers):
    logits = torch.tensor([[-torch.inf] * 3, [torch.nan] * 3, [0, torch.nan, 99]])
    assert tokens_of(samplers[0], logits, batch_of([2] * 3, [1] * 3, [0] * 3)).tolist() == [0, 0, 2]


@pytest.mark.parametrize(("ks", "top_ps", "min_ps"), FILTERS)
def test_the_sampler_draws_the_tokens_of_two_calls_and_leaves_the_logits(samplers, ks, top_ps, min_ps):
    batch = batch_of(ks, top_ps, min_ps)
    temperature = batch.temperatures.view(-1)
    for seed in range(5):
        logits = 3 * scores(3, 5000, seed=seed)
        kept = filter_logits(logits, temperature=temperature, top_p=batch.top_ps)
        torch.manual_seed(seed)
        expected = _sampler.sample_tokens(kept, None, temperature=temperature, ks=batch.top_ks, min_p=batch.min_ps)
        torch.manual_seed(seed)
        assert tokens_of(samplers[0], logits, batch).equal(expected)
        assert logits.equal(3 * scores(3, 5000, seed=seed))


def test_a_refused_draw_goes_to_the_original(samplers, monkeypatch):
    monkeypatch.setattr(_sampler, "sample", MagicMock(side_effect=RuntimeError("out of memory")))
    with logged() as lines:
        tokens = tokens_of(samplers[0], scores(3, 5000), batch_of([9] * 3, [1e-6] * 3, [0] * 3))
    assert lines == ["the sampler is left to the original: out of memory"]
    assert tokens.tolist() == scores(3, 5000).argmax(-1).tolist()


def flat_draw_of(with_sampler):
    return lambda: tokens_of(with_sampler, torch.zeros(3, 5000), batch_of([900] * 3, [0.9] * 3, [0] * 3))


@pytest.mark.parametrize("failing", [(), (1,), (0, 1, 2, 3)], ids=str)
@pytest.mark.parametrize("layout", ["tensor parallel", "data parallel attention", "context parallel attention"])
def test_if_the_first_draw_fails_all_ranks_with_the_same_rows_fall_back(samplers, monkeypatch, layout, failing):
    def of_rank(rank):
        parallel = SimpleNamespace(tp_group=coordinator([0, 1, 2, 3]), attn_tp_group=coordinator([0, 1], [2, 3]))
        parallel.attn_cp_group = coordinator([0, 2], [1, 3]) if layout.startswith("context") else ALONE
        parallel.attn_cp_size = parallel.attn_cp_group.world_size
        sampler.get_parallel, sampler.is_dp_attention_enabled = lambda: parallel, lambda: "attention" in layout
        if rank in failing:
            fail_once(_sampler, "sample", RuntimeError("the driver is too old"))
        return three_steps(flat_draw_of(sampler.create_sampler()))

    found = on_ranks(monkeypatch, of_rank, 4)
    ours, theirs = (three_steps(flat_draw_of(each))[0] for each in samplers)
    assert ours != theirs
    falling_back = range(0 if not failing else 2 if (layout, failing) == ("data parallel attention", (1,)) else 4)
    expected = [(theirs, 1) if rank in falling_back else (ours, 0) for rank in range(4)]
    assert [(tokens, len(lines)) for tokens, lines in found] == expected


@pytest.mark.parametrize("difference", OBJECTIONS)
def test_if_one_rank_differs_all_fall_back(samplers, monkeypatch, difference):
    def of_rank(rank):
        # Rank 3 shares neither group of attention with rank 0.
        parallel = SimpleNamespace(tp_group=coordinator([0, 1, 2, 3]), attn_tp_group=coordinator([0, 1], [2, 3]))
        parallel.attn_cp_group, parallel.attn_cp_size = coordinator([0, 2], [1, 3]), 2
        sampler.get_parallel, sampler.is_dp_attention_enabled = lambda: parallel, lambda: True
        make_rank_0_differ(rank, difference, sampler._CUSTOM_SAMPLER_FACTORIES.clear, load)
        step = flat_draw_of(sampler.create_sampler())
        return three_steps_of_a_server(step, is_late=(rank, difference) == (0, "late"))

    tokens, reasons = zip(*on_ranks(monkeypatch, of_rank, 4), strict=True)
    ours, theirs = (three_steps(flat_draw_of(each))[0] for each in samplers)
    assert ours != theirs
    assert list(tokens) == [theirs] * 4
    assert list(reasons) == OBJECTIONS[difference]


def test_ranks_that_are_all_in_check_mode_check(samplers, monkeypatch):
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")

    def of_rank(rank):
        parallel = SimpleNamespace(tp_group=coordinator([0, 1]))
        sampler.get_parallel = lambda: parallel
        with logged() as lines:
            flat_draw_of(sampler.create_sampler())()
        return lines

    assert on_ranks(monkeypatch, of_rank) == [["the sampler: 0 of 1 checked calls have differed"]] * 2


def test_no_rank_falls_back_alone_later(samplers, monkeypatch):
    def of_rank(rank):
        parallel = SimpleNamespace(tp_group=coordinator([0, 1]))
        sampler.get_parallel = lambda: parallel
        step = flat_draw_of(sampler.create_sampler())
        step()
        fail_once(_sampler, "sample", RuntimeError("a launch has failed"))
        with logged(), pytest.raises(RuntimeError) as raised:
            step()
        return str(raised.value)

    assert on_ranks(monkeypatch, of_rank) == ["a launch has failed"] * 2


def test_the_check_ignores_the_tail_of_a_row_without_a_filter(samplers, monkeypatch):
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    with logged() as lines:
        for seed in range(10):
            batch = batch_of([20, TOP_K_ALL, TOP_K_ALL], [1 - seed % 2 / 10, 1, 1], [0] * 3, (1, 1, 0.05))
            tokens_of(samplers[0], 4 * scores(3, 50000, seed=seed), batch)
    assert not complaints(lines)
    assert lines[-1].startswith("the sampler: 0 of 10 checked calls have differed. The median call takes")


def test_the_check_finds_another_set_and_another_token(samplers, monkeypatch):
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    batch, right = batch_of([30] * 3, [1] * 3, [0] * 3), sampler.top_k_top_p_min_p_filter_sorted_probs_torch
    for owner, name, wrong in (
        (sampler, right.__name__, lambda probs, ks, *more: right(probs, ks + 1, *more)),
        (sampler, right.__name__, lambda probs, ks, *more: right(probs, ks - 1, *more)),
        (_sampler, "sample", lambda logits, *more, **rule: sample(-logits, *more, **rule)),
    ):
        with monkeypatch.context() as patch, logged() as lines:
            patch.setattr(owner, name, wrong)
            tokens_of(samplers[0], scores(3, 5000), batch)
        assert complaints(lines)[0].startswith("the sampler differs in 3 of 3 rows")


def test_no_draw_waits_for_the_compiler():
    import emulated

    _sampler.prepare_sampler(emulated.empty((1,), "float32"))
    random = np.random.default_rng(0)
    for rows, vocabulary in (2 ** random.uniform([0, 15], [10, 18.1], (50, 2))).astype(int).tolist():
        logits = emulated.broadcast_to(emulated.empty((vocabulary,), "float32"), (rows, vocabulary))
        # A capture refuses a kernel that is not loaded.
        for k in (*_sampler._MAX_K_CHOICES, None):
            with emulated.graph():
                sample(logits, k, seed=0, position=0)


@pytest.mark.parametrize("rule", [(TOP_K_ALL, 1, 0), (40, 1, 0), (TOP_K_ALL, 0.9, 0), (300, 0.8, 0.01)])
@pytest.mark.parametrize("dtype", [torch.int64, torch.int32])
def test_a_seeded_token_depends_on_nothing_else_in_its_batch(samplers, rule, dtype):
    def last_token(others, seed, position):
        rows = len(others) + 1
        batch = batch_of(
            *zip(*others, rule, strict=True), [0.8] * rows, sampling_seeds=torch.tensor([*range(rows - 1), seed])
        )
        logits = torch.cat([scores(2, 5000, seed=1)[: rows - 1], row])
        return tokens_of(samplers[0], logits, batch, torch.tensor([9] * (rows - 1) + [position], dtype=dtype))[
            -1
        ].item()

    row, found = scores(1, 5000), set()
    options = dict(zip(("k", "top_p", "min_p"), rule, strict=True), temperature=0.8, top_p_among="vocabulary")
    for seed, position in product([7, -(2**63), 2**63 - 1], range(4)):
        found.add(expected := sample(row, seed=[seed], position=position, **options).tokens.item())
        for others in ([], [(1, 1, 0)], [(5, 0.5, 0.1), (TOP_K_ALL, 1, 0)]):
            assert last_token(others, seed, position) == expected
    assert len(found) > 6


@pytest.mark.parametrize("ks", [[TOP_K_ALL] * 3, [9, 1, 50]])
def test_the_deterministic_mode_keeps_the_bits_of_its_log_probabilities(samplers, monkeypatch, ks):
    for each in samplers:
        each.enable_deterministic = True
    draw = partial(sampled, ks=ks, top_ps=[1] * 3, min_ps=[0] * 3, sampling_seeds=torch.full((3,), 42))
    # An unfiltered row's support would exceed what SGLang returns.
    monkeypatch.setattr(samplers[0], "sampling_mask_max_tokens", 5000)
    tokens, supports, log_probabilities = draw(samplers[0])
    assert [len(each) for each in supports] == [min(k, 5000) for k in ks]
    logits = (3 * scores(3, 5000)).div_(torch.tensor([[0.7], [1.0], [1.3]]))
    assert log_probabilities.equal(torch.nn.functional.log_softmax(logits, dim=-1)[range(3), tokens])
    # Both then draw the best token.
    monkeypatch.setattr(sampler, "multinomial_with_seed", lambda logs, seeds, positions: logs.argmax(-1, keepdim=True))
    ours, theirs = (draw(each, top_ps=[1e-6] * 3)[2] for each in samplers)
    assert ours.equal(theirs)


@pytest.mark.parametrize("k", [9, TOP_K_ALL])
def test_on_policy_training_goes_to_the_original(samplers, monkeypatch, k):
    # Theirs hashes in a compiled kernel.
    monkeypatch.setattr(sampler, "multinomial_with_seed", lambda logs, seeds, positions: seeds[:, None])
    for each in samplers:
        each.rl_on_policy_target, each.use_log_softmax_logprob, each.enable_deterministic = "fsdp", True, True
    batch = batch_of([k] * 3, [1] * 3, [0] * 3, sampling_seeds=torch.arange(3))
    with logged() as lines:
        ours, theirs = (tokens_of(each, scores(3, 5000), batch, torch.arange(3)) for each in samplers)
    assert ours.equal(theirs)
    assert lines == [
        "the sampler is left to the original: a trainer must reproduce its numbers, for --rl-on-policy-target"
    ]


def test_the_check_takes_a_seeded_batch_without_a_filter(samplers, monkeypatch):
    monkeypatch.setattr(sampler, "multinomial_with_seed", lambda logs, seeds, positions: seeds[:, None])
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    batch = batch_of([TOP_K_ALL] * 3, [1] * 3, [0] * 3, sampling_seeds=torch.arange(3))
    with logged() as lines:
        assert tokens_of(samplers[0], 4 * scores(3, 5000), batch, torch.arange(3)).tolist() == [0, 1, 2]
    assert lines == ["the sampler: 0 of 1 checked calls have differed"]


def seeded_text(server, prompt, rule):
    """It is the same alone, and beside greedy, filtered and unseeded requests."""
    texts = []
    for others in ([], [{"temperature": 0}], [{"top_k": 5}, {"top_p": 0.3, "sampling_seed": 1}, {}]):
        parameters = [{"max_new_tokens": 12, "ignore_eos": True, **each} for each in (*others, rule)]
        texts.append(
            server.generate(input_ids=[prompt] * len(parameters), sampling_params=parameters)[-1]["output_ids"]
        )
    assert texts == [texts[0]] * 3
    return texts[0]


def test_a_whole_server(tmp_path):
    torch.manual_seed(0)
    sizes = {"vocab_size": 300, "hidden_size": 64, "intermediate_size": 64, "num_attention_heads": 2}
    config = transformers.LlamaConfig(num_hidden_layers=1, initializer_range=0.2, **sizes)
    (model := transformers.LlamaForCausalLM(config).eval()).save_pretrained(tmp_path)
    rules = [{"top_k": 5}, {"top_p": 0.3}, {"min_p": 0.3}, {"top_k": 9, "top_p": 0.2, "min_p": 0.1, "temperature": 1.3}]
    prompt, fixed, served = [5, 6, 7], {"max_new_tokens": 4, "ignore_eos": True}, first_calls("the sampler")[0]

    with sglang_server.started(tmp_path, CLUSTER_TOPK="indexer,sampler,router") as server:
        assert {address for address, _ in server.listening()} == {sglang_server.HOST}
        server.generate(input_ids=prompt, sampling_params={"temperature": 0, **fixed})
        assert served not in server.log.read_text()
        # Each filter alone, and then in one batch with the others and with a row that has none.
        for batch in (*([rule] * 8 for rule in rules), [*rules, {}, {"top_k": 1}] * 4):
            parameters = [rule | fixed for rule in batch]
            answers = server.generate(input_ids=[prompt] * len(batch), sampling_params=parameters, return_logprob=True)
            assert len({tuple(answer["output_ids"]) for answer in answers}) > 2
            for rule, answer in zip(batch, answers, strict=True):
                tokens, logprobs = answer["output_ids"], answer["meta_info"]["output_token_logprobs"]
                steps = model(torch.tensor([prompt + tokens])).logits[0, len(prompt) - 1 : -1].detach()
                assert all(kept_by_sglang(row, **rule)[token] > 0 for row, token in zip(steps, tokens, strict=True))
                expected = (steps / rule.get("temperature", 1)).log_softmax(-1)[range(4), tokens]
                assert [each[0] for each in logprobs] == pytest.approx(expected.tolist(), abs=1e-3)
        for rule in ({}, {"top_p": 0.9}, {"top_k": 20, "temperature": 1.3}):
            texts = {seed: seeded_text(server, prompt, {"sampling_seed": seed, **rule}) for seed in (7, 8)}
            assert texts[7] != texts[8]
            # Each token is the library's, for the position of the token before it.
            steps = model(torch.tensor([prompt + texts[7]])).logits[0, len(prompt) - 1 : -1].detach()
            positions = torch.arange(len(steps)) + len(prompt) - 1
            options = {"k" if name == "top_k" else name: value for name, value in rule.items()}
            drawn = sample(steps, seed=[7] * len(steps), position=positions, **options).tokens
            assert drawn.tolist() == texts[7]
        lines = server.log.read_text().splitlines()
    assert not [line for line in lines if "Failed to" in line and "plugin" in line]
    said = [line.partition("cluster_topk: ")[2] for line in lines if "cluster_topk: " in line]
    assert [line for line in said if not line.startswith("installed")] == [served]
