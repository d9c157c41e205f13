"""Tests eager calls that need only a gradient from torch. They must bypass the operators, and make few launches."""

from functools import partial

import pytest
import torch
from conftest import IS_CUDA_EMULATED
from process import run
from test_torch import assert_equal, distinct
from test_torch_operators import ACTIVATIONS
from torch.autograd import forward_ad
from torch.multiprocessing.reductions import StorageWeakRef
from torch.testing import assert_close
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils.checkpoint import checkpoint, create_selective_checkpoint_contexts
from torch.utils.flop_counter import FlopCounterMode

import cluster_topk.ops  # noqa: F401
from cluster_topk import _native, filter_logits, merge, route, sample, select, sparsify, topk, topk_packed

pytestmark = pytest.mark.only("torch", "torch-cuda")
LENGTHS = [0, 1, 8]


def short_rows(x):
    """With `LENGTHS`, and 0 for the padding."""
    return torch.stack([x.new_zeros(2), torch.cat([x[1, :1], x.new_zeros(1)]), x[2].topk(2).values])


def short_first_column(x):
    first = torch.cat([x[:1, :1], x.new_zeros(1, 1)])
    return torch.cat([first, x[:, 1:].topk(2, 0).values], 1)


def only_best(x, otherwise):
    return x.where(x >= x.topk(2).values[:, 1:], otherwise)


def sigmoid_router(x):
    scores = x.topk(2).values.sigmoid()
    return 2.5 * scores / scores.sum(-1, keepdim=True)


# For `x` of the shape (3, 8): a call whose first result has the gradient, and that result by torch's own functions.
SELECTIONS = {
    "topk": (lambda x: topk(x, 2), lambda x: x.topk(2).values),
    "one row": (lambda x: topk(x.view(-1), 2), lambda x: x.view(-1).topk(2).values),
    "first dimension": (lambda x: topk(x, 2, 0, False), lambda x: x.topk(2, 0, False).values),
    "int32": (lambda x: topk(x, 2, index_dtype=torch.int32), lambda x: x.topk(2).values),
    "lengths": (lambda x: topk(x, 2, lengths=LENGTHS, fill_value=0), short_rows),
    "lengths of columns": (lambda x: topk(x, 2, 0, lengths=[1] + [3] * 7, fill_value=0), short_first_column),
    "uint32": (lambda x: topk(x, 2, lengths=LENGTHS, fill_value=0, index_dtype=torch.uint32), short_rows),
    "fill_index": (lambda x: topk(x, 2, lengths=LENGTHS, fill_value=0, fill_index=1), short_rows),
    "page_table": (lambda x: topk(x, 2, page_table=[[5, 5]] * 3, page_size=4), lambda x: x.topk(2).values),
    "ragged": (lambda x: topk(x.view(-1), 2, begins=[0, 8, 16], ends=[0, 9, 24], fill_value=0), short_rows),
    "select": (lambda x: select(x, 2, indices=False, tie_counts=True), lambda x: x.topk(2).values),
    "k above the length": (
        lambda x: select(x, 4, 0, fill_value=0),
        lambda x: torch.cat([x.topk(3, 0).values, x.new_zeros(1, 8)]),
    ),
}
CALLS = SELECTIONS | {
    "sparsify": (lambda x: [sparsify(x, 2)], partial(only_best, otherwise=0)),
    "filter_logits": (lambda x: [filter_logits(x, 2)], partial(only_best, otherwise=-torch.inf)),
    "route": (lambda x: route(x, 2, activation="sigmoid", weight_sum=2.5)[::-1], sigmoid_router),
    "topk_packed": (
        lambda x: topk_packed(x.view(-1), 2, offsets=[0, 8, 16, 24], size=6),
        lambda x: x.topk(2).values.view(-1),
    ),
}


def trained(kind):
    return (distinct(kind, 3, 8) / 4 - 3).requires_grad_()


def gradient(kind, result, x):
    return torch.autograd.grad(result, x, distinct(kind, *result.shape).to(result.dtype) + 1)[0]


@pytest.mark.parametrize("name", CALLS)
def test_a_gradient_takes_no_operator(kind, name):
    (ours, theirs), x = CALLS[name], trained(kind)
    with torch.autograd.profiler.profile() as profile:
        result = ours(x)[0]
    assert not [event.name for event in profile.function_events if event.name.startswith("cluster_topk::")]
    assert_close(result, theirs(x))
    found = gradient(kind, result, x)
    assert_close(found, gradient(kind, theirs(x), x))
    assert found.is_contiguous()


