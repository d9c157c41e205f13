"""Tests the operator `lean`, through which Inductor's generated code calls the package.

No program here needs a kernel that Inductor itself generates.
"""

import sys
from functools import partial
from types import SimpleNamespace

import pytest
import torch
from process import run
from test_torch import assert_equal, distinct
from torch._functorch.aot_autograd import aot_function
from torch._inductor.compile_fx import compile_fx, compile_fx_inner
from torch._inductor.virtualized import V
from torch.autograd import forward_ad

import cluster_topk.ops  # noqa: F401
from cluster_topk import filter_logits, log_softmax_topk, route, sample, select, sparsify, topk
from cluster_topk._torch.operators import lean

pytestmark = pytest.mark.only("torch", "torch-cuda")


def of_each_operator(x, lengths, padding):
    """With every kind of argument. Its `k` is a symbol if the shape is."""
    k = x.shape[1] // 4
    found = select(x, 30, 0, False, indices=False, item_counts=True, fill_value=torch.inf)
    return (
        *topk(x, k),
        *topk(x, 3, lengths=lengths, index_dtype=torch.int32, tie_break="prefer_larger_index", fill_value=-0.1),
        *topk(x, k, by_magnitude=True),
        found.values,
        found.item_counts,
        *sample(x, None, seed=lengths, position=k, top_p=0.9, survivors=True),
        filter_logits(x, k, keep_ties=True),
        *log_softmax_topk(x, k, temperature=0.5),
        *route(x, 2, activation="sigmoid", weight_sum=2.5),
        *route(x, k, activation="softmax", padding=padding),
        sparsify(x, k, None),
    )


def operators_called_by(call):
    with torch.autograd.profiler.profile() as profile:
        call()
    return {event.name for event in profile.function_events if event.name.startswith("cluster_topk::")}


@pytest.mark.real_gpu("the compiler starts Triton")
@pytest.mark.parametrize(("dynamic", "mode"), [(False, torch.inference_mode), (True, torch.enable_grad)])
def test_inductor_makes_every_call_by_it(kind, dynamic, mode):
    torch._dynamo.reset()
    program = torch.compile(of_each_operator, fullgraph=True, dynamic=False)
    with mode():
        for length in (12, 20)[: 1 + dynamic]:
            arguments = distinct(kind, 3, length) / 8 - 2, kind.put([0, 2, 9]), kind.put([False, True, False])
            if dynamic:
                torch._dynamo.mark_dynamic(arguments[0], 1)
            assert_equal(program(*arguments), of_each_operator(*arguments))
        assert operators_called_by(lambda: program(*arguments)) == {"cluster_topk::lean"}


@pytest.mark.real_gpu("the compiler starts Triton")
def test_it_names_a_wrong_word(kind):
    program = torch.compile(lambda x: topk(x, 1, nans='it\'s "last"'), fullgraph=True)
    with pytest.raises(ValueError, match=r"nans is .*it.*s .*last"):
        program(distinct(kind, 3))


