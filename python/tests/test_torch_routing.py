"""Tests a training step with `route`: how many operators it runs, its derivatives, and NaN logits."""

from contextlib import nullcontext
from functools import partial

import pytest
import torch
from test_torch import distinct
from test_torch_operators import ACTIVATIONS
from torch.autograd import forward_ad
from torch.testing import assert_close
from torch.utils.flop_counter import FlopCounterMode

import cluster_topk.ops  # noqa: F401
from cluster_topk import route

pytestmark = pytest.mark.only("torch", "torch-cuda")
SCALES = [{}, {"weight_factor": 2.5}, {"weight_sum": 1.0}]
# They launch nothing.
VIEWS = {"alias", "as_strided", "detach", "empty", "empty_strided", "expand", "new_empty", "to", "unsqueeze", "view"}


def operators(step):
    """Those that a step calls itself, in both passes."""
    with torch.autograd.profiler.profile() as profile:
        step()

    def launches(event):
        return event.name.removeprefix("aten::") not in VIEWS or any(map(launches, event.cpu_children))

    def is_outermost(event):
        return event.name.startswith("aten::") and not (event.cpu_parent and event.cpu_parent.name.startswith("aten::"))

    return [event.name for event in profile.function_events if is_outermost(event) and launches(event)]


@pytest.mark.only("torch")
@pytest.mark.parametrize("scale", [*SCALES, {"weight_sum": 2.5}], ids=str)
@pytest.mark.parametrize("activation", ["softmax", "sigmoid"])
def test_a_step_has_at_most_two_operators_more_than_torchs(kind, activation, scale):
    """A bias and groups only add to torch's."""
    x, of_weights, bias = distinct(kind, 4, 16).requires_grad_(), distinct(kind, 4, 2), distinct(kind, 16)

    def theirs():
        weights = ACTIVATIONS[activation](x).topk(2).values
        weights = weights / weights.sum(-1, keepdim=True) if "weight_sum" in scale else weights
        return weights * 2.5 if 2.5 in scale.values() else weights

    def ours():
        return route(x, 2, activation=activation, bias=bias, groups=4, best_groups=2, **scale).weights

    found, torchs = (operators(lambda f=f: torch.autograd.grad(f(), x, of_weights)) for f in (ours, theirs))
    assert 0 < len(found) <= len(torchs) + 2, (found, torchs)


def eagerly(loss, x):
    return torch.autograd.grad(loss(x), x)[0]


def by_the_operator(loss, x):
    with FlopCounterMode(display=False):
        return eagerly(loss, x)


WAYS = {
    "eager": eagerly,
    "operator": by_the_operator,
    "differentiable": lambda loss, x: torch.autograd.grad(loss(x), x, create_graph=True)[0].detach(),
    "transform": lambda loss, x: torch.func.grad(loss)(x.detach()),
    "compiled": lambda loss, x: eagerly(torch.compile(loss, fullgraph=True, backend="aot_eager"), x),
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("scale", SCALES, ids=str)
@pytest.mark.parametrize("activation", ACTIVATIONS)
def test_a_nan_reaches_the_gradient_of_its_token_unless_that_is_padding(kind, activation, scale, way):
    torch.compiler.reset()
    nan, padding = torch.nan, kind.put([False, False, False, True])
    # The NaN of the second token is not selected, and that of the third is.
    x = kind.put([[1, 2, 3], [1, nan, 3], [nan, nan, 3], [nan, 2, 3]], "float32").requires_grad_()

    def loss(x):
        return route(x, 2, activation=activation, padding=padding, **scale).weights.square().sum()

    found = WAYS[way](loss, x)
    assert found.isnan().any(-1).tolist() == [False, True, True, False]
    assert found[3].tolist() == [0, 0, 0]
    assert_close(found[0], eagerly(loss, x.detach().nan_to_num().requires_grad_())[0])


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
@pytest.mark.parametrize("activation", ["softmax", "sigmoid"])
def test_a_nan_does_not_change_the_results(kind, activation, dtype):
    x = kind.put([[1, torch.nan, 3]], "float32").to(dtype).requires_grad_()
    experts, weights = route(x, 2, activation=activation)
    assert experts.tolist() == [[2, 0]]
    assert_close(weights[0], ACTIVATIONS[activation](x[0, [2, 0]].float()))
    assert torch.autograd.grad(weights.sum(), x)[0].isnan().any()


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16], ids=str)
def test_the_gradient_of_a_plain_softmax_over_many_tiles_of_tokens(kind, dtype):
    """On the CPU it comes from the softmax of the forward pass."""
    tokens, unpadded = (12_000, 11_001) if kind.device == "cpu" else (40, 33)
    logits = torch.randn(tokens, 24, generator=torch.Generator().manual_seed(0)).to(dtype)
    logits[5, :2], logits[17] = torch.inf, -torch.inf
    x, factors = logits.to(kind.device).requires_grad_(), torch.tensor([1.0, -2.0, 3.0])
    experts, weights = route(x, 3, activation="softmax", unpadded_tokens=kind.put(unpadded))
    (found,) = torch.autograd.grad((weights * factors.to(kind.device)).sum(), x)

    wide = logits.double().requires_grad_()
    (expected,) = torch.autograd.grad((wide.softmax(-1).gather(-1, experts.cpu().long().abs()) * factors).sum(), wide)
    expected[unpadded:] = expected[[5, 17]] = 0
    assert_close(found.cpu(), expected.to(dtype))


