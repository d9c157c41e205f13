"""Tests that under compilation, export and `vmap`, a call with default options is either correct or raises an error."""

from functools import partial

import pytest
import test_lists_on_gpus
import test_misreadings
import torch
from test_torch import assert_equal, distinct
from test_torch_operators import ACTIVATIONS
from torch.autograd import forward_ad
from torch.nn import Parameter
from torch.testing import assert_close

from cluster_topk import filter_logits, merge, route, sample, select, sparsify, topk, topk_packed

pytestmark = pytest.mark.only("torch", "torch-cuda")
DRAW = {"seed": 7, "position": 3}


def compiled(function, **options):
    torch.compiler.reset()
    return torch.compile(function, **{"backend": "aot_eager", **options})


def whole_graph(function):
    return compiled(function, fullgraph=True)


@pytest.mark.parametrize("name", test_misreadings.REFUSED)
def test_compiled_code_refuses_a_guess(kind, name):
    call, error, message = test_misreadings.REFUSED[name]
    # The compiler wraps the errors of an operator's fake kernel.
    with pytest.raises((error, RuntimeError), match=message):
        compiled(call, backend="eager")(test_misreadings.two_rows(kind))


@pytest.mark.only("torch-cuda")
@pytest.mark.parametrize("name", test_lists_on_gpus.BAD)
def test_a_bad_list_in_every_way(kind, name):
    function, keys, options = test_lists_on_gpus.BAD[name]
    call, x = partial(function, k=2, **test_lists_on_gpus.on_kind(kind, options)), kind.put(keys)
    for way, given in [
        (compiled(call, backend="eager"), x),
        (call, x.clone().requires_grad_()),
        (torch.vmap(call), x[None]),
    ]:
        with pytest.raises(ValueError, match=": ") as refusal:
            way(given)
        assert str(refusal.value) == test_lists_on_gpus.refusal_of_the_cpu(name)


@pytest.mark.only("torch-cuda")
@pytest.mark.parametrize("is_dynamic", [None, True])
def test_numbers_that_compiled_code_leaves_open_are_checked_in_each_call(kind, is_dynamic):
    def calls(x, lengths, top_p):
        return topk(x, 2, lengths=lengths, ks=[1, 2]).indices, filter_logits(x, top_p=top_p)

    graph = compiled(calls, fullgraph=True, dynamic=is_dynamic)
    for length in range(5, 20):
        arguments = distinct(kind, 2, length), [length - 1, length - 2], [1 / length, 2 / length]
        assert_equal(graph(*arguments), calls(*arguments))
    x = distinct(kind, 2, 10)
    with pytest.raises(ValueError, match=r"lengths\[1\] is 11: it must be from 0 to 10"):
        graph(x, [9, 11], [0.5, 0.6])
    with pytest.raises(ValueError, match=r"top_p\[0\] is 1.5"):
        graph(x, [9, 8], [1.5, 0.6])


@pytest.mark.only("torch-cuda")
def test_a_number_as_index_offsets_in_every_way(kind):
    x, pages = (
        kind.put([[*range(16)]], "float32"),
        {"page_table": kind.put([[5, 7]]), "page_size": 4, "index_offsets": 4},
    )
    lengths = kind.put([16])
    for way in (partial(compiled, backend="eager"), lambda call: lambda x: call(x.clone().requires_grad_())):
        assert way(lambda x: topk(x, 6, lengths=lengths, **pages))(x).indices.tolist() == [[31, 30, 29, 28, -1, -1]]
        with pytest.raises(ValueError, match="which page_table covers"):
            way(lambda x: topk(x, 6, **pages))(x)
        with pytest.raises(ValueError, match="which the dtype of the indices holds"):
            way(lambda x: topk(x, 6, index_offsets=2**31 - 3, index_dtype=torch.int32))(x)


@pytest.mark.parametrize("is_dynamic", [False, True])
def test_good_lists_break_no_graph(kind, is_dynamic):
    def calls(x):
        pages = {"page_table": [[0, 1, 2], [3, 4, 5]], "page_size": 4, "page_rows": [1, 0], "index_offsets": [0, 1]}
        return (
            *topk(x, 2, starts=[0, 1], ends=[5, 9], ks=[1, 2], **pages),
            *topk(x[0], 2, begins=[0, 1], ends=[5, 9]),
            *topk(x, 2, mask=[x[0] > 3, x[1] > 3]),
            *topk(x, 2, axis=None, mask=x[0] > 3),
            *topk_packed(x[0], 2, offsets=[0, 1, 9], size=4),
            sparsify(x, 2, ks=[1, 2]),
            filter_logits(x, ks=[1, -1], top_p=[0.5, 1]),
        )

    x = distinct(kind, 2, 10)
    assert_equal(compiled(calls, fullgraph=True, dynamic=is_dynamic)(x), calls(x))