def with_and_without_operands(x, lengths):
    return (
        *topk(x, 2),
        *topk(x, x.shape[1] // 4, lengths=lengths, order="sorted_by_index", fill_value=0.5),
        select(x, 2, indices=False).values,
        *route(x, 2, activation="sigmoid"),
    )


def arguments_of_length(kind, length):
    return distinct(kind, 3, length) / 8, kind.put([0, 2, 9])


OPERATORS = "topk", "select", "route"
WITHOUT_INDUCTORS_TABLE = {
    "aot_function": partial(aot_function, fw_compiler=compile_fx_inner),
    "decompositions": partial(torch.compile, fullgraph=True, backend=partial(compile_fx, decompositions={})),
}


@pytest.mark.real_gpu("the compiler starts Triton")
@pytest.mark.parametrize("how", WITHOUT_INDUCTORS_TABLE)
def test_inductor_takes_a_graph_that_still_has_the_operators(kind, how):
    torch._dynamo.reset()
    arguments = arguments_of_length(kind, 12)
    program = WITHOUT_INDUCTORS_TABLE[how](with_and_without_operands)
    assert_equal(program(*arguments), with_and_without_operands(*arguments))
    assert operators_called_by(lambda: program(*arguments)) == {f"cluster_topk::{name}" for name in OPERATORS}


@pytest.fixture
def little_cpp():
    """Saves most of the time: the trials of the CPU's vector instructions, and headers that are compiled for later."""
    names = "cpp.vec_isa_ok", "cpp_cache_precompile_headers", "aot_inductor.precompile_headers"
    with torch._inductor.config.patch({name: False for name in names if name in torch._inductor.list_options()}):
        yield


@pytest.mark.only("torch")
def test_the_cpp_wrapper(kind, little_cpp):
    torch._dynamo.reset()
    program = torch.compile(with_and_without_operands, fullgraph=True, options={"cpp_wrapper": True})
    for length in (12, 20):
        arguments = arguments_of_length(kind, length)
        torch._dynamo.mark_dynamic(arguments[0], 1)
        assert_equal(program(*arguments), with_and_without_operands(*arguments))
    names = OPERATORS if "2.6" <= torch.__version__ < "2.16" else ["lean"]
    assert operators_called_by(lambda: program(*arguments)) == {f"cluster_topk::{name}" for name in names}


@pytest.fixture
def is_lowered_on_torch_2_11(kind, monkeypatch):
    """Tells whether Inductor would now get `lean` for a call."""
    monkeypatch.setattr(lean, "is_before", lambda module, version: version > (2, 11))
    return lambda: lean._lowered("topk", distinct(kind, 3, 8), 2) is not NotImplemented


@pytest.mark.parametrize("setting", ["cpp_wrapper", "triton.store_cubin"])
def test_only_the_cpp_wrapper_of_a_middle_version_keeps_the_operator(is_lowered_on_torch_2_11, setting):
    assert is_lowered_on_torch_2_11()
    with torch._inductor.config.patch({setting: True}):
        assert not is_lowered_on_torch_2_11()
        with V.set_aot_compilation(True):
            assert is_lowered_on_torch_2_11()


@pytest.mark.parametrize("missing", ["a module", "a setting"])
def test_a_middle_version_without_a_private_name_keeps_the_operator(is_lowered_on_torch_2_11, monkeypatch, missing):
    assert is_lowered_on_torch_2_11()
    if missing == "a module":
        monkeypatch.setitem(sys.modules, "torch._inductor.virtualized", None)
    else:
        monkeypatch.setattr(torch._inductor, "config", SimpleNamespace(cpp_wrapper=False))
    assert not is_lowered_on_torch_2_11()


@pytest.mark.only("torch")
def test_aotinductor(kind, little_cpp, tmp_path):
    class Model(torch.nn.Module):
        forward = staticmethod(with_and_without_operands)

    example = arguments_of_length(kind, 12)
    if torch.__version__ < "2.6":
        program = torch._export.aot_load(torch._export.aot_compile(Model(), example), "cpu")
    else:
        exported, path = torch.export.export(Model(), example), str(tmp_path / "model.pt2")
        torch._inductor.aoti_compile_and_package(exported, package_path=path)
        program = torch._inductor.aoti_load_package(path)
    arguments = -example[0], example[1]
    assert_equal(program(*arguments), with_and_without_operands(*arguments))
    assert operators_called_by(lambda: program(*arguments)) == {"cluster_topk::lean"}


# Inductor needs the names itself, so they are missing only while the package registers its operators.
RENAMED = """
import sys, torch
from torch._inductor import decomposition, lowering

def operators_of_a_compiled_call():
    import cluster_topk
    x = torch.tensor([1.0, 3, 2], requires_grad=True)
    assert torch.func.grad(lambda x: cluster_topk.topk(x, 1).values.sum())(x).tolist() == [0, 1, 0]
    program = torch.compile(lambda x: cluster_topk.topk(x, 1), fullgraph=True)
    assert program(x.detach()).indices.item() == 1
    with torch.autograd.profiler.profile() as profile:
        program(x.detach())
    return {event.name for event in profile.function_events if event.name.startswith("cluster_topk::")}

names = (decomposition, "decompositions"), (decomposition, "fast_random_decomps"), (lowering, "make_fallback")
for module, name in names:
    for ours in [each for each in sys.modules if each.startswith("cluster_topk")]:
        del sys.modules[ours]
    kept = vars(module).pop(name)
    import cluster_topk.ops
    setattr(module, name, kept)
print(*operators_of_a_compiled_call())
"""


@pytest.mark.only("torch")
def test_without_a_private_name_of_inductor_the_operator_serves():
    assert run(RENAMED, TORCHINDUCTOR_FX_GRAPH_CACHE="0") == "cluster_topk::topk\n"


# As a cache of Inductor, or a package of AOTInductor, holds it.
STORED_TEXT = (
    "('select', {'dim': ('literal', '1'), 'index_dtype': ('dtype', 'int32'), 'fill_value': ('float', 'inf'), "
    "'order': ('word', 'sorted_by_index'), 'item_counts': ('literal', 'True')}, ['lengths', 'k'])"
)


def test_a_stored_text_keeps_its_meaning(kind):
    x = kind.put([[2, 1, 3], [5, 6, 7]], "float32")
    results = torch.ops.cluster_topk.lean(x, STORED_TEXT, [kind.put([3, 1])], [2])
    assert kind.lists(results) == [[[2, 3], [5, torch.inf]], [[0, 2], [0, -1]], [2, 1]]
    assert results[1].dtype == torch.int32


def test_it_loses_no_tangent(kind):
    x = kind.put([[2, 1, 3], [5, 6, 7]], "float32")
    with forward_ad.dual_level():
        values, _, _ = torch.ops.cluster_topk.lean(forward_ad.make_dual(x, -x), STORED_TEXT, [kind.put([3, 1])], [2])
        assert forward_ad.unpack_dual(values).tangent.tolist() == [[-2, -3], [-5, 0]]
