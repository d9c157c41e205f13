"""Compares the derivatives of `log_softmax_topk` with those of `torch.log_softmax` in float64.

`test_torch_modes.py` runs the function in every mode and transform.
"""

from functools import partial

import pytest
import torch
from test_torch_modes import MODES, compiled, exported, forward, refused
from torch.autograd.functional import hessian, jacobian
from torch.func import jacfwd, jacrev
from torch.testing import assert_close
from torch.utils.checkpoint import checkpoint
from torch.utils.flop_counter import FlopCounterMode

from cluster_topk import log_softmax_topk, pack_mask

pytestmark = pytest.mark.only("torch", "torch-cuda")
INF, NAN = torch.inf, torch.nan
assert_near = partial(assert_close, rtol=1e-5, atol=2e-6, check_dtype=False)


def logits(kind, *shape):
    return (3 * torch.randn(shape, generator=torch.manual_seed(0))).to(kind.device)


def flat(results):
    """Both results that have derivatives, in one tensor."""
    return torch.cat([results[0], results[2][..., None]], -1)


def reference(x, k, temperature=1.0, mask=None):
    scaled = x.double() / torch.as_tensor(temperature, device=x.device)[..., None]
    scaled = scaled if mask is None else scaled.masked_fill(~mask, -INF)
    return *torch.log_softmax(scaled, -1).topk(k), scaled.logsumexp(-1)


def in_a_mode(call):
    """A dispatch mode makes the call take the operator."""

    def observed(x):
        with FlopCounterMode(display=False):
            return call(x)

    return observed


JACOBIANS = {
    "backward": lambda call: partial(jacobian, call),
    "batched backward": lambda call: partial(jacobian, call, vectorize=True),
    "the operator": lambda call: partial(jacobian, in_a_mode(call)),
    "compiled": lambda call: partial(jacobian, compiled(call, None)),
    "jacrev": jacrev,
    "jacfwd": jacfwd,
}


@pytest.mark.parametrize("way", JACOBIANS)
def test_gradients_with_temperatures_and_masks(kind, way):
    x, each = logits(kind, 2, 40), kind.put([0.5, 2], "float32")
    allowed = logits(kind, 40, 2).T > -1
    for ours, theirs in [
        ({}, {}),
        ({"temperature": 0.7, "mask": allowed[0].tolist()}, {"temperature": 0.7, "mask": allowed[0]}),
        ({"temperature": each, "mask": pack_mask(allowed)}, {"temperature": each, "mask": allowed}),
        ({"temperature": [0.5, 2], "mask": allowed}, {"temperature": each, "mask": allowed}),
    ]:
        found = JACOBIANS[way](lambda x, ours=ours: flat(log_softmax_topk(x, 3, **ours)))(x)
        assert_near(found, jacobian(lambda x, theirs=theirs: flat(reference(x, 3, **theirs)), x))


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16, torch.float16])
def test_a_step_of_distillation(kind, dtype):
    x = (logits(kind, 2, 3, 500) + 100).to(dtype).requires_grad_()
    teacher = logits(kind, 2, 3, 8).softmax(-1)
    best, indices, log_sum_exps = log_softmax_topk(x, 8, temperature=2.0)
    assert (indices.requires_grad, best.dtype) == (False, torch.float32)
    exact = torch.log_softmax(x.double() / 2, -1).gather(-1, indices)
    assert_near(best, exact)
    loss = -(teacher * best).sum() + 1e-2 * log_sum_exps.square().sum()
    exact_loss = -(teacher * exact).sum() + 1e-2 * (x.double() / 2).logsumexp(-1).square().sum()
    (expected,) = torch.autograd.grad(exact_loss, x)
    # The results are the caller's to overwrite.
    indices.zero_()
    assert_close(torch.autograd.grad(loss, x)[0], expected)


def special_rows(kind):
    """Only the first has derivatives, and only for its two finite logits that the mask allows."""
    rows = [[1, -INF, -INF, 2, NAN], [-INF] * 5, [-INF] * 4 + [INF], [1, 2, 3, 4, 5], [1, 2, 3, 4, 5], [0] * 5]
    options = {"temperature": kind.put([1, 1, 1, 0, INF, 0], "float32"), "mask": kind.put([True] * 4 + [False])}
    return kind.put(rows, "float32"), options


@pytest.mark.parametrize("way", JACOBIANS)
def test_padding_masks_and_special_values_have_the_gradient_0(kind, way):
    x, options = special_rows(kind)
    found = JACOBIANS[way](lambda x: flat(log_softmax_topk(x, 7, **options)))(x)
    expected = torch.zeros_like(found)
    of_two = jacobian(lambda x: flat(reference(x, 2)), x[0, [0, 3]])
    expected[0, :, 0][kind.put([0, 1, 7])[:, None], kind.put([0, 3])] = of_two
    assert_near(found, expected)


