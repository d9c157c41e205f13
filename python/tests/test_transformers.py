"""Compares transformers models with and without the adapter. The tests download distilgpt2.

`ci.sh` also runs part of this file with the oldest version of transformers that the adapter supports.
"""

import copy
import gc
import pickle
import sys
import weakref
from functools import lru_cache

import pytest
import torch
import transformers
from adapters import complaints, first_calls, logged
from process import run

from cluster_topk import topk
from cluster_topk._helpers.versions import is_before
from cluster_topk.integrations import _comparison
from cluster_topk.integrations import torch as torch_adapter
from cluster_topk.integrations import transformers as adapter
from cluster_topk.integrations._replacement import CallOutcome, call_with_fallback
from cluster_topk.integrations.transformers import patch, unpatch

pytestmark = pytest.mark.only("torch")
PROMPT = torch.tensor([[464, 3139, 286, 4881, 318]])
with_select_function = pytest.mark.skipif(is_before(transformers, (5, 26)), reason="it lacks select_topk_indices")


@pytest.fixture(scope="module")
def gpt2():
    def by_rows(weight, bias):
        # Each text is generated with the adapter and without, and the same row has the same product.
        @lru_cache(maxsize=128)
        def product(row):
            return weight @ torch.frombuffer(bytearray(row), dtype=weight.dtype) + bias

        def forward(x):
            return torch.stack([product(row.tobytes()) for row in x.flatten(0, -2).numpy()]).view(*x.shape[:-1], -1)

        return forward

    model = transformers.AutoModelForCausalLM.from_pretrained("distilbert/distilgpt2").eval()
    # OpenBLAS takes three times as long for a matrix of one row as for a vector.
    model.lm_head.forward = by_rows(model.lm_head.weight, 0)
    for layer in model.modules():
        if isinstance(layer, transformers.Conv1D):
            layer.forward = by_rows(layer.weight.T, layer.bias)
    return model


@pytest.fixture
def calls(monkeypatch):
    """The names of the package's functions that the adapter has called."""
    names = []
    for name in ("apply_filters", "select"):

        def counted(*args, name=name, function=getattr(adapter, name), **kwargs):  # noqa: B008
            names.append(name)
            return function(*args, **kwargs)

        monkeypatch.setattr(adapter, name, counted)
    return names


def generated(model, count, **options):
    torch.manual_seed(7)
    fixed = {"do_sample": True, "min_new_tokens": count, "max_new_tokens": count, "pad_token_id": 0}
    # Once the text has ended, the model would repeat a line break.
    fixed["suppress_tokens"] = [198, 628]
    return model.generate(PROMPT, attention_mask=torch.ones_like(PROMPT), **fixed, **options).tolist()


@pytest.mark.parametrize(
    ("filters", "steps"),
    [
        ({"top_k": 50}, 1),
        ({"top_k": 0, "top_p": 0.9}, 1),
        ({"top_k": 0, "min_p": 0.05, "temperature": 1.5}, 1),
        ({"top_k": 200, "top_p": 0.95, "min_p": 0.01, "temperature": 1.2}, 3),
    ],
)
def test_the_same_seed_gives_the_same_tokens(gpt2, calls, filters, steps):
    with logged() as lines:
        found = generated(patch(patch(gpt2)), 100, **filters)
    names = [
        f"{name.title().replace('_', '')}LogitsWarper" for name in ("top_k", "top_p", "min_p") if filters.get(name)
    ]
    assert (len(calls), lines) == (100 * steps, first_calls(*names))
    assert generated(unpatch(gpt2), 100, **filters) == found
    assert len(calls) == 100 * steps
    assert len(set(found[0])) > 30


def test_top_k_keeps_ties(gpt2):
    own = transformers.LogitsProcessorList([transformers.TopKLogitsWarper(2)])
    config = transformers.GenerationConfig(do_sample=False)
    (ours,) = patch(gpt2)._get_logits_processor(config, 1, logits_processor=own)
    unpatch(gpt2)
    assert (type(ours), type(own[0])) == (adapter.TopKLogitsWarper, transformers.TopKLogitsWarper)
    for logits in (torch.tensor([[1.0, 3, 2, 2]]), torch.tensor([[1.0]])):
        assert ours(PROMPT, logits).equal(own[0](PROMPT, logits))


