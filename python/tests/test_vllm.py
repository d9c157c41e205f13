"""Tests the vLLM adapter through vLLM's own loader and functions, against its torch code on the CPU.

Where a call must fall back to the original, the tests replace vLLM's compiled operators with stand-ins.
"""

import pkgutil
import sys
from functools import partial
from importlib import metadata
from types import SimpleNamespace
from unittest.mock import MagicMock

import numpy as np
import pytest
import torch
import vllm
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
from torch.testing import assert_close
from vllm import _custom_ops as ops
from vllm import logger, plugins
from vllm.config.logging import LoggingConfig
from vllm.distributed import parallel_state
from vllm.model_executor.layers.fused_moe.router import (
    dsv4_topk,
    fused_topk_bias_router,
    fused_topk_router,
    grouped_topk_router,
)
from vllm.model_executor.layers.indexer_topk import SparseIndexerTopk, get_indexer_topk
from vllm.models.qwen4_exp.nvidia.ops import qsa_indexer
from vllm.v1.sample.ops import topk_topp_sampler as sampler
from vllm.v1.sample.ops.topk_topp_sampler import apply_top_k_top_p_pytorch
from vllm.v1.worker.gpu import model_runner
from vllm.v1.worker.gpu.input_batch import InputBatch, InputBuffers
from vllm.v1.worker.gpu.sample import batch_shard, states
from vllm.v1.worker.gpu.sample import sampler as gpu_sampler

from cluster_topk import sample, select
from cluster_topk.integrations import _filter, _indexer, _log, _order, _sampler

pytestmark = pytest.mark.only("torch")
THEIR_FORWARD, THEIR_FILTER = SparseIndexerTopk.forward, sampler.apply_top_k_top_p
TO_CHECK = "CLUSTER_TOPK_CHECK=1 compares each call with the original"
TO_TRY = f". CLUSTER_TOPK_ANY_VERSION=1 tries the adapter anyway, and {TO_CHECK}"


def load():
    plugins.plugins_loaded = False
    plugins.load_general_plugins()


@pytest.fixture(scope="module", autouse=True)
def loaded():
    logger.configure_logging(LoggingConfig())
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("CLUSTER_TOPK", raising=False)
        load()
        assert "cluster_topk.integrations.vllm" not in sys.modules
        patch.setenv("CLUSTER_TOPK", "sampler")
        load()
        assert (states.apply_top_k_top_p is THEIR_FILTER, SparseIndexerTopk.forward is THEIR_FORWARD) == (False, True)
        patch.setenv("CLUSTER_TOPK", "indexer,sampler,router")
        with logged() as lines:
            load()
    assert lines == [f"installed as the {part} of vllm" for part in ("indexer", "sampler", "router")]
    assert (sampler.apply_top_k_top_p.__wrapped__, _log.logger.parent.name) == (THEIR_FILTER, "vllm")
    # Or the first test of the indexer would have one more line in its log.
    _order.index_order()


def test_unknown_versions_and_signatures_are_left_alone(monkeypatch):
    from cluster_topk.integrations import vllm as adapter

    def changed(logits, k, p, min_p=None): ...

    monkeypatch.setenv("CLUSTER_TOPK", "sampler")
    monkeypatch.setattr(adapter, "_installed", set())
    names = "apply_top_k_top_p", "flashinfer_sample"
    for name in names:
        monkeypatch.setattr(sampler, name, changed)
    with logged() as lines:
        load()
        monkeypatch.setattr(vllm, "__version__", "0.37.0")
        load()
    assert sampler.apply_top_k_top_p is sampler.flashinfer_sample is changed
    assert lines == [
        *(f"{name} is left to the original: its parameters are unknown, (logits, k, p, min_p=None)" for name in names),
        f"vllm 0.37.0 is left as it is: the adapter knows 0.36{TO_TRY}",
    ]


@pytest.mark.parametrize("variable", ["0", "1"])
def test_a_variable_lets_the_adapter_try_an_unknown_version(variable, monkeypatch):
    from cluster_topk.integrations import vllm as adapter

    def changed(self, logits): ...

    monkeypatch.setenv("CLUSTER_TOPK", "indexer")
    monkeypatch.setenv("CLUSTER_TOPK_ANY_VERSION", variable)
    monkeypatch.setattr(vllm, "__version__", "0.37.0")
    monkeypatch.setattr(adapter, "_installed", {adapter._topk})
    monkeypatch.setattr(SparseIndexerTopk, "forward", THEIR_FORWARD)
    monkeypatch.setattr(SparseIndexerTopk, "forward_prefill", changed)
    with logged() as lines:
        load()
    assert (SparseIndexerTopk.forward is THEIR_FORWARD) == (variable == "0")
    assert SparseIndexerTopk.forward_prefill is changed
    tried = f"vllm 0.37.0 is tried for CLUSTER_TOPK_ANY_VERSION: the adapter knows 0.36. {TO_CHECK}"
    left = f"vllm 0.37.0 is left as it is: the adapter knows 0.36{MAY_NOT_REPEAT}{TO_TRY}"
    assert lines[0] == (left if variable == "0" else tried)