def diverged_rows(kind):
    """The mask excludes the last token. All rows but the first have an unmasked NaN or +inf."""
    rows = [[1, 2, 3, NAN], [1, NAN, -INF, 4], [1, INF, -INF, 4], [NAN, NAN, NAN, 4], [INF, INF, NAN, NAN]]
    return kind.put(rows, "float32"), kind.put([True] * 3 + [False])


@pytest.mark.parametrize("way", JACOBIANS)
@pytest.mark.parametrize("k", [0, 2])
def test_a_nan_or_an_infinite_logit_gives_nan_derivatives(kind, way, k):
    x, mask = diverged_rows(kind)
    for temperature in (1.0, 0.5, 0.0, INF):
        call = partial(log_softmax_topk, k=k, temperature=temperature, mask=mask)
        found = JACOBIANS[way](lambda x, call=call: flat(call(x)))(x)
        # The derivatives of each row's results with respect to the row's own allowed logits.
        within_rows = found.diagonal(dim1=0, dim2=2).movedim(-1, 0)[..., :3]
        assert within_rows[1:].isnan().all()
        expected = jacobian(lambda row, t=temperature: flat(reference(row, k, t)), x[0, :3])
        assert_near(within_rows[0], expected if 0 < temperature < INF else torch.zeros_like(expected))


GRADIENTS = {
    "backward": lambda loss: partial(jacobian, loss),
    "compiled": lambda loss: partial(jacobian, compiled(loss, None)),
    "func.grad": torch.func.grad,
}


@pytest.mark.parametrize("way", GRADIENTS)
@pytest.mark.parametrize("dtype", [torch.float32, torch.float16])
def test_the_gradient_of_diverged_rows_is_that_of_torch(kind, way, dtype):
    x, mask = diverged_rows(kind)
    x = x.to(dtype)
    for ours, theirs in (None, None), (mask, mask), (pack_mask(mask), mask):
        found = GRADIENTS[way](lambda x, ours=ours: log_softmax_topk(x, 2, mask=ours)[0][:, 0].sum())(x)
        expected = jacobian(lambda x, theirs=theirs: reference(x, 2, mask=theirs)[0][:, 0].sum(), x)
        assert_close(found, expected, equal_nan=True)


def test_a_gradient_scaler_skips_a_step_with_an_overflowed_logit(kind):
    weights = kind.put([1, 300], "float32").requires_grad_()
    scaler, optimizer = torch.amp.GradScaler(kind.device, init_scale=4), torch.optim.SGD([weights], lr=1)
    scaler.scale(-log_softmax_topk((weights * 300).half(), 1).log_probabilities.sum()).backward()
    scaler.step(optimizer)
    scaler.update()
    assert scaler.get_scale() == 2


@pytest.mark.parametrize("way", JACOBIANS)
def test_gradients_of_large_logits_and_tiny_temperatures(kind, way):
    def derivatives(row, temperature, result):
        call = partial(log_softmax_topk, k=1, temperature=temperature)
        return JACOBIANS[way](lambda x: call(x)[result].sum())(kind.put(row, "float32"))

    assert_near(derivatives([1e7, 1e7 + 1], 3.0, 2), kind.put([0, 1 / 3]).softmax(0) / 3)
    assert derivatives([0, -1], 1e-39, 0).tolist() == [0, 0]
    # The log-sum-exps of these rows overflow.
    for row in ([1, 0], [-1, -2]):
        assert [derivatives(row, 1e-39, result).tolist() for result in (0, 2)] == [[0, 0]] * 2
    assert_near(derivatives([100, 100], 1e-37, 0), kind.put([0.5e37, -0.5e37]))


@pytest.fixture
def with_subnormals():
    """Stops the flushing of subnormal numbers, which any library that torch 2.5's Inductor has loaded turns on."""
    torch.set_flush_denormal(False)


@pytest.mark.usefixtures("with_subnormals")
@pytest.mark.parametrize("way", JACOBIANS)
def test_gradients_of_logits_whose_difference_overflows(kind, way):
    x = kind.put([[3e38, -3e38], [2e38, -3e38], [3e38, -3e38]], "float32")
    temperature = kind.put([3e38, 1e38, 1], "float32")
    found = JACOBIANS[way](lambda x: log_softmax_topk(x, 2, temperature=temperature)[2].sum())(x)
    expected = (x.double() / temperature[:, None]).softmax(-1)
    assert_close(found.double() * temperature[:, None], expected, rtol=1e-4, atol=0)


@pytest.mark.parametrize("way", JACOBIANS)
def test_arguments_from_inference_mode(kind, way):
    x, allowed = logits(kind, 2, 40), logits(kind, 40) > -1
    expected = jacobian(lambda x: flat(reference(x, 3, [0.5, 2], allowed)), x)
    with torch.inference_mode():
        temperature, masks = kind.put([0.5, 2], "float32"), [allowed.clone(), pack_mask(allowed)]
    for mask in masks:
        call = partial(log_softmax_topk, k=3, temperature=temperature, mask=mask)
        assert_near(JACOBIANS[way](lambda x, call=call: flat(call(x)))(x), expected)