def test_a_hook_of_the_logits_runs_once_in_a_pass_that_is_differentiable(kind):
    x, seen = distinct(kind, 2, 4).requires_grad_(), []
    logits = x / 4
    logits.register_hook(seen.append)
    torch.autograd.grad(route(logits, 2, activation="softmax").weights.sum(), x, create_graph=True)
    assert len(seen) == 1


@pytest.mark.parametrize("transform", ["jvp", "jacrev"])
@pytest.mark.parametrize("activation", ["softmax", "sigmoid"])
def test_a_transform_differentiates_a_backward_pass_whose_forward_pass_came_before_it(kind, activation, transform):
    x, of_weights = (distinct(kind, 2, 4) / 4).requires_grad_(), distinct(kind, 2, 2)

    def derivative(weights):
        def backward(of_weights):
            return torch.autograd.grad(weights, x, of_weights, create_graph=True)[0]

        if transform == "jvp":
            return torch.func.jvp(backward, (of_weights,), (of_weights,))[1]
        return torch.func.jacrev(backward)(of_weights)

    expected = derivative(ACTIVATIONS[activation](x).topk(2).values)
    assert_close(derivative(route(x, 2, activation=activation).weights), expected)


def of_forward_mode(weight, x):
    def tangent(direction):
        with forward_ad.dual_level():
            return forward_ad.unpack_dual(weight(forward_ad.make_dual(x, direction))).tangent

    return torch.stack([tangent(direction) for direction in torch.eye(len(x), device=x.device)])


def of_autograd(weight, x, **options):
    x = x.clone().requires_grad_()
    return torch.autograd.grad(weight(x), x, **options)[0]


def of_compiled_code(weight, x):
    torch.compiler.reset()
    return of_autograd(torch.compile(weight, fullgraph=True, backend="aot_eager"), x)


GRADIENTS = {
    "autograd": of_autograd,
    "differentiable": partial(of_autograd, create_graph=True),
    "func.grad": lambda weight, x: torch.func.grad(weight)(x),
    "jacfwd": lambda weight, x: torch.func.jacfwd(weight)(x),
    "forward": of_forward_mode,
    "compiled": of_compiled_code,
    "second": lambda weight, x: torch.func.jacrev(torch.func.grad(weight))(x),
}


# Our formulas change at -20, torch's softplus at 20, and its logsigmoid at 0.
@pytest.mark.parametrize("mode", GRADIENTS)
@pytest.mark.parametrize("scale", [{}, {"weight_sum": 1.0}], ids=str)
@pytest.mark.parametrize("activation", ["softmax", "sigmoid", "sqrt_softplus"])
def test_derivatives_at_the_seams_of_the_formulas(kind, activation, scale, mode):
    def ours(x):
        return route(x.view(3, 2), 2, activation=activation, **scale).weights[:, 0].log().sum()

    def exact(x):
        powers = x.view(3, 2).exp()
        scores = {"softmax": powers, "sigmoid": powers / (1 + powers), "sqrt_softplus": powers.log1p().sqrt()}[
            activation
        ]
        is_normalized = scale or activation == "softmax"
        return (scores[:, 0] / (scores.sum(-1) if is_normalized else 1)).log().sum()

    x = kind.put([-20, -21, 0, -1, 20, 10], "float32")
    wanted = GRADIENTS["second" if mode == "second" else "autograd"](exact, x.double())
    assert_close(GRADIENTS[mode](ours, x), wanted.float(), rtol=1e-4, atol=1e-6)


@pytest.mark.skipif(torch.__version__ < "2.7", reason="compiled autograd cannot take a whole graph")
@pytest.mark.parametrize("scale", SCALES, ids=str)
@pytest.mark.parametrize("activation", ACTIVATIONS)
def test_compiled_autograd_takes_the_whole_backward_pass(kind, activation, scale):
    from torch._dynamo import compiled_autograd

    def gradient(context):
        x = distinct(kind, 3, 8).div(8).requires_grad_()
        loss = route(x, 2, activation=activation, **scale).weights.square().sum()
        with context:
            loss.backward()
        return x.grad

    torch.compiler.reset()
    whole = compiled_autograd._enable(partial(torch.compile, backend="eager", fullgraph=True))
    assert_close(gradient(whole), gradient(nullcontext()))