def test_unknown_calls_go_to_the_original(gpt2):
    options = {"num_beams": 2, "top_k": 5, "top_p": 0.01}
    with logged() as lines:
        found = generated(patch(gpt2), 4, **options)
        warper = adapter.TopKLogitsWarper(1, filter_value=-9.0)
        assert warper(PROMPT, torch.tensor([[1.0, 3]])).tolist() == [[-9, 3]]
        assert adapter.MinPLogitsWarper(1.0)(PROMPT, torch.tensor([[1.0, 3]]).double()).tolist() == [[-torch.inf, 3]]
    assert generated(unpatch(gpt2), 4, **options) == found
    assert lines == [
        *first_calls("TopKLogitsWarper"),
        "TopPLogitsWarper is left to the original: it must keep several tokens, as for beams",
        "TopKLogitsWarper is left to the original: its filter_value is not -inf",
        "MinPLogitsWarper is left to the original: logits has the dtype torch.float64: it must be float32, float16 "
        "or bfloat16",
    ]


def tiny_gpt2():
    return transformers.GPT2LMHeadModel(transformers.GPT2Config(n_layer=1, n_embd=12))


@pytest.mark.parametrize("version", ["5.17.0", "5.28.0.dev0", "5.100.1"])
def test_later_minor_versions_are_taken(version, calls, monkeypatch):
    model = tiny_gpt2()
    monkeypatch.setattr(adapter.transformers, "__version__", version)
    generated(patch(model), 1, top_k=5)
    assert calls == ["apply_filters"]


@pytest.mark.parametrize("version", ["4.57.1", "5.2.0", "5.16.9", "6.0.0rc1", "6.17.0"])
def test_an_unknown_version_is_left_alone(version, calls, monkeypatch):
    model = tiny_gpt2()
    monkeypatch.setattr(adapter.transformers, "__version__", version)
    with logged() as lines:
        generated(patch(model), 1, top_k=5)
    assert not calls
    assert lines == [f"transformers {version} is left as it is: the adapter knows 5.17 and every later 5.x"]


def test_a_warper_that_does_not_fit_is_left_alone(monkeypatch):
    def init(self, top_k, filter_value=-torch.inf, min_tokens_to_keep=1, keep_ties=True):
        self.top_k = top_k

    def call(self, input_ids, scores, step=0):
        return scores

    model = patch(tiny_gpt2())
    monkeypatch.setattr(transformers.TopKLogitsWarper, "__init__", init)
    monkeypatch.setattr(transformers.TopKLogitsWarper, "__call__", lambda self, input_ids, scores: scores)
    monkeypatch.setattr(transformers.TopPLogitsWarper, "__call__", call)
    own = [transformers.TopKLogitsWarper(2), transformers.TopPLogitsWarper(0.5), transformers.MinPLogitsWarper(0.1)]
    config = transformers.GenerationConfig(do_sample=False)
    with logged() as lines:
        found = model._get_logits_processor(config, 1, logits_processor=transformers.LogitsProcessorList(own))
    assert list(map(type, found)) == [*map(type, own[:2]), adapter.MinPLogitsWarper]
    assert lines == [
        "TopKLogitsWarper is left to the original: its settings are unknown, (top_k, filter_value=-inf, "
        "min_tokens_to_keep=1, keep_ties=True)",
        "TopPLogitsWarper is left to the original: its parameters are unknown, (self, input_ids, scores, step=0)",
    ]


def test_a_version_without_the_functions_is_named_in_the_log(monkeypatch):
    model = tiny("deepseek_v32")
    monkeypatch.delattr(sys.modules[type(model).__module__], "select_topk_indices", raising=False)
    monkeypatch.delattr(transformers.GenerationMixin, "_get_logits_processor")
    with logged() as lines:
        patch(model)
    assert lines == [
        "the sampler is left to transformers: this version has no _get_logits_processor",
        "the indexer is left to transformers: in this version the model has no select_topk_indices",
    ]