@pytest.mark.usefixtures("with_subnormals")
def test_the_gradient_of_subnormal_logits_at_a_subnormal_temperature(kind):
    x, tiny = kind.put([2.0**-149, 0], "float32").requires_grad_(), 2.0**-149
    log_sum_exp = log_softmax_topk(x, 1, temperature=tiny).log_sum_exps
    (gradient,) = torch.autograd.grad(log_sum_exp * 2.0**-100, x)
    assert_near(gradient * 2.0**-49, kind.put([1, 0], "float32").softmax(0))


def test_no_nan_comes_back_from_an_infinite_result(kind):
    x, options = special_rows(kind)

    def loss(x):
        best, _, log_sum_exps = log_softmax_topk(x, 7, **options)
        return (best.exp() * best).sum() + log_sum_exps.square().sum()

    def of_two(x):
        return (x.softmax(0) * x.log_softmax(0)).sum() + x.logsumexp(0).square()

    expected = torch.zeros_like(x)
    expected[0, [0, 3]] = jacobian(of_two, x[0, [0, 3]])
    assert_near([jacobian(loss, x), torch.func.grad(loss)(x)], [expected] * 2)
    assert_near(hessian(loss, x)[0, [0, 3], 0][:, [0, 3]], hessian(of_two, x[0, [0, 3]]))
    assert hessian(loss, x).isfinite().all()


@pytest.mark.parametrize("second", [lambda call: partial(hessian, call), torch.func.hessian], ids=["backward", "func"])
def test_second_derivatives(kind, second):
    x, options = logits(kind, 2, 6), {"temperature": 1.5, "mask": kind.put([True] * 5 + [False])}
    found = second(lambda x: flat(log_softmax_topk(x, 2, **options)).square().sum())(x)
    assert_near(found, hessian(lambda x: flat(reference(x, 2, **options)).square().sum(), x))


@pytest.mark.parametrize(("shape", "k"), [((3, 0), 2), ((0, 4), 2), ((3, 4), 0), ((4,), 2)])
@pytest.mark.parametrize("transform", [lambda call: partial(jacobian, call), torch.func.grad], ids=["backward", "func"])
def test_gradients_of_degenerate_shapes(kind, transform, shape, k):
    x = logits(kind, *shape)
    assert_near(transform(lambda x: log_softmax_topk(x, k).log_sum_exps.sum())(x), x.softmax(-1))


def test_a_derivative_keeps_the_bits_of_the_results(kind):
    for x, options in special_rows(kind), (diverged_rows(kind)[0], {}):
        call = partial(log_softmax_topk, k=7, **options)
        for found in (call(x.clone().requires_grad_()), torch.func.vjp(lambda x, call=call: call(x)[::2], x)[0]):
            assert_close([found[0], found[-1]], list(call(x)[::2]), rtol=0, atol=0, equal_nan=True)


@pytest.mark.parametrize("use_reentrant", [False, True])
def test_a_checkpoint_whose_passes_take_different_ways(kind, use_reentrant):
    x = logits(kind, 2, 40).requires_grad_()
    loss = checkpoint(lambda x: flat(log_softmax_topk(x, 3, temperature=[1, 2])).sum(), x, use_reentrant=use_reentrant)
    in_a_mode(torch.Tensor.backward)(loss)
    assert_near(x.grad, jacobian(lambda x: flat(reference(x, 3, [1, 2])).sum(), x))


def test_a_temperature_that_needs_a_derivative_is_refused(kind):
    x, temperature = logits(kind, 2, 8), kind.put([0.5, 2], "float32")

    def call(temperature):
        return log_softmax_topk(x, 2, temperature=temperature).log_probabilities

    for program in (call, compiled(call, None), exported(call, temperature), lambda each: call(list(each))):
        with refused("no gradient for temperature"):
            program(temperature.clone().requires_grad_())
    for transformed in (forward(call), jacrev(call), jacfwd(MODES["make_fx"](call, temperature))):
        with refused("no gradient for temperature"):
            transformed(temperature)
    with torch.no_grad():
        assert_near(call(temperature.clone().requires_grad_()), reference(x, 2, temperature)[0])


@pytest.mark.real_gpu("the compiler starts Triton")
def test_a_step_compiled_by_inductor(kind):
    def loss(function, x, temperature, mask):
        return flat(function(x, 3, temperature=temperature, mask=mask)).square().sum()

    torch.compiler.reset()
    program = torch.compile(lambda x, t, mask: loss(log_softmax_topk, x, t, pack_mask(mask)), fullgraph=True)
    for length, temperature in (40, 0.5), (70, 2.0):
        x = logits(kind, 2, length).requires_grad_()
        arguments = x, temperature, x[0].detach() < 4
        found, expected = program(*arguments), loss(reference, *arguments)
        assert_near([found, *torch.autograd.grad(found, x)], [expected, *torch.autograd.grad(expected, x)], atol=1e-4)
    with torch.no_grad():
        x[1, arguments[2].int().argmax()] = INF
    (gradient,) = torch.autograd.grad(program(*arguments), x)
    assert gradient.isnan().tolist() == [[False] * length, arguments[2].tolist()]