@pytest.mark.parametrize("name", ["topk", "first dimension", "lengths", "select", "route"])
def test_a_usual_call_is_one_node(kind, name):
    x = trained(kind)
    result = CALLS[name][0](x)[0]
    ((before, _),) = result.grad_fn.next_functions
    assert before.variable is x


@pytest.mark.parametrize("name", CALLS)
def test_the_results_may_be_written_before_the_backward_pass(kind, name):
    (ours, theirs), x = CALLS[name], trained(kind)
    result, *others = ours(x)
    result *= 3
    for other in others:
        if other is not None:
            other.view(torch.int32).zero_()
    assert_close(gradient(kind, result, x), gradient(kind, theirs(x) * 3, x))


@pytest.mark.parametrize("name", [*SELECTIONS, "sparsify", "filter_logits"])
def test_x_may_be_written_and_is_not_kept(kind, name):
    (ours, theirs), x = CALLS[name], trained(kind)
    keys = x * 2
    memory = StorageWeakRef(keys.untyped_storage())
    result = ours(keys)[0]
    keys.zero_()
    del keys
    assert memory.expired()
    assert_close(gradient(kind, result, x), gradient(kind, theirs(x * 2), x))


@pytest.mark.parametrize("dtype", [torch.float16, torch.bfloat16, torch.float64])
def test_no_gradient_of_the_padding_reaches_x(kind, dtype):
    # float16 cannot hold the last index.
    x = torch.zeros(2, 70_000, dtype=dtype, device=kind.device)
    x[1, -1] = 1
    values, _ = topk(x.requires_grad_(), 1, lengths=[0, 70_000])
    (found,) = torch.autograd.grad(values, x, values.new_tensor([[torch.nan], [3]]))
    assert_equal([found], [3 * x.detach()])


@pytest.mark.parametrize("name", ["topk", "lengths", "route"])
def test_the_backward_pass_may_be_batched(kind, name):
    x = trained(kind)
    ours, theirs = CALLS[name][0](x)[0], CALLS[name][1](x)
    batch = distinct(kind, 4, *ours.shape)

    def backward(result, of_result, **options):
        return torch.autograd.grad(result, x, of_result, retain_graph=True, **options)[0]

    wanted = torch.stack([backward(theirs, each) for each in batch])
    assert_close(backward(ours, batch, is_grads_batched=True), wanted)
    assert_close(torch.vmap(partial(backward, ours))(batch), wanted)


@pytest.mark.parametrize("in_mode", ["first pass", "second pass"])
@pytest.mark.parametrize("name", CALLS)
def test_one_pass_of_a_checkpoint_may_take_the_operator(kind, name, in_mode):
    (ours, theirs), x = CALLS[name], trained(kind)
    with FlopCounterMode(display=False) if in_mode == "first pass" else torch.enable_grad():
        result = checkpoint(lambda x: ours(x)[0], x, use_reentrant=False)
    with FlopCounterMode(display=False) if in_mode == "second pass" else torch.enable_grad():
        result.backward(distinct(kind, *result.shape) + 1)
    assert_close(x.grad, gradient(kind, theirs(x), x))


def saving_only(operator):
    return partial(create_selective_checkpoint_contexts, [getattr(torch.ops.cluster_topk, operator).default])


SAVED_BY = {
    "topk": SELECTIONS,
    "select": SELECTIONS,
    "sparsify": ["sparsify"],
    "filter_logits": ["filter_logits"],
    "topk_packed": ["topk_packed"],
    "route": ["route"],
}


@pytest.mark.parametrize(
    ("operator", "name"), [(operator, name) for operator in SAVED_BY for name in SAVED_BY[operator]]
)
def test_a_selective_checkpoint_saves_the_choice(kind, operator, name):
    (ours, theirs), x = CALLS[name], trained(kind)
    # The second pass has other logits.
    signs = iter([1.0, -1.0])
    result = checkpoint(lambda x: ours(x * next(signs))[0], x, use_reentrant=False, context_fn=saving_only(operator))
    assert_equal([gradient(kind, result, x) != 0], [gradient(kind, theirs(x), x) != 0])
    assert next(signs, None) is None