def test_compiled_code_is_told_how_to_merge(kind):
    x = distinct(kind, 3, 40)

    def negated(x):
        parts = [topk(x[:, :20], 2, largest=False), topk(x[:, 20:], 2, largest=False)]
        return merge([(-values, indices) for values, indices in parts], 2, largest=True, id_offsets=[0, 20])

    assert_equal(whole_graph(negated)(x), (-x).topk(2))
    assert_equal(whole_graph(lambda x: merge([topk(x, 1)] * 2, 1, largest=True, id_offsets=0))(x), x.topk(1))
    with pytest.raises(TypeError, match="id_offsets is missing"):
        compiled(lambda x: merge([topk(x, 1)] * 2, 1, largest=True))(x)


def test_compiled_code_refuses_words_that_could_be_read_both_ways(kind):
    x, words = distinct(kind, 8), kind.put([0x3F], "int32")
    with pytest.raises(ValueError, match="mask holds words"):
        compiled(lambda x: topk(x, 2, offsets=[0, 4, 8], mask=words))(x)


@pytest.mark.parametrize("k", [0, -1, 2**63 - 1])
def test_compiled_code_turns_top_k_off(kind, k):
    def calls(x, k):
        return *sample(x, k, seed=7, position=0, survivors=True), filter_logits(x, k, top_p=0.9)

    x = distinct(kind, 3, 40)
    assert_equal(whole_graph(calls)(x, k), calls(x, None))


@pytest.mark.parametrize("rows", [(), (3,), (2, 2)], ids=str)
@pytest.mark.parametrize("batched", ["none", "seed", "position", "both", "seeds of rows"])
def test_vmap_draws_as_a_loop(kind, rows, batched):
    x, numbers = torch.zeros(4, *rows, 500, device=kind.device), kind.put([7, 7, 8, 2**63 - 1])

    def drawn(x, number):
        given = {
            "none": {},
            "both": {"seed": number, "position": number},
            "seeds of rows": {"seed": number.expand(rows)},
        }
        return sample(x, **{**DRAW, **given.get(batched, {batched: number})}).tokens

    loop = torch.stack([drawn(*item) for item in zip(x, numbers, strict=True)])
    assert_equal([torch.vmap(drawn)(x, numbers)], [loop])
    assert_equal([torch.vmap(torch.vmap(drawn))(x.unflatten(0, (2, 2)), numbers.view(2, 2)).flatten(0, 1)], [loop])
    assert_equal([whole_graph(drawn)(x[3], numbers[3])], [loop[3]])


MASKED = {
    "topk": lambda x, mask: topk(x, 1, mask=mask).indices,
    "columns": lambda x, mask: topk(x, 1, 0, mask=mask).indices,
    "sample": lambda x, mask: sample(x, 1, mask=mask, **DRAW).tokens,
    "filter_logits": lambda x, mask: filter_logits(x, mask=mask),
    "sparsify": lambda x, mask: sparsify(x, 1, mask=mask),
    "all of sparsify": lambda x, mask: sparsify(x, 1, None, mask=mask),
    "all of topk": lambda x, mask: topk(x, 1, axis=None, mask=mask).indices,
}


@pytest.mark.parametrize("name", MASKED)
@pytest.mark.parametrize("dtype", [torch.int32, torch.bool], ids=str)
def test_vmap_over_masks_equals_a_loop(kind, name, dtype):
    def outcome(call):
        try:
            return call().tolist()
        except (TypeError, ValueError, IndexError):
            return "refused"

    call, generator, accepted = MASKED[name], torch.Generator().manual_seed(0), set()
    for shape in [(), (1,), (3,), (3, 3), (2, 3), (70,), (2, 70)]:
        for of_mask in [(), (1,), (3,), (1, 1), (2, 1), (3, 1), (2, 3), (3, 3)]:
            x = distinct(kind, 3, *shape)
            masks = torch.randint(2 if dtype == torch.bool else 8, (3, *of_mask), generator=generator).to(
                x.device, dtype
            )
            loop = outcome(lambda x=x, masks=masks: torch.stack([call(*item) for item in zip(x, masks, strict=True)]))
            assert outcome(partial(torch.vmap(call), x, masks)) == loop, (shape, of_mask)
            if loop != "refused":
                accepted.add((shape, of_mask))
    # Booleans in the shape of the keys, and one word for a single row.
    assert accepted >= ({((3,), (3,)), ((2, 3), (2, 3))} if dtype == torch.bool else {((3,), (1,)), ((70,), (3,))})