def test_the_name_of_the_distribution_does_not_matter(monkeypatch):
    def discovered(cls, name=None, discover=metadata.Distribution.discover, **more):
        return iter([]) if name == "vllm" else discover(name=name, **more)

    monkeypatch.setattr(metadata.Distribution, "discover", classmethod(discovered))
    with pytest.raises(metadata.PackageNotFoundError):
        metadata.version("vllm")
    monkeypatch.setenv("CLUSTER_TOPK", "indexer")
    with logged() as lines:
        load()
        # So it calls itself in a checkout that was not built.
        monkeypatch.setattr(vllm, "__version__", "dev")
        load()
    left = f"vllm dev is left as it is: the adapter knows 0.36{MAY_NOT_REPEAT}{TO_TRY}"
    assert lines == ["installed as the indexer of vllm", left]


def test_a_module_that_cannot_be_imported_ends_neither_the_server_nor_the_other_functions(monkeypatch):
    from cluster_topk.integrations import vllm as adapter

    def resolved(name, resolve=pkgutil.resolve_name):
        if "qsa_indexer" in name or "topk_topp_sampler" in name:
            raise OSError("no such library")
        return resolve(name)

    monkeypatch.setattr(pkgutil, "resolve_name", resolved)
    monkeypatch.setattr(adapter, "_installed", {adapter.forward, adapter.forward_prefill})
    monkeypatch.setenv("CLUSTER_TOPK", "sampler,indexer")
    with logged() as lines:
        load()
    assert lines == [
        "the sampler is left to vllm: no such library",
        f"_topk is left to the original: {qsa_indexer.__name__} cannot be used: no such library{MAY_NOT_REPEAT}",
        "installed as the indexer of vllm",
    ]


def reference(x, seq_lens, next_n, k):
    out = torch.empty(len(x), k, dtype=torch.int32)
    THEIR_FORWARD(get_indexer_topk("torch"), x, seq_lens, next_n, out, k, x.shape[1])
    return out


def prefill_reference(x, starts, ends, k):
    return reference(torch.stack([row.roll(-int(at)) for row, at in zip(x, starts, strict=True)]), ends - starts, 1, k)


@pytest.fixture
def operators(monkeypatch):
    """In place of their compiled operators for the indexer: the calls that have reached them."""
    calls = []

    def decode(x, next_n, seq_lens, out, rows, pitch, stride, k):
        calls.append(out.copy_(reference(x, seq_lens, next_n, k)))

    def prefill(x, starts, ends, out, rows, pitch, stride, k):
        calls.append(out.copy_(prefill_reference(x, starts, ends, k)))

    monkeypatch.setattr(ops, "top_k_per_row_decode", decode)
    monkeypatch.setattr(ops, "top_k_per_row_prefill", prefill)
    return calls


X = scores(6, 250, 256)


@pytest.mark.parametrize(
    ("seq_lens", "next_n"),
    [(ints(200, 0, 9, 130, 16, 17), 1), (ints([200], [1]), 3), (ints([199, 200], [0, 0], [4, 5]), 2)],
)
def test_decode(quiet, operators, seq_lens, next_n):
    buffer = torch.full((8, 20), 7, dtype=torch.int32)
    get_indexer_topk("auto")(X, seq_lens, next_n, buffer[:6, :16], 16, 200)
    assert (as_sets(buffer[:6, :16]), len(operators)) == (as_sets(reference(X, seq_lens, next_n, 16)), quiet)
    assert (buffer[6:] == 7).all()
    assert (buffer[:, 16:] == 7).all()


@pytest.mark.parametrize("starts", [ints(0, 5, 9, 100, 240, 3), None])
def test_prefill(quiet, operators, starts):
    ends, out = ints(250, 5, 20, 230, 250, 19), torch.full((6, 20), 7, dtype=torch.int32)[:, :16]
    get_indexer_topk("auto").forward_prefill(X, starts, ends, out, 16)
    expected = prefill_reference(X, 0 * ends if starts is None else starts, ends, 16)
    assert (as_sets(out), len(operators)) == (as_sets(expected), quiet)


def test_the_wrapper_of_the_indexer_adds_few_calls():
    x, lengths, out, selector = scores(2, 256), ints([60], [9]), torch.empty(2, 8).int(), get_indexer_topk("auto")
    bare = calls_in(lambda: select(x, 8, sorted=False, values=False, indices=out, lengths=lengths.ravel()))
    wrapped = calls_in(lambda: selector.forward(x, lengths, 1, out, 8, 60))
    assert len(wrapped) <= len(bare) + 20, wrapped


def test_a_graph_is_not_bound_to_the_lengths_of_its_capture(operators, monkeypatch):
    monkeypatch.setattr("cluster_topk._torch.framework.Torch.is_capturing", lambda self, like: like is X)
    lengths, out = ints(*[250] * 6), torch.empty(6, 16).int()
    get_indexer_topk("auto")(X, lengths, 1, out, 16, 1)
    assert (as_sets(out), operators) == (as_sets(reference(X, lengths, 1, 16)), [])
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    with logged() as lines:
        get_indexer_topk("auto")(X, lengths, 1, out, 16, 1)
    assert (len(operators), "CLUSTER_TOPK_CHECK cannot compare in a CUDA graph" in lines[0]) == (1, True)
    assert lines[0].endswith(MAY_NOT_REPEAT)


def test_a_chosen_kernel_is_respected(operators):
    with logged() as lines:
        get_indexer_topk("per_row")(X, ints(*[9] * 6), 1, torch.empty(6, 16).int(), 16, 250)
    why = "sparse_indexer_topk_backend names a kernel"
    assert lines == [f"SparseIndexerTopk.forward is left to the original: {why}{MAY_NOT_REPEAT}"]
    assert len(operators) == 1