def test_the_check_reports_differences_and_returns_the_original(gpt2, monkeypatch):
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    expected = generated(gpt2, 3, top_k=9, top_p=0.9)
    with logged() as lines:
        assert generated(patch(gpt2), 3, top_k=9, top_p=0.9) == expected
        assert not complaints(lines)
        assert "TopPLogitsWarper: 0 of 1 checked calls have differed" in lines
        monkeypatch.setattr(
            adapter, "apply_filters", lambda logits, k, real=adapter.apply_filters, **_: real(logits, k - 1)
        )
        assert generated(gpt2, 3, top_k=9) == generated(unpatch(gpt2), 3, top_k=9)
    assert len(complaints(lines)) == 3
    assert lines[-1].startswith("TopKLogitsWarper differs in 1 of 1 rows. Row 0 has 1 other keys, first -inf for")


def test_the_check_logs_both_times(monkeypatch):
    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    # Ours takes 20 us and the original 300, except for the first call and one other.
    calls = [[0, 9, 0, 9]] * 2 + [[1, 1 + 20e-6, 2, 2 + 300e-6]] * 8
    monkeypatch.setattr(_comparison, "perf_counter", (time for call in calls for time in call).__next__)
    with logged() as lines:
        for _ in calls:
            adapter.TopKLogitsWarper(1)(PROMPT, torch.tensor([[1.0, 3]]))
    assert lines == [
        "TopKLogitsWarper: 0 of 1 checked calls have differed",
        "TopKLogitsWarper: 0 of 10 checked calls have differed. The median call takes 20 us, and the original's 300 us",
    ]


SMALL = {"vocab_size": 64, "hidden_size": 32, "num_hidden_layers": 2, "num_attention_heads": 2, "index_topk": 4}
SMALL |= {"moe_intermediate_size": 16, "n_routed_experts": 4, "num_experts_per_tok": 2, "q_lora_rank": 16}
# With few heads many scores are 0, and `torch.topk` promises nothing about ties.
SMALL |= {"index_n_heads": 32, "index_head_dim": 16, "initializer_range": 0.3}
LATENT = {"num_key_value_heads": 2, "kv_lora_rank": 16, "qk_rope_head_dim": 8, "qk_nope_head_dim": 8, "v_head_dim": 8}
LATENT |= {"intermediate_size": 32, "n_group": 1, "topk_group": 1, "first_k_dense_replace": 1}
SPARSE = {
    "deepseek_v32": LATENT,
    "glm_moe_dsa": LATENT,
    "deepseek_v4": {
        "head_dim": 16,
        "o_groups": 1,
        "o_lora_rank": 8,
        "sliding_window": 4,
        "layer_types": ["compressed_sparse_attention"] * 2,
    },
}


def tiny(architecture):
    torch.manual_seed(0)
    config = transformers.AutoConfig.for_model(architecture, **SMALL, **SPARSE[architecture])
    return transformers.AutoModelForCausalLM.from_config(config).eval()


@with_select_function
@pytest.mark.parametrize("architecture", SPARSE)
def test_sparse_attention_gives_the_same_logits(architecture, calls, monkeypatch):
    model, tokens = tiny(architecture), torch.randperm(64)[None].repeat(2, 1)
    mask = (torch.arange(64) >= torch.tensor([[0], [9]])).long()
    expected = model(tokens, attention_mask=mask).logits
    with logged() as lines:
        assert patch(model)(tokens, attention_mask=mask).logits.equal(expected)
        assert calls == ["select"] * 2
        with monkeypatch.context() as checked:
            checked.setenv("CLUSTER_TOPK_CHECK", "1")
            model(tokens, attention_mask=mask)
    assert not complaints(lines)
    # The logits do depend on the selection.
    monkeypatch.setattr(adapter, "select", lambda x, k, real=adapter.select, **more: real(x.flip(-1), k, **more))
    assert not model(tokens, attention_mask=mask).logits.allclose(expected)
    assert unpatch(model)(tokens, attention_mask=mask).logits.equal(expected)