@pytest.mark.parametrize("activation", ACTIVATIONS)
@pytest.mark.parametrize("name", ["weight_sum", "weight_factor"])
@pytest.mark.parametrize("mode", ["eager", "compiled"])
def test_a_scale_has_the_gradient_of_the_formula(kind, activation, name, mode):
    def routed(x, scale):
        return route(x, 2, activation=activation, padding=padding, **{name: scale})

    x, padding = (distinct(kind, 3, 8) / 9).requires_grad_(), kind.put([False, True, False])
    scale, factors = Parameter(kind.put(2.3, "float32")), distinct(kind, 3, 2)
    experts, weights = (routed if mode == "eager" else whole_graph(routed))(x, scale)
    assert_equal([experts, weights], routed(x.detach(), scale.item()))

    scores = ACTIVATIONS[activation](x).gather(1, experts.long().clamp_min(0))
    formula = (scores / scores.sum(1, keepdim=True) if name == "weight_sum" else scores) * scale * ~padding[:, None]
    assert_close(*(torch.autograd.grad(each, [x, scale], factors) for each in (weights, formula)))
    with forward_ad.dual_level():
        dual = routed(x.detach(), forward_ad.make_dual(scale.detach(), torch.ones_like(scale))).weights
        assert_close(forward_ad.unpack_dual(dual).tangent, formula.detach() / scale.detach())


def test_other_forms_of_a_scale(kind):
    x = kind.put([[1, -1], [1, 3]], "float32")
    for scale in (Parameter(torch.tensor([2.0], dtype=torch.float64)), Parameter(kind.put(2, "float16"))):
        out = torch.empty(2, 2, dtype=torch.int64, device=x.device), torch.empty_like(x)
        assert route(x, 2, activation="identity", weight_sum=scale, out=out).weights is out[1]
        assert out[1].tolist() == [[1, -1], [1.5, 0.5]]
        # Scores of the sum 0 are not scaled.
        assert torch.autograd.grad(out[1][:, 0].sum(), scale)[0].item() == 0.75
    with pytest.raises(TypeError, match=r"weight_sum has the shape \[2\]"):
        route(x, 2, activation="identity", weight_sum=x[0])
    with pytest.raises(ValueError, match="exclude each other"):
        route(x, 2, activation="identity", weight_sum=scale, weight_factor=scale)


WITHOUT_GRADIENT = {
    "temperature": lambda x, t: sample(x, temperature=t, log_probabilities="survivors", **DRAW).log_probabilities,
    "top_p": lambda x, t: sample(x, 3, top_p=[t, t], survivors=True, **DRAW).probabilities,
    "fill_value": lambda x, t: topk(x, 3, lengths=[1, 5], fill_value=t).values,
    "fill_value of select": lambda x, t: select(x, 9, fill_value=t).values,
}


@pytest.mark.filterwarnings("ignore:Converting a tensor with requires_grad")
@pytest.mark.parametrize("name", WITHOUT_GRADIENT)
def test_a_parameter_that_would_get_no_gradient_is_refused(kind, name):
    call, x, parameter = WITHOUT_GRADIENT[name], distinct(kind, 2, 5), Parameter(kind.put(0.5, "float32"))
    for way in (call, compiled(call), torch.func.grad(lambda x, t: call(x, t).sum(), 1)):
        with pytest.raises(TypeError, match=f"no gradient for {name.split()[0]}"):
            way(x, parameter)
    with torch.no_grad():
        assert_equal([call(x, parameter)], [call(x, 0.5)])


def test_a_parameter_that_only_affects_the_choice_is_taken(kind):
    x, parameter = distinct(kind, 2, 5), Parameter(kind.put(0.5, "float32"))
    assert_equal(sample(x, temperature=parameter, **DRAW)[:1], sample(x, temperature=0.5, **DRAW)[:1])
    assert select(x, 9, values=False, fill_value=parameter).indices[0, -1] == -1


def test_an_exported_program_refuses_such_a_parameter(kind):
    class Model(torch.nn.Module):
        def forward(self, x, temperature):
            return WITHOUT_GRADIENT["temperature"](x, temperature)

    x, parameter = distinct(kind, 2, 5), Parameter(kind.put(0.5, "float32"))
    with torch.no_grad():
        program = torch.export.export(Model(), (x, parameter)).module()
    with pytest.raises(TypeError, match="no gradient for temperature"):
        program(x, parameter)


@pytest.mark.filterwarnings("ignore:The PyTorch API of nested tensors")
@pytest.mark.parametrize("layout", ["strided", "jagged"])
def test_a_nested_tensor_is_refused(kind, layout):
    if kind.name != "torch":
        pytest.skip("the device plays no part")
    x = torch.nested.nested_tensor([torch.ones(2), torch.ones(3)], layout=getattr(torch, layout))
    calls = [lambda: topk(x, 1), lambda: sparsify(x, 1), lambda: sample(x, 1, seed=0, position=0)]
    for call in [*calls, lambda: topk(x, 1, None), lambda: topk(torch.ones(2, 3), 1, lengths=x)]:
        with pytest.raises(TypeError, match=r"nested tensor: pass its values\(\) .* offsets"):
            call()