@pytest.mark.parametrize("operator", ["topk", "select"])
@pytest.mark.parametrize("name", SELECTIONS)
def test_a_selective_checkpoint_changes_no_result(kind, operator, name):
    (ours, _), x = SELECTIONS[name], trained(kind)
    results = checkpoint(ours, x, use_reentrant=False, context_fn=saving_only(operator))
    assert_close(list(results), list(ours(x)), rtol=0, atol=0)


@pytest.mark.parametrize("operator", ["topk", "select"])
@pytest.mark.parametrize(
    ("keys", "k"), [(2.0, 1), ([1.0, 2.0], 0), ([-0.0, torch.nan, -torch.inf, 0.0], 4)], ids=["0-d", "none", "special"]
)
def test_a_selective_checkpoint_keeps_unusual_results(kind, operator, keys, k):
    x = kind.put(keys, "float32").requires_grad_()
    results = checkpoint(topk, x, k, use_reentrant=False, context_fn=saving_only(operator))
    assert repr(kind.lists(results)) == repr(kind.lists(topk(x, k)))


@pytest.mark.parametrize("operator", ["topk", "select"])
def test_a_compiled_selective_checkpoint_does_not_select_again(kind, operator):
    x, policy = trained(kind), saving_only(operator)

    def call(x):
        return checkpoint(lambda x: topk(x * 2, 2, fill_index=0).values, x, use_reentrant=False, context_fn=policy)

    torch._dynamo.reset()
    result = torch.compile(call, fullgraph=True, backend="aot_eager")(x)
    with torch.autograd.profiler.profile() as profile:
        found = gradient(kind, result, x)
    assert "cluster_topk::select" not in {event.name for event in profile.function_events}
    assert_close(found, gradient(kind, (x * 2).topk(2).values, x))


def operators_of(call):
    """The names of the operators that run in a call and its backward pass, with that of the one around each."""
    with torch.autograd.profiler.profile() as profile:
        call().sum().backward()
    return [(event.name, getattr(event.cpu_parent, "name", None)) for event in profile.function_events]


def test_a_compiled_plain_checkpoint_copies_nothing(kind):
    def call(x):
        return checkpoint(lambda x: topk(x * 2, 2).values * topk(x.detach(), 2).values, x, use_reentrant=False)

    x = trained(kind)
    torch._dynamo.reset()
    compiled = torch.compile(call, fullgraph=True, backend="aot_eager")
    compiled(x).sum().backward()
    assert_close(x.grad, *torch.autograd.grad(((x * 2).topk(2).values * x.detach().topk(2).values).sum(), x))
    # Only the call without a gradient is `topk`, once in each pass.
    names = [name for name, around in operators_of(partial(compiled, x)) if around != name]
    assert (names.count("cluster_topk::select"), names.count("cluster_topk::topk")) == (2, 2)


@pytest.mark.only("torch")
@pytest.mark.parametrize(("operator", "backend"), [("topk", None), ("select", None), ("topk", "inductor")])
def test_a_selective_checkpoint_selects_once(kind, monkeypatch, operator, backend):
    selections, policy = [], saving_only(operator)
    for name in ("topk", "select"):
        native = getattr(_native, name)
        monkeypatch.setattr(_native, name, lambda *given, native=native: selections.append(1) or native(*given))

    def call(x):
        return checkpoint(lambda x: topk(x, 2).values, x, use_reentrant=False, context_fn=policy)

    x = trained(kind)
    torch._dynamo.reset()
    result = (torch.compile(call, fullgraph=True, backend=backend) if backend else call)(x)
    assert len(selections) == 1
    assert_close([result, gradient(kind, result, x)], [x.topk(2).values, gradient(kind, x.topk(2).values, x)])


def in_inference_mode(call, x):
    with torch.inference_mode(), torch.enable_grad():
        return call(x)


def of_an_inference_tensor(call, x):
    with torch.inference_mode():
        x = x.detach().clone().requires_grad_()
    return call(x)


def below_autograd(call, x):
    results = []

    class Observer(TorchDispatchMode):
        def __torch_dispatch__(self, operator, types, arguments=(), keywords=None):
            results.append(call(x))
            return operator(*arguments, **(keywords or {}))

    with Observer():
        torch.empty(0)
    return results[0]


def with_a_mode(call, x):
    """It takes the operator. The plain arrays of a call then lead the dispatcher to autograd."""
    with FlopCounterMode(display=False):
        return of_an_inference_tensor(call, x)


def into_out(x):
    out = torch.empty(3, 2, device=x.device), torch.empty(3, 2, dtype=torch.int64, device=x.device)
    return topk(x, 2, out=out)