@with_select_function
def test_the_last_model_of_an_architecture_undoes_its_function():
    one, other = tiny("deepseek_v32"), tiny("deepseek_v32")
    module = sys.modules[type(one).__module__]
    original = module.select_topk_indices
    twin = copy.deepcopy(patch(one))
    assert twin._get_logits_processor.__self__ is twin
    patch(other)
    unpatch(one)
    assert module.select_topk_indices is not original
    compiled = torch.compile(module.select_topk_indices, fullgraph=True, backend="eager")
    assert compiled(torch.tensor([[1, -torch.inf, 2]]), 5).tolist() == [[2, 0, -1]]
    unpatch(other)
    assert module.select_topk_indices is original
    assert not {"_get_logits_processor", "_cluster_topk"} & set(vars(other))


@pytest.mark.parametrize(
    "copied", [lambda model: model, copy.deepcopy, lambda model: pickle.loads(pickle.dumps(model)), copy.copy]
)
def test_del_frees_the_weights_at_once(copied, calls):
    model = copied(patch(tiny_gpt2()))
    gc.collect()
    generated(model, 1, top_k=5)
    assert calls == ["apply_filters"]
    gc.collect()
    weight = weakref.ref(model.lm_head.weight)
    gc.disable()
    try:
        del model
        assert weight() is None
    finally:
        gc.enable()


def test_an_unchanged_search_with_beams_reaches_the_patched_torch(gpt2):
    def search():
        return gpt2.generate(PROMPT, num_beams=3, num_return_sequences=3, max_new_tokens=4, pad_token_id=0)

    expected, before = search(), torch_adapter.counts()
    with torch_adapter.patch():
        assert search().equal(expected)
    assert torch_adapter.counts().served >= before.served + 4
    assert torch_adapter.counts().handed_back == before.handed_back


def test_a_server_starts_with_a_torch_that_lacks_a_private_name():
    program = """
import logging, sys, torch
from cluster_topk.integrations import sglang_plugin, vllm_plugin
logging.basicConfig(stream=sys.stdout, format="%(name)s: %(message)s")
for name in "_len_torch_dispatch_stack", "_AutoDispatchBelowAutograd":
    kept = getattr(torch._C, name)
    delattr(torch._C, name)
    vllm_plugin()
    sglang_plugin()
    setattr(torch._C, name, kept)
print({"vllm", "sglang"} & set(sys.modules))
"""
    *warnings, servers = run(program, CLUSTER_TOPK="indexer,sampler").splitlines()
    assert [line.partition(" from ")[0] for line in warnings] == [
        f"{logger}: cluster_topk: {server} is left as it is: ImportError(\"cannot import name '{name}'"
        for name in ("_len_torch_dispatch_stack", "_AutoDispatchBelowAutograd")
        for logger, server in (("vllm.cluster_topk", "vllm"), ("cluster_topk", "sglang"))
    ]
    assert servers == "set()", "nothing of them is replaced"


def test_a_private_name_that_only_a_call_misses_leaves_it_to_the_original(monkeypatch):
    def ours(x):
        return CallOutcome(topk(x, 1), to_keys=None)

    x = torch.zeros(3)
    monkeypatch.delattr(torch.autograd.forward_ad, "_current_level")
    with logged() as lines:
        assert call_with_fallback("top", ours, lambda x: "the original's", x) == "the original's"
    assert ["_current_level" in line for line in complaints(lines)] == [True]


def test_the_entry_points_import_nothing_unasked():
    program = (
        "import sys, cluster_topk.integrations as it; it.sglang_plugin(); it.vllm_plugin(); "
        "print([name for name in sys.modules if name == 'torch' or 'integrations.' in name])"
    )
    assert run(program) == "[]\n"