@pytest.fixture
def qwen(monkeypatch):
    """Their selection of a prefill's blocks, for given scores. Also the calls that reach their compiled operator."""

    def operator(x, lengths, out, workspace, k, width):
        calls.append(out.copy_(reference(x, lengths, 1, k)))

    def selected(x, lengths, k, backend="auto"):
        monkeypatch.setattr(qsa_indexer, "_prefill_logits", lambda *_, **__: x)
        out, q, pages = torch.full((len(x), k), 7).int(), torch.empty(len(x), 1, 1), torch.empty(1, x.shape[1] // 16)
        arguments = q, torch.empty(1, 16), pages, None, lengths, 4 * k, 4, len(x), out, 4 * x.shape[1], backend
        qsa_indexer.qsa_select_paged_prefill(*arguments)
        return out

    calls = []
    monkeypatch.setenv("VLLM_SPARSE_INDEXER_MAX_LOGITS_MB", "1")
    monkeypatch.setattr(qsa_indexer, "triton", SimpleNamespace(cdiv=lambda one, other: -(-one // other)))
    monkeypatch.setattr(torch.ops._C, "persistent_topk", operator, raising=False)
    return selected, calls


def test_qwen(quiet, qwen):
    (selected, calls), x, lengths = qwen, scores(4, 256), ints(256, 0, 9, 130)
    with logged() as lines:
        assert (as_sets(selected(x, lengths, 16)), len(calls)) == (as_sets(reference(x, lengths, 1, 16)), quiet)
    name = "qsa_indexer._topk"
    assert lines == ([f"{name}: 0 of 1 checked calls have differed"] if quiet else first_calls(name))


def test_a_kernel_that_is_chosen_for_qwen_is_respected(qwen):
    selected, calls = qwen
    with logged() as lines:
        selected(scores(1, 64), ints(60), 16, "persistent")
    why = "sparse_indexer_topk_backend names a kernel"
    assert (len(calls), lines) == (1, [f"qsa_indexer._topk is left to the original: {why}{MAY_NOT_REPEAT}"])


@pytest.mark.parametrize(
    ("is_invariant", "named", "said"),
    [
        ("1", "", "because of VLLM_BATCH_INVARIANT"),
        ("1", "any", "because of VLLM_BATCH_INVARIANT"),
        ("0", "ascending", "because of CLUSTER_TOPK_ORDER"),
    ],
)
def test_every_function_writes_ascending_indices(monkeypatch, qwen, is_invariant, named, said):
    monkeypatch.setenv("VLLM_BATCH_INVARIANT", is_invariant)
    ask_for_order(monkeypatch, named)
    x, out, selector = tied_scores(4, 256), torch.empty(4, 16).int(), get_indexer_topk("auto")
    lengths, starts = [250, 0, 9, 130], [6, 7, 241, 3]
    with logged() as lines:
        selector(x, ints(*lengths), 1, out, 16, 250)
        assert out.tolist() == qwen[0](x, ints(*lengths), 16).tolist() == ascending(x, lengths, 16)
        selector(x, ints(200, 17), 2, out, 16, 200)
        assert out.tolist() == ascending(x, [199, 200, 16, 17], 16)
        selector.forward_prefill(x, ints(*starts), ints(*starts) + ints(*lengths), out, 16)
        assert out.tolist() == ascending(x, lengths, 16, starts)
    (line,) = [line for line in lines if "first call" not in line]
    assert line.startswith(f"{said}, the indexer writes ascending indices. A row gets the same items in the same order")


def test_the_log_says_what_does_not_repeat(monkeypatch, operators):
    def said(named):
        ask_for_order(monkeypatch, named)
        with logged() as lines:
            get_indexer_topk("auto")(X, ints(*[99] * 6), 1, torch.empty(6, 16).int(), 16, 250)
        return lines[:-1]

    (of_any,) = said("any")
    assert of_any.startswith("because of CLUSTER_TOPK_ORDER, the indexer writes indices in any order.")
    assert "their order may change" in of_any
    ignored, default = said("ascendng")
    assert ignored == "CLUSTER_TOPK_ORDER is 'ascendng', and is ignored: it must be any or ascending"
    assert (default.startswith("by default, "), _order.index_order()) == (True, "ascending")
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    assert said("ascending")[1] == f"with CLUSTER_TOPK_CHECK the server gets the original's result{MAY_NOT_REPEAT}"


def test_compiled_code_writes_ascending_indices(monkeypatch):
    ask_for_order(monkeypatch, "ascending")
    x, lengths, out = tied_scores(2, 256), [250, 9], torch.empty(2, 16).int()
    compiled = torch.compile(qsa_indexer._topk, fullgraph=True, backend="aot_eager")
    compiled(x, ints(*lengths), 64, 4, out, None, "auto", False)
    assert out.tolist() == ascending(x, lengths, 16)


@FAST_ROWS
@pytest.mark.parametrize("order", ["any", "ascending"])
def test_every_function_of_the_indexer_takes_the_fast_path(monkeypatch, order, path, width):
    monkeypatch.setattr(_order, "_chosen_order", order)
    # Loading the kernels of all shapes takes the emulated GPU long.
    monkeypatch.setattr(_indexer, "_prepare", lambda *call: False)
    x, out, selector = scores(2, width, width + 2), torch.empty(2, 512).int(), get_indexer_topk("auto")
    starts, lengths = ints(3, 61), ints(2500, width - 61)
    whole, windows = (ascending(x, lengths.tolist(), 512, first) for first in (None, starts.tolist()))

    def check(function, arguments, expected):
        def call():
            out.fill_(-7)
            function(*arguments)
            return out

        assert_path(monkeypatch, path, call, expected)

    check(selector, (x, lengths, 1, out, 512, width), whole)
    check(selector.forward_prefill, (x, starts, starts + lengths, out, 512), windows)
    check(qsa_indexer._topk, (x, lengths, 2048, 4, out, None, "auto", False), whole)


@pytest.mark.parametrize("hook", ["without starts", "with starts", "qwen"])
def test_every_prefill_takes_the_kernel_for_prefills(monkeypatch, hook):
    x, starts, lengths, _, best = Prefill.of(second_start=1025 if hook == "with starts" else 0)
    out = torch.full((1024, 256), -7).int()

    def call():
        if hook == "qwen":
            qsa_indexer._topk(x, lengths, 1024, 4, out, None, "auto", prefill=True)
        else:
            given = starts if hook == "with starts" else None
            get_indexer_topk("auto").forward_prefill(x, given, starts + lengths, out, 256)
        return out

    assert_prefill_kernel(monkeypatch, call, best)


# Behind the prefills, whose tuning table would load the kernels of all its shapes again.
@pytest.mark.parametrize(("seq_lens", "next_n"), [(ints(4094, 2500), 1), (ints([4094]), 2), (ints([3001], [3]), 3)])
@pytest.mark.parametrize("order", ["any", "ascending"])
def test_a_decode_call_takes_the_fast_path(monkeypatch, seq_lens, next_n, order):
    monkeypatch.setattr(_order, "_chosen_order", order)
    x = scores(len(seq_lens) * next_n, 4094, 4096)
    out = torch.empty(len(x), 2176).int()[:, :2048]
    with on_emulated_gpu(monkeypatch) as launches:
        get_indexer_topk("auto")(x, seq_lens, next_n, out, 2048, int(seq_lens.max()))
    assert launches == [("serving", 1, "short")]
    assert as_sets(out) == as_sets(reference(x, seq_lens, next_n, 2048))


@pytest.mark.parametrize("options", [{}, {"next_n": 2}, {"order": "sorted_by_index"}])
def test_the_first_call_compiles_what_any_capture_needs(monkeypatch, options):
    import emulated

    # An earlier test may have named a tuning table, which lasts for the process.
    monkeypatch.setattr(_indexer._tuning_table, "log_table_entry", lambda *call: None)

    def call(rows, length):
        x = emulated.broadcast_to(emulated.empty((length,), "float16"), (rows, length))
        arrays = emulated.empty((rows, 512), "int32"), x
        lengths = emulated.full((rows // options.get("next_n", 1),), 0, "int32")
        return lambda: _indexer.prepare_and_select(*arrays, {"lengths": lengths, **options})

    with logged() as lines:
        call(2, 100)()
        call(4, 200)()
    assert lines[0].startswith("loading the kernels of the indexer, float16, k=512, lengths")
    assert [line[:9] for line in lines[1:]] == ["loaded in"]
    random = np.random.default_rng(0)
    for rows, length in (2 ** random.uniform(0, [11, 20], (300, 2))).astype(int).tolist():
        captured = call(2 * rows, length)
        with emulated.graph():
            captured()
    for length in (2 ** random.uniform(0, 20, 50)).astype(int).tolist():
        captured = call(options.get("next_n", 1), length)
        with emulated.graph():
            captured()
    # Not every kernel has been compiled.
    x = emulated.empty((2, 100), "float64")
    with emulated.graph(), pytest.raises(RuntimeError, match="not loaded yet"):
        _indexer.select(x, 5)


@pytest.mark.parametrize("k", [ints(1, 50, 5000, 4500), None])
@pytest.mark.parametrize("p", [torch.tensor([0.9, 0.5, 0.95, 1.0]), None])
def test_the_filter(quiet, k, p):
    logits = 3 * scores(4, 5000)
    # The k-th has a tie.
    logits[1] = logits[1].where(logits[1] != logits[1].topk(51).values[-1], logits[1].topk(50).values[-1])
    expected = apply_top_k_top_p_pytorch(logits.clone(), k, p)
    assert states.apply_top_k_top_p(logits, k, p) is logits
    assert logits.equal(expected)


def test_the_check_ignores_the_tail_of_a_row_without_a_filter(monkeypatch):
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    with logged() as lines:
        # Their code removes the tokens whose probability has become 0.
        states.apply_top_k_top_p(30 * scores(2, 5000), None, torch.tensor([0.9, 1.0]))
    assert lines == ["apply_top_k_top_p: 0 of 1 checked calls have differed"]


def test_their_warm_up_loads_the_filter_and_the_draw(monkeypatch):
    prepared = []
    for module in (_filter, _sampler):
        monkeypatch.setattr(module, "prepare_once", lambda what, like, prepare: prepared.append((what, like.device)))
    # The sampler itself reaches neither.
    runner = MagicMock(**{"model_state.dummy_sampler_run.return_value": False})
    runner.model.compute_logits.return_value = torch.zeros(1, 9).bfloat16()
    monkeypatch.setattr(model_runner, "InputBatch", MagicMock())
    model_runner.GPUModelRunner._dummy_sampler_run(runner, torch.zeros(1, 4))
    assert prepared == [(what, torch.device("cpu")) for what in [("the sampler", torch.float32), ("the draw",)]]


def test_no_draw_loads_a_kernel_after_the_warm_up():
    import emulated

    _sampler.prepare_sampler(emulated.empty((1,), "float32"))
    for rows, vocabulary in [(1, 32_000), (3, 262_144), (40, 128_256), (1024, 151_936)]:
        logits = emulated.broadcast_to(emulated.empty((vocabulary,), "float32"), (rows, vocabulary))
        ks, top_ps = emulated.empty((rows,), "int32"), emulated.empty((rows,), "float32")
        for rule in (
            {"ks": ks},
            {"top_p": top_ps},
            {"ks": ks, "top_p": top_ps},
            *({"ks": ks, "max_k": k} for k in (64, 1024)),
        ):
            # A capture refuses a kernel that is not loaded.
            with emulated.graph():
                sample(logits, seed=emulated.empty((rows,), "int64"), position=0, **rule)


def drawn_by_their_sampler(logits, k, p, *, has_seed=False):
    """Through their choice between FlashInfer and their own race."""
    own = MagicMock(use_flashinfer=True, **{"apply_sampling_params.return_value": logits})
    own._sample_random = partial(gpu_sampler.Sampler._sample_random, own)
    own.sampling_states.get_top_k_top_p.return_value = k, p
    own.sampling_states.any_greedy.return_value, own.sampling_states.any_explicit_seed.return_value = False, has_seed
    return gpu_sampler.Sampler.sample(own, logits, *[None] * 7)[0]


def top_k_of_requests(top_ks, batch):
    """The tensor that their own code makes for a batch of these requests."""
    top_ks = np.int32(top_ks)
    top_k, top_p = SimpleNamespace(np=top_ks, gpu=torch.from_numpy(top_ks)), SimpleNamespace(np=np.ones(len(top_ks)))
    own = SimpleNamespace(top_k=top_k, top_p=top_p, vocab_size=5000)
    return states.SamplingStates.get_top_k_top_p(own, torch.tensor(batch), np.int32(batch))[0]


@pytest.mark.parametrize(("batch", "bound"), [([0, 1], 64), ([2, 0], 1024), ([0, 3], None), ([4, 1], None)])
def test_the_draw_gets_a_bound_if_every_request_has_a_top_k(monkeypatch, batch, bound):
    def recording(logits, **rule):
        bounds.append(rule.get("max_k"))
        return sample(logits, **rule)

    # The last request has no top-k.
    k, logits, bounds, tokens = top_k_of_requests([20, 64, 65, 1025, 5000], batch), scores(2, 5000), [], []
    drawn_by_their_sampler(logits, k, None)
    monkeypatch.setattr(_sampler, "sample", recording)
    # Neither a tensor from elsewhere nor a CUDA graph may have the bound.
    for given, is_captured in (k, False), (k.clone(), False), (k, True):
        monkeypatch.setattr("cluster_topk._torch.framework.Torch.is_capturing", lambda *_, answer=is_captured: answer)
        torch.manual_seed(0)
        tokens.append(drawn_by_their_sampler(logits, given, None).tolist())
    assert (bounds, tokens) == ([bound, None, None], tokens[:1] * 3)
    assert top_k_of_requests([20, 5000], [1]) is None


@pytest.mark.parametrize(("k", "p"), [(6, None), (None, 0.5), (30, 0.5), (100, 0.7), (6, 1.0)])
def test_tokens_are_as_frequent_as_they_are_likely(k, p):
    row, rows = scores(1, 100), 2000
    k, p = k and torch.full((rows,), k, dtype=torch.int32), p and torch.full((rows,), p)
    logits = row.repeat(rows, 1)
    expected = apply_top_k_top_p_pytorch(logits.clone(), k, p).softmax(-1).sum(0)
    torch.manual_seed(0)
    first, second = (drawn_by_their_sampler(logits, k, p) for _ in range(2))
    assert (first.dtype, first.shape, logits.equal(row.expand(rows, -1))) == (torch.int64, (rows,), True)
    assert ((first.bincount(minlength=100) - expected).abs() <= 4 * expected.sqrt()).all()
    # Each step has new random numbers, and the ranks of a server have the same.
    torch.manual_seed(0)
    assert (first.equal(second), first.equal(drawn_by_their_sampler(logits, k, p))) == (False, True)


def test_a_row_without_any_token_gives_a_valid_one():
    logits = torch.tensor([[-torch.inf] * 3, [torch.nan] * 3, [0, torch.nan, 99]])
    assert drawn_by_their_sampler(logits, ints(2, 2, 3), None).tolist() == [0, 0, 2]


def in_groups(tensor_parallel, context_parallel=ALONE):
    """For a process of `on_ranks`."""
    parallel_state._TP, parallel_state._PP, parallel_state._PCP = tensor_parallel, ALONE, context_parallel


def flat_draw():
    return drawn_by_their_sampler(torch.zeros(4, 5000), None, torch.full((4,), 0.9))


def step_of_the_runner(rank, is_sharded):
    """The tokens that this rank samples with `--enable-batch-sharded-sampling`, without Triton's kernels."""
    cpu, tokens = torch.device("cpu"), []
    for name in ("_build_shard_plan_kernel", "_pack_sampler_output_kernel", "_unpack_gathered_output_kernel"):
        setattr(batch_shard, name, MagicMock())
    batch_shard.triton = SimpleNamespace(next_power_of_2=lambda number: 2 ** (number - 1).bit_length())
    batch_shard.tensor_model_parallel_all_gather = model_runner.all_to_all_vocab_shards = MagicMock()
    parallel = SimpleNamespace(rank=rank, enable_batch_sharded_sampling=True)
    config = SimpleNamespace(parallel_config=parallel, speculative_config=None)
    model_runner.maybe_reserve_topk_topp_workspace(config, cpu, 5000)

    def their_sampler(logits, batch):
        tokens.extend(flat_draw().tolist())
        return MagicMock(sampled_token_ids=torch.zeros(4, 1))

    runner = MagicMock(device=cpu, masked_token_ids=None, sampler=MagicMock(side_effect=their_sampler))
    runner.sampler.get_logprobs_dims.return_value = None
    # The runner has none for a model without `compute_logits_local`.
    runner.batch_sharder = batch_shard.BatchSharder(8, 1, cpu, False) if is_sharded else None
    batch = InputBatch.make_dummy(8, 8, InputBuffers(8, 8, cpu))
    torch.manual_seed(0)
    model_runner.GPUModelRunner.sample(runner, MagicMock(), batch, None)
    return tokens


@pytest.mark.parametrize("is_sharded", [False, True])
def test_only_ranks_that_sample_other_rows_have_other_random_numbers(monkeypatch, is_sharded):
    def of_rank(rank):
        in_groups(coordinator([0, 1], [2, 3]), coordinator([0, 2], [1, 3]))
        in_step = step_of_the_runner(rank, is_sharded)
        torch.manual_seed(0)
        return in_step, flat_draw().tolist()

    tokens, outside_a_step = zip(*on_ranks(monkeypatch, of_rank, 4), strict=True)
    assert [one == other for one, other in zip(*tokens[:2], strict=True)] == [not is_sharded] * 4
    assert tokens[2:] == tokens[:2]
    assert outside_a_step == (tokens[0],) * 4


def test_a_rank_with_rows_of_its_own_falls_back_alone(flashinfer, monkeypatch):
    def of_rank(rank):
        in_groups(coordinator([0, 1]))
        if rank == 1:
            fail_once(_sampler, "sample", RuntimeError("a launch has failed"))
        return step_of_the_runner(rank, is_sharded=True)

    assert [tokens == [0] * 4 for tokens in on_ranks(monkeypatch, of_rank)] == [False, True]


def tied_survivors():
    """Of equal logits, their torch code keeps the last ones and ours the first."""
    return sampler.apply_top_k_top_p(torch.zeros(1, 10), None, torch.tensor([0.5])).isfinite()


# The function of ours that fails, and a step that calls it.
STEPS = {"the draw": (_sampler, "sample", flat_draw), "the filter": (_filter, "filter_logits", tied_survivors)}


@pytest.mark.parametrize("failing", [(), (3,), (0, 1, 2, 3)], ids=str)
@pytest.mark.parametrize("name", STEPS)
def test_if_the_first_call_fails_on_any_rank_all_fall_back(flashinfer, monkeypatch, name, failing):
    module, function, step = STEPS[name]
    monkeypatch.setattr(sampler, "HAS_TRITON", False)

    def of_rank(rank):
        in_groups(coordinator([0, 1], [2, 3]), coordinator([0, 2], [1, 3]))
        if rank in failing:
            fail_once(module, function, RuntimeError("the driver is too old"))
        return three_steps(step)

    found = on_ranks(monkeypatch, of_rank, 4)
    if failing:
        monkeypatch.setattr(module, function, MagicMock(side_effect=RuntimeError))
    tokens, _ = three_steps(step)
    assert [each for each, _ in found] == [tokens] * 4
    why = [f"it has failed on rank {rank}: the driver is too old" for rank in failing[:1]]
    assert [[line.partition("original: ")[2] for line in lines] for _, lines in found] == [why] * 4


def uninstall_sampler():
    from cluster_topk.integrations import vllm as adapter

    for name in ("apply_top_k_top_p", "flashinfer_sample"):
        adapter._rebind(sampler, name, getattr(sampler, name).__wrapped__)
    adapter._installed.clear()


@pytest.mark.parametrize("difference", OBJECTIONS)
@pytest.mark.parametrize("name", STEPS)
def test_if_one_rank_differs_all_fall_back(flashinfer, monkeypatch, name, difference):
    module, function, step = STEPS[name]
    monkeypatch.setattr(sampler, "HAS_TRITON", False)

    def of_rank(rank):
        # Rank 3 shares no group with rank 0.
        in_groups(coordinator([0, 1], [2, 3]), coordinator([0, 2], [1, 3]))
        make_rank_0_differ(rank, difference, uninstall_sampler, load)
        return three_steps_of_a_server(step, is_late=(rank, difference) == (0, "late"))

    tokens, reasons = zip(*on_ranks(monkeypatch, of_rank, 4), strict=True)
    ours, _ = three_steps(step)
    monkeypatch.setattr(module, function, MagicMock(side_effect=RuntimeError))
    theirs, _ = three_steps(step)
    assert ours != theirs
    assert list(tokens) == [theirs] * 4
    assert list(reasons) == OBJECTIONS[difference]


def test_each_function_has_its_own_vote(flashinfer, monkeypatch):
    def of_rank(rank):
        in_groups(coordinator([0, 1]))
        tied_survivors()
        if rank == 1:
            fail_once(_sampler, "sample", RuntimeError("the driver is too old"))
        return three_steps(flat_draw)[0]

    assert on_ranks(monkeypatch, of_rank) == [[[0] * 4] * 3] * 2


@pytest.mark.parametrize("name", STEPS)
def test_no_rank_falls_back_alone_later(flashinfer, monkeypatch, name):
    module, function, step = STEPS[name]

    def of_rank(rank):
        in_groups(coordinator([0, 1]))
        step()
        for error in (torch.cuda.OutOfMemoryError(), RuntimeError("a launch has failed")):
            fail_once(module, function, error)
            with logged(), pytest.raises(type(error)):
                step()
        # All ranks have the same arguments.
        fail_once(module, function, TypeError("it is new"))
        return three_steps(step)[1]

    assert [[line[-9:] for line in lines] for lines in on_ranks(monkeypatch, of_rank)] == [["it is new"]] * 2


def test_a_batch_without_a_filter_is_not_announced():
    with logged() as lines:
        sampler.apply_top_k_top_p(scores(2, 100), None, None)
    assert not lines


def test_a_seeded_batch_keeps_their_race(monkeypatch):
    monkeypatch.setattr(gpu_sampler, "gumbel_sample", lambda logits, *more, **options: logits.isfinite().sum(-1))
    assert drawn_by_their_sampler(scores(2, 100), ints(7, 9), None, has_seed=True).tolist() == [7, 9]


@pytest.fixture
def flashinfer(monkeypatch):
    """It draws the best token."""
    names = "top_p_sampling_from_probs", "top_k_sampling_from_probs", "top_k_top_p_sampling_from_logits"
    draws = dict.fromkeys(names, lambda x, *more, **options: x.argmax(-1).int())
    monkeypatch.setitem(sys.modules, "flashinfer", SimpleNamespace(sampling=SimpleNamespace(**draws)))


def test_a_draw_with_generators_goes_to_the_original(flashinfer):
    with logged() as lines:
        tokens = sampler.flashinfer_sample(scores(2, 100), ints(50, 50), None, {0: torch.Generator()})
    assert tokens.tolist() == scores(2, 100).argmax(-1).tolist()
    assert lines == ["flashinfer_sample is left to the original: its requests have generators"]


KS, TOP_PS = ints(1, 50, 5000, 4500), torch.tensor([0.9, 0.5, 0.95, 1.0])


@pytest.mark.parametrize(("k", "p"), [(KS, None), (None, TOP_PS), (KS, TOP_PS)])
def test_the_check_of_the_draw(flashinfer, monkeypatch, k, p):
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    for logits in (
        30 * scores(4, 5000),
        tied_scores(4, 5000),
        scores(4, 5000).masked_fill(scores(4, 5000) < -3, torch.nan),
    ):
        with logged() as lines:
            sampler.flashinfer_sample(logits, k, p)
        assert lines == ["flashinfer_sample: 0 of 1 checked calls have differed"]
    assert sampler.flashinfer_sample(scores(4, 5000), k, p).tolist() == scores(4, 5000).argmax(-1).tolist()
    for owner, name, wrong in (
        (_sampler, "sample", lambda logits, **rule: sample(-logits, **rule)),
        (_filter, "filter_logits", lambda logits, k, **rule: logits),
    ):
        with monkeypatch.context() as patch, logged() as lines:
            patch.setattr(owner, name, wrong)
            sampler.flashinfer_sample(scores(4, 5000), k, p)
        assert complaints(lines)[0].startswith("flashinfer_sample differs in")


def test_beside_their_triton_kernel_the_filter_keeps_exactly_k(monkeypatch):
    monkeypatch.setattr(sampler, "HAS_TRITON", True)
    monkeypatch.setattr(sampler, "topk_topp_triton", SimpleNamespace(is_supported=lambda _: True), raising=False)
    assert sampler.apply_top_k_top_p(torch.ones(1, 3), ints(2), None).tolist() == [[1, 1, -torch.inf]]


LOGITS, BIAS, PADDING = scores(5, 64), scores(1, 64, seed=1)[0] / 10, torch.tensor([False, True, False, False, True])


def routed_by_torch(scoring, groups, best_groups, renormalize, factor, bias, padding=None):
    function = grouped_topk_router.grouped_topk.__wrapped__
    return function(LOGITS, LOGITS, 6, renormalize, groups, best_groups, scoring, factor, bias, padding)


@pytest.mark.parametrize("dtype", [None, torch.uint32])
@pytest.mark.parametrize("renormalize", [False, True])
@pytest.mark.parametrize("scoring", ["softmax", "sigmoid"])
def test_fused_topk(scoring, renormalize, dtype):
    weights, experts, _ = fused_topk_router.fused_topk(LOGITS, LOGITS, 6, renormalize, dtype, scoring)
    assert_close(by_expert(weights, experts), by_expert(*routed_by_torch(scoring, 1, 1, renormalize, 1.0, None)))


@pytest.mark.parametrize("name", ["topk_softmax", "topk_sigmoid"])
def test_a_router_launches_nothing_beside_ours(monkeypatch, name):
    weights, (experts, sources), calls = torch.empty(5, 6), torch.full((2, 5, 6), -7).int(), []
    events = torch_events(lambda: getattr(ops, name)(weights, experts, sources, LOGITS, True, BIAS))
    assert ([event.name for event in events], (experts >= 0).all()) == ([], True)
    monkeypatch.setattr(torch.ops._moe_C, name, lambda *arguments: calls.append(arguments), raising=False)
    with logged() as lines:
        getattr(ops, name)(weights, experts.long(), sources, LOGITS)
    assert (len(calls), lines) == (
        1,
        [f"{name} is left to the original: indices of 64 bits would take a second launch"],
    )


@pytest.fixture
def deepseek_v4(monkeypatch):
    """Routes as their router of that model does on a GPU, and gives the right result beside it."""
    logits, bias = 2 * scores(5, 256), scores(1, 256, seed=1)[0] / 4
    scored = torch.nn.functional.softplus(logits.double()).sqrt()
    experts = (scored + bias).topk(6).indices
    weights = 1.5 * torch.nn.functional.normalize(scored.gather(1, experts), p=1).float()
    expected = weights.masked_fill(PADDING[:, None], 0), experts.int().masked_fill(PADDING[:, None], -1)

    class Kernel:
        def __getitem__(self, grid):
            return lambda *given, **_: [out.copy_(right) for out, right in zip(given[3:], expected, strict=False)]

    monkeypatch.setattr(dsv4_topk, "_dsv4_topk_kernel", Kernel(), raising=False)
    monkeypatch.setattr(dsv4_topk, "triton", MagicMock())
    monkeypatch.setattr(dsv4_topk, "current_platform", MagicMock())
    monkeypatch.setattr(fused_topk_bias_router, "get_moe_padding_mask", lambda tokens: PADDING)
    arguments = logits, logits, "sqrtsoftplus", bias, 6, True
    return partial(fused_topk_bias_router.fused_topk_bias, *arguments, routed_scaling_factor=1.5), expected


def test_the_router_of_deepseek_v4(quiet, deepseek_v4):
    route, expected = deepseek_v4
    with logged() as lines:
        assert_close(route(), expected)
    assert lines == (["dsv4_topk: 0 of 1 checked calls have differed"] if quiet else first_calls("dsv4_topk"))


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"indices_type": torch.int64}, "indices of 64 bits would take a second launch"),
        (
            {"bias_vl": torch.zeros(256), "image_sentinel_lo": 3, "input_tokens": ints(*range(5))},
            "its image tokens have another bias",
        ),
    ],
)
def test_an_unknown_call_of_deepseek_v4_goes_to_the_original(deepseek_v4, options, reason):
    route, expected = deepseek_v4
    with logged() as lines:
        assert_close(route(**options), expected, check_dtype=False)
    assert lines == [f"dsv4_topk is left to the original: {reason}"]


@pytest.mark.parametrize("renormalize", [False, True])
@pytest.mark.parametrize("scoring", ["softmax", "sigmoid"])
def test_fused_topk_with_a_bias_and_padding(quiet, monkeypatch, scoring, renormalize):
    def operator(weights, experts, sources, logits, renormalize, bias, *more):
        found = routed_by_torch(scoring, 1, 1, renormalize, more[0] if len(more) > 1 else 1.0, bias, more[-1])
        # Their kernel gives padding its weights.
        weights.copy_(found[0] + more[-1][:, None]), experts.copy_(found[1])

    monkeypatch.setattr(torch.ops._moe_C, f"topk_{scoring}", operator if quiet else None, raising=False)
    monkeypatch.setattr(fused_topk_bias_router, "get_moe_padding_mask", lambda tokens: PADDING)
    weights, experts = fused_topk_bias_router.fused_topk_bias(
        LOGITS, LOGITS, scoring, BIAS, 6, renormalize, routed_scaling_factor=2.5
    )
    found = by_expert(weights.masked_fill(PADDING[:, None], 0) if quiet else weights, experts)
    assert_close(found, by_expert(*routed_by_torch(scoring, 1, 1, renormalize, 2.5, BIAS, PADDING)))


@pytest.mark.parametrize("compiles", [False, True])
@pytest.mark.parametrize("renormalize", [False, True])
@pytest.mark.parametrize("scoring", ["softmax", "sigmoid"])
def test_grouped_topk(monkeypatch, scoring, renormalize, compiles):
    expected = by_expert(*routed_by_torch(scoring, 8, 3, renormalize, 2.5, BIAS, PADDING))
    # Only there does it call the operator. It does so from compiled code.
    monkeypatch.setattr(grouped_topk_router, "current_platform", SimpleNamespace(is_cuda=lambda: True))
    function = grouped_topk_router.grouped_topk.__wrapped__
    function = torch.compile(function, dynamic=True, fullgraph=True, backend="aot_eager") if compiles else function
    with logged() as lines:
        found = function(LOGITS, LOGITS, 6, renormalize, 8, 3, scoring, 2.5, BIAS, PADDING)
    assert_close(by_expert(*found), expected)
    assert lines == first_calls("grouped_topk")


def test_compiled_code_says_why_it_calls_the_original(monkeypatch):
    monkeypatch.setattr(ops, "current_platform", SimpleNamespace(is_cuda=lambda: True))
    compiled = torch.compile(ops.grouped_topk, fullgraph=True, backend="eager")
    with logged() as lines:
        # Without tokens the original needs no operator.
        assert compiled(torch.empty(0, 2048), 1, 1, 6, True, 1.0, torch.zeros(2048))[0].shape == (0, 6)
    assert lines == ["grouped_topk is left to the original: it has more than 1,024 experts, or a k or groups above 32"]


def test_the_check_finds_another_expert_and_another_weight(monkeypatch):
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    monkeypatch.setattr(ops, "current_platform", SimpleNamespace(is_cuda=lambda: True, is_xpu=lambda: False))
    for best_groups, factor, differs in ((3, 1.0, False), (1, 1.0, True), (3, 1.1, True)):
        theirs = routed_by_torch("sigmoid", 8, best_groups, True, factor, BIAS)
        monkeypatch.setattr(torch.ops._moe_C, "grouped_topk", lambda *_, theirs=theirs: theirs, raising=False)
        with logged() as lines:
            assert ops.grouped_topk(LOGITS, 8, 3, 6, True, 1.0, BIAS, 1) is theirs
        assert len(complaints(lines)) == differs