# The first three are refused if they need a gradient.
WITHOUT_AUTOGRAD = CALLS | {
    "kth_values": (lambda x: [select(x, 2, kth_values=True).kth_values], lambda x: x.topk(2).values[:, 1]),
    "probabilities": (
        lambda x: [sample(x, 2, seed=1, position=2, survivors=True).probabilities],
        lambda x: x.topk(2).values.softmax(-1),
    ),
    "merge": (
        lambda x: merge(x, torch.ones_like(x, dtype=torch.int64), 2, largest=True),
        lambda x: x.view(-1).topk(2).values,
    ),
    "out": (into_out, lambda x: x.topk(2).values),
    "route with a bias": (
        lambda x: route(x, 2, activation="sigmoid", weight_sum=2.5, bias=[0.0] * 8)[::-1],
        sigmoid_router,
    ),
}


@pytest.mark.parametrize("where", [in_inference_mode, of_an_inference_tensor, below_autograd, with_a_mode])
@pytest.mark.parametrize("name", WITHOUT_AUTOGRAD)
def test_autograd_is_skipped_where_torch_skips_it(kind, name, where):
    (ours, theirs), x = WITHOUT_AUTOGRAD[name], torch.nn.Parameter(trained(kind))
    assert not where(lambda x: x.topk(2).values, x).requires_grad
    result = where(ours, x)[0]
    assert not result.requires_grad
    assert_close(result, theirs(x.detach()))


DIFFERENTIABLE = CALLS | {
    activation: (
        lambda x, activation=activation: route(x, 2, activation=activation)[::-1],
        lambda x, scores=scores: scores(x).topk(2).values,
    )
    for activation, scores in ACTIVATIONS.items()
}


@pytest.mark.parametrize("name", DIFFERENTIABLE)
def test_a_transform_takes_a_tensor_of_inference_mode(kind, name):
    (ours, theirs), x = DIFFERENTIABLE[name], trained(kind)
    found = of_an_inference_tensor(torch.func.grad(lambda x: ours(x)[0].exp().sum()), x)
    assert_close(found, *torch.autograd.grad(theirs(x).exp().sum(), x))


FIRST_CALLS = """
import sys, torch
from cluster_topk import *

x = torch.arange(24.0).view(3, 8).requires_grad_()
before = set(sys.modules)
results = [
    topk(x, 2).values,
    topk(x, 2, 0, fill_index=0, index_dtype=torch.uint32).values,
    topk(x.view(-1), 2, offsets=[0, 1, 9], fill_value=0.0).values,
    select(x, 2, item_counts=torch.empty(3, dtype=torch.int32)).values,
    sparsify(x, 2),
    filter_logits(x, 2, min_tokens_to_keep=3).exp(),
    topk_packed(x.view(-1), 2, offsets=[0, 1, 9]).values,
    route(x, 2, activation="sigmoid", weight_sum=2.5).weights,
    route(x, 2, activation="softmax").weights,
    sample(x, 2, seed=1, position=2).tokens,
]
sum(result.sum() for result in results).backward()
print(*set(sys.modules) - before)
"""


@pytest.mark.only("torch")
def test_the_first_gradients_import_no_compiler(tmp_path):
    (tmp_path / "file").touch()
    imported = run(FIRST_CALLS, TORCHINDUCTOR_CACHE_DIR=str(tmp_path / "file" / "cache")).split()
    assert "cluster_topk._torch.framework" in imported
    heavy = "sympy", "torch._dynamo", "torch._inductor", "cluster_topk._torch.operators"
    assert [name for name in imported if name.startswith(heavy)] == []


@pytest.mark.parametrize("scale", [{}, {"weight_factor": -2.0}, {"weight_sum": 2.5}], ids=str)
@pytest.mark.parametrize("activation", ACTIVATIONS)
def test_the_tangents_and_second_derivatives_of_weights(kind, activation, scale):
    def ours(x):
        return route(x, 3, activation=activation, select_by_logits=True, padding=[False, True, False], **scale).weights

    def theirs(x):
        best = x.topk(3).values
        # The tangent of torch's own softmax has no gradient.
        scores = best.exp() / best.exp().sum(-1, True) if activation == "softmax" else ACTIVATIONS[activation](best)
        factor = 2.5 / scores.sum(-1, keepdim=True) if "weight_sum" in scale else scale.get("weight_factor", 1)
        return scores * factor * kind.put([[1], [0], [1]])

    def derivatives(weights_of):
        (first,) = torch.autograd.grad(weights_of(x).square().sum(), x, create_graph=True)
        with forward_ad.dual_level():
            dual = forward_ad.make_dual(x, x.cos())
            weights = weights_of(dual)
            tangent = forward_ad.unpack_dual(weights).tangent
            (of_dual,) = torch.autograd.grad(weights, dual, distinct(kind, 3, 3), retain_graph=True)
            # Linear weights give a gradient without a tangent.
            mixed = forward_ad.unpack_dual(of_dual + 0 * dual).tangent
        return first, gradient(kind, first, x), tangent, gradient(kind, tangent, x), mixed

    x = trained(kind)
    assert_close(derivatives(ours), derivatives(theirs), rtol=1e-4, atol=1e-4)


@pytest.mark.parametrize("scale", [0.0, 1e-50, 1e-35, 1e35])
def test_a_scale_that_float32_cannot_divide_by(kind, scale):
    x = trained(kind)
    ours, theirs = route(x, 2, activation="sigmoid", weight_sum=scale).weights, sigmoid_router(x) / 2.5 * scale
    assert_close(gradient(kind, ours, x), gradient(kind, theirs, x), rtol=1e-3, atol=1e-5 * scale)


@pytest.mark.parametrize("activation", ["softmax", "sigmoid", "sqrt_softplus"])
def test_infinite_logits_get_no_gradient(kind, activation):
    x = kind.put([[torch.inf, torch.inf, 0]], "float32").requires_grad_()
    assert gradient(kind, route(x, 2, activation=activation, weight_sum=1.0).weights, x).tolist() == [[0, 0, 0]]
    assert gradient(kind, route(x, 3, activation=activation, weight_sum=1.0).weights, x).isfinite().all()


def test_padding_gets_no_gradient_from_an_infinite_factor(kind):
    x = trained(kind)
    weights = route(x, 2, activation="sigmoid", weight_factor=torch.inf, padding=[False, True, False]).weights
    assert gradient(kind, weights, x)[1].tolist() == [0] * 8


def test_a_tensor_that_has_outlived_its_transform(kind):
    x, escaped = trained(kind), []
    torch.func.grad(lambda x: escaped.append(x * 2) or x.sum())(x)
    assert_equal(topk(escaped[0], 2), torch.topk(x * 2, 2))


@pytest.fixture
def launches(monkeypatch, tmp_path):
    """Counts the kernels, fills and copies that a call gives the emulated driver, or torch's stand-ins for them."""
    from emulated_cuda import kernels_on_cpu

    monkeypatch.setenv("EMULATED_PROFILE", str(tmp_path))
    work = tmp_path / "work.csv"

    def counted(call):
        # The first call may fill counters.
        call()
        torch.cuda.synchronize()
        work.write_text("")
        before = kernels_on_cpu.launch_count
        call()
        torch.cuda.synchronize()
        return kernels_on_cpu.launch_count - before + len(work.read_text().splitlines())

    return counted


@pytest.mark.only("torch-cuda")
@pytest.mark.skipif(not IS_CUDA_EMULATED, reason="only the emulated driver counts launches")
@pytest.mark.parametrize("function", [topk, select])
@pytest.mark.parametrize("case", ["plain", "unsorted", "int32", "first dimension", "lengths"])
def test_the_launches_of_a_gradient(kind, launches, function, case):
    x, lengths = distinct(kind, 4, 64).requires_grad_(), kind.put([0, 1, 9, 64])
    options = {
        "unsorted": {"sorted": False},
        "int32": {"index_dtype": torch.int32},
        "first dimension": {"dim": 0},
        "lengths": {"lengths": lengths},
    }.get(case, {})
    without, forward = (launches(partial(function, keys, 2, **options)) for keys in (x.detach(), x))
    assert 0 < without <= forward <= without + 1

    # For rows with lengths a program of torch masks the keys.
    keys = x.masked_fill(torch.arange(64, device="cuda") >= lengths[:, None], -torch.inf) if case == "lengths" else x
    ours, theirs = (
        launches(partial(torch.autograd.grad, values, x, torch.ones_like(values), retain_graph=True))
        for values in (function(x, 2, **options).values, torch.topk(keys, 2, options.get("dim", -1)).values)
    )
    assert 0 < ours <= theirs
