"""Tests `select`, `sample`, `route` and `merge` as torch operators, including their rule for `vmap`."""

import numpy as np
import pytest
import test_filter
import test_slices
import torch
from process import run
from test_errors import CASES, assert_refused
from test_jobs import LOGITS, wrong_calls
from test_torch import Subclass, assert_equal, distinct
from torch._dynamo.testing import CompileCounterWithBackend
from torch.autograd import forward_ad
from torch.testing import assert_close
from torch.utils.flop_counter import FlopCounterMode

import cluster_topk.ops
from cluster_topk import filter_logits, log_softmax_topk, merge, route, sample, select, token_mask, topk

pytestmark = pytest.mark.only("torch", "torch-cuda")
OPERATORS = torch.ops.cluster_topk
ACTIVATIONS = {
    "softmax": lambda x: x.softmax(-1),
    "sigmoid": torch.sigmoid,
    "sqrt_softplus": lambda x: x.exp().log1p().sqrt(),
    "identity": lambda x: x,
}


def everything(x, position, offsets):
    """Calls with arguments of every form. `x` has three rows."""
    banned = token_mask(offsets, 40, allowed=False)
    drawn = sample(x, 9, seed=2**64 - 1, position=position, temperature=[0.5, 1, 2], mask=banned, survivors=True)
    routed = route(x, 3, activation="sigmoid", groups=4, best_groups=2, bias=x[0].bfloat16(), weight_sum=2)
    merged = merge([topk(x, 2), topk(x[:, 1:], 4, mask=x[:, 1:] > 0.3)], 5, id_offsets=[0, 1], largest=True)
    found = select(x[0], 4, offsets=offsets, index_offsets=3, values=False, raw_indices=True, tie_counts=True)
    tokens = sample(x, 9, seed=offsets, position=3, top_p=0.9).tokens
    scored = tuple(sample(x, seed=offsets, position=3, ks=[-1, 5, 99], log_probabilities="vocabulary"))[:2]
    joint = {"top_p": 0.1, "top_p_among": "vocabulary"}
    scored += (sample(x, 9, seed=offsets, position=3, **joint).tokens, filter_logits(x, 9, **joint))
    # The compiler of torch 2.11 cannot add a named tuple to a tuple.
    scored += tuple(route(x, 2, activation="sqrt_softplus", select_by_logits=True))
    scored += tuple(topk(x[0], 2, offsets=offsets, mask=x[1] > 0.5))
    scored += (filter_logits(x, top_p=0.01, min_p=None, mask=x < 0.9, min_tokens_to_keep=3),)
    return *drawn, *routed, *merged, found.indices, found.raw_indices, found.tie_counts, tokens, *scored


def test_compile_without_a_break(kind):
    compiled = torch.compile(everything, fullgraph=True, backend="aot_eager")
    x, offsets = distinct(kind, 3, 40) / 120, kind.put([0, 2, 30])
    for position in range(3):
        assert_equal(compiled(x, position, offsets), everything(x, position, offsets))


DRAW = {"seed": 1, "position": 2, "survivors": True}
WITH_A_FLOAT = {
    "temperature": lambda x, t: sample(x, 9, temperature=t, **DRAW),
    "filters": lambda x, t: sample(x, 9, min_p=t, top_p=1 - t / 2, **DRAW),
    "list": lambda x, t: sample(x, 9, temperature=[t, 1, 2 * t], **DRAW),
    "filter_logits": lambda x, t: [filter_logits(x, top_p=t, ks=[3, 9, 5], max_k=9, keep_ties=True)],
    "log_softmax_topk": lambda x, t: log_softmax_topk(x, 3, temperature=t),
    "weight_sum": lambda x, t: route(x, 3, activation="sigmoid", weight_sum=t),
    "weight_factor": lambda x, t: route(x, 3, activation="softmax", weight_factor=t),
    "sum of 0": lambda x, t: route(x[:, :2] - x[0, :2].flip(0), 2, activation="identity", weight_sum=t),
    "fill_value": lambda x, t: topk(x, 3, lengths=[0, 2, 9], fill_value=t),
    "kth_values": lambda x, t: select(x, 3, lengths=[0, 2, 9], fill_value=t, kth_values=True),
}


@pytest.mark.parametrize("name", WITH_A_FLOAT)
def test_compile_once_for_all_floats(kind, name):
    torch._dynamo.reset()
    x, counter = (distinct(kind, 3, 40) / 128), CompileCounterWithBackend("aot_eager")
    compiled = torch.compile(WITH_A_FLOAT[name], fullgraph=True, backend=counter)
    # torch 2.5 makes a constant of every float, whatever is done with it.
    has_symbols = torch.__version__ >= "2.6"
    for step in range(1, 12 if has_symbols else 3):
        assert_equal(compiled(x, step / 13), WITH_A_FLOAT[name](x, step / 13))
    assert counter.frame_count == 2
    if name == "temperature":
        with pytest.raises(ValueError, match="temperature is -1"):
            compiled(x, -1.0)


def into_buffers(x, padding, ends):
    logits, experts, weights = x.clone(), x.new_zeros((3, 5), dtype=torch.int64), x.new_zeros((3, 5))
    filter_logits(logits, 9, min_p=0.9, out=logits)
    route(x, 2, activation="softmax", padding=padding, out=(experts[:, :2], weights[:, 1:3]))
    return logits, experts, weights, *topk(x, 4, starts=padding.int(), ends=ends, next_n=3, max_length=20)


class Heads(torch.nn.Module):
    """One `k` for any vocabulary."""

    def forward(self, x):
        return *sample(x, 6, **DRAW), filter_logits(x, 6), filter_logits(x, 6, min_tokens_to_keep=2)


@pytest.mark.parametrize("how", ["compiled", "exported", "vmap"])
def test_a_k_above_the_vocabulary(kind, how):
    torch._dynamo.reset()
    if how == "compiled":
        heads = torch.compile(Heads(), fullgraph=True, dynamic=True, backend="aot_eager")
    elif how == "exported":
        sizes = {"x": {1: torch.export.Dim("vocabulary", min=3, max=1000)}}
        heads = torch.export.export(Heads(), (distinct(kind, 2, 9),), dynamic_shapes=sizes).module()
    else:
        heads = torch.vmap(Heads(), randomness="same")
    for vocabulary in (4, 9):
        x = distinct(kind, 2, vocabulary) / 8
        tokens, survivors, probabilities, *filtered = heads(x)
        best, indices = x.topk(min(vocabulary, 6))
        padding = 0, 6 - best.shape[1]
        # The items of `vmap` draw as in a loop.
        calls = x.split(1) if how == "vmap" else [x]
        assert_equal([tokens], [torch.cat([sample(rows, best.shape[1], **DRAW).tokens for rows in calls])])
        assert_equal([survivors], [torch.nn.functional.pad(indices.int(), padding, value=-1)])
        assert_close(probabilities, torch.nn.functional.pad(best.softmax(-1), padding))
        assert_equal(filtered, [x.where(x >= best[:, -1:], -torch.inf)] * 2)


def test_compile_calls_that_write_into_buffers(kind):
    arguments = distinct(kind, 3, 40) / 120, kind.put([False, True, False]), kind.put([5])
    compiled = torch.compile(into_buffers, fullgraph=True, backend="aot_eager")
    assert_equal(compiled(*arguments), into_buffers(*arguments))


def test_gradients_of_a_filter_and_of_padded_routes(kind):
    x = kind.put([[1, 4, 2], [5, 0, 3]], "float32").requires_grad_()
    filter_logits(x, 2).exp().sum().backward()
    assert_close(x.grad, x.detach().exp() * kind.put([[0, 1, 1], [1, 0, 1]]))
    x.grad = None
    filter_logits(x, 1, min_tokens_to_keep=2, mask=[True, False, True], out=torch.empty_like(x)).exp().sum().backward()
    assert_close(x.grad, x.detach().exp() * kind.put([1, 0, 1]))
    x.grad = None
    route(x, 2, activation="identity", padding=[True, False]).weights.sum().backward()
    assert x.grad.tolist() == [[0, 0, 0], [1, 0, 1]]


def test_errors_of_filters_and_of_given_arrays(kind):
    for module, cases in ((test_filter, test_filter.WRONG), (test_slices, test_slices.WRONG_ROUTES)):
        for case in cases:
            with FlopCounterMode(display=False):
                module.assert_refused(kind, *case)


def test_a_dispatch_mode_sees_the_calls(kind):
    arguments = distinct(kind, 3, 40) / 120, 5, kind.put([0, 2, 30])
    with FlopCounterMode(display=False, custom_mapping={OPERATORS.route: lambda *shapes, **rule: 7}) as counter:
        results = everything(*arguments)
    assert counter.get_total_flops() == 2 * 7
    assert_equal(results, everything(*arguments))


@pytest.mark.parametrize("case", range(11))
def test_opcheck(kind, case):
    x, numbers = distinct(kind, 3, 40) / 120, kind.put([2, 9, 40])
    operator, arguments, options = [
        (OPERATORS.sample, (x, 5), {"seed": 1, "position": 2}),
        (OPERATORS.sample, (x.half(), 5, None, None, numbers), {"survivors": True, "top_p": 0.5}),
        (OPERATORS.route, (x.clone().requires_grad_(), 4), {"activation": "softmax"}),
        (OPERATORS.route, (x.bfloat16(), 4, x[0]), {"activation": "sigmoid", "groups": 2, "weight_sum": 1.0}),
        (OPERATORS.sample, (x, None), {"survivors": True, "log_probabilities": "survivors"}),
        (OPERATORS.route, (x.clone().requires_grad_(), 4), {"activation": "identity", "select_by_logits": True}),
        (OPERATORS.merge, (x, (120 * x).long(), 50, numbers), {}),
        (OPERATORS.select, (x, 2, 0), {"values": False, "item_counts": True, "kth_values": True}),
        (OPERATORS.select, (x[0], 9), {"offsets": numbers, "raw_indices": True, "index_dtype": torch.int32}),
        (OPERATORS.log_softmax_topk, (x.clone().requires_grad_(), 4), {"temperature": 0.5}),
        (OPERATORS.log_softmax_topk, (x.bfloat16(), 50, numbers.float(), x > 0.2), {}),
    ][case]
    assert set(torch.library.opcheck(operator.default, arguments, options).values()) == {"SUCCESS"}


@pytest.mark.parametrize("scale", [{}, {"weight_factor": 2.5}, {"weight_sum": 1.5}, {"weight_sum": 0}], ids=str)
@pytest.mark.parametrize("activation", ACTIVATIONS)
@pytest.mark.parametrize("by_logits", [False, True])
def test_the_gradient_of_weights(kind, by_logits, activation, scale):
    x, factors = (distinct(kind, 4, 16) / 16 - 2).requires_grad_(), distinct(kind, 4, 3)
    with torch.no_grad():
        x[3] = torch.nan
    options = {"groups": 4, "best_groups": 2, "bias": distinct(kind, 16) / 20, "unpadded_tokens": kind.put(3)}
    experts, weights = route(x, 3, activation=activation, select_by_logits=by_logits, **scale, **options)
    activate, places = ACTIVATIONS[activation], experts[:3].long()
    plain = activate(x[:3].gather(1, places)) if by_logits else activate(x[:3]).gather(1, places)
    factor = (
        scale["weight_sum"] / plain.sum(-1, keepdim=True) if "weight_sum" in scale else scale.get("weight_factor", 1)
    )
    assert_close(weights[:3], plain * factor)
    assert_equal(
        [weights], [route(x.detach(), 3, activation=activation, select_by_logits=by_logits, **scale, **options).weights]
    )
    assert_close(torch.autograd.grad(weights, x, factors), torch.autograd.grad(plain * factor, x, factors[:3]))


@pytest.mark.parametrize("activation", ["sigmoid", "sqrt_softplus"])
def test_the_gradient_of_scores_that_underflow(kind, activation):
    x = kind.put([[-88, -87], [-120, -119], [-300, -301]], "float32").requires_grad_()
    experts, weights = route(x, 2, activation=activation, weight_sum=1.0)
    plain = ACTIVATIONS[activation](x.double()).gather(1, experts.long())
    assert_close(*(torch.autograd.grad(one[:, 0].sum(), x) for one in (weights, plain / plain.sum(1, keepdim=True))))


@pytest.mark.parametrize("scale", [{}, {"weight_sum": 1.0}], ids=str)
@pytest.mark.parametrize("activation", ["softmax", "sigmoid", "sqrt_softplus"])
def test_the_gradient_beside_logits_of_minus_infinity(kind, activation, scale):
    """They have the score 0, so the other logits get the gradient that they have without them."""
    x = kind.put([[1, 2, -np.inf, -np.inf], [-np.inf] * 4], "float32").requires_grad_()
    plain = ACTIVATIONS[activation](x[0, :2])
    plain = plain / plain.sum() if scale else plain
    weights = route(x, 3, activation=activation, **scale).weights
    assert_close(*(torch.autograd.grad(one.square().sum(), x) for one in (weights, plain)))


def test_a_gradient_is_not_dropped_silently(kind):
    x, draw = distinct(kind, 2, 9).requires_grad_(), {"seed": 0, "position": 0}
    assert_equal([sample(x, 1, **draw).tokens.long()], [x.argmax(-1)])
    for call in (
        lambda: sample(x, 2, survivors=True, **draw),
        lambda: sample(x, log_probabilities="vocabulary", **draw),
        lambda: merge(x, x.long(), 2, largest=True),
        lambda: select(x, 2, kth_values=True),
        lambda: cluster_topk.Accumulator(2).add(x),
    ):
        with pytest.raises(TypeError, match="no gradient"):
            call()
    with forward_ad.dual_level(), pytest.raises(TypeError, match="no gradient"):
        merge(forward_ad.make_dual(x.detach(), x.detach()), x.long(), 2, largest=True)


@pytest.mark.parametrize("form", ["starts", "ragged", "windows"])
def test_the_gradient_of_rows_that_begin_anywhere(kind, form):
    x, options = {
        "starts": (distinct(kind, 8, 3), {"dim": 0, "starts": [2, 0, 5], "lengths": [6, 0, 2], "index_offsets": 9}),
        "ragged": (distinct(kind, 12), {"offsets": [1, 8, 8, 10], "order": "sorted_by_index"}),
        "windows": (distinct(kind, 12), {"begins": [0, 2], "ends": [9, 12], "always_last": 1}),
    }[form]
    x = x.double().requires_grad_()
    assert_equal(topk(x, 3, **options), topk(x.detach(), 3, **options))
    assert torch.autograd.gradcheck(lambda x: topk(x, 3, fill_value=0, **options).values, x, check_forward_ad=True)


@pytest.mark.parametrize("case", range(9))
def test_vmap(kind, case):
    x, n = distinct(kind, 4, 3, 40), kind.put([[2, 9, 40], [5, 0, 7], [1, 1, 1], [30, 20, 10]])
    call, arguments, in_dims = [
        (lambda x: topk(x, 2, 0), (x,), 2),
        (lambda x: topk(x, 1), (x[0, 0],), 0),
        (lambda x, n: topk(x, 3, lengths=n, ks=[1, 2, 3]), (x[0], n), (None, 0)),
        (lambda x, n: topk(x, 3, mask=n[:2].int()), (x, n), 0),
        (lambda x, n: topk(x, 2, 0, mask=n > 4), (x, n), 0),
        (lambda x: topk(x, 3, mask=x % 2 == 0), (x,), 1),
        (lambda x, n: topk(x, 3, index_offsets=n[0], page_table=n[:, None], page_size=99), (x, n), 0),
        (lambda x, n: topk(x[0], 3, offsets=n.sort().values), (x, n), 0),
        (lambda x: select(x, 3, tie_counts=True)[::6], (x,), 0),
    ][case]
    in_dims = in_dims if isinstance(in_dims, tuple) else (in_dims,) * len(arguments)
    each = [[one] * 4 if at is None else one.unbind(at) for one, at in zip(arguments, in_dims, strict=True)]
    wanted = map(torch.stack, zip(*map(call, *each), strict=True))
    # Without a rule torch would make a call for each item of the batch.
    torch._C._functorch._set_vmap_fallback_enabled(False)
    try:
        assert_equal(torch.vmap(call, in_dims)(*arguments), wanted)
    finally:
        torch._C._functorch._set_vmap_fallback_enabled(True)


def test_errors_name_their_argument_through_an_operator_too(kind):
    x = distinct(kind, 2, 9).requires_grad_()
    for call, error, message in [
        (lambda: topk(x, 4, True), TypeError, "dim is of <class 'bool'>"),
        (lambda: topk(x, 2**64), OverflowError, "k is too large"),
        (lambda: topk(x, 10, always_first=1), ValueError, "k is 10"),
        (lambda: topk(x, 1, 2), IndexError, "dim is 2"),
        (lambda: topk(x, 1, lengths=3), TypeError, "lengths is of <class 'int'>"),
        (lambda: sample(x, 1, seed=2**64, position=0), OverflowError, "seed is too large"),
        (lambda: route(x, 1, activation="relu"), ValueError, "activation is 'relu'"),
    ]:
        with pytest.raises(error, match=message):
            call()


@pytest.mark.parametrize(("arguments", "error", "message"), CASES, ids=[case[2] for case in CASES])
def test_the_operators_refuse_as_a_direct_call_does(kind, arguments, error, message):
    x = arguments.get("x", np.ones((2, 40), np.float32))
    if isinstance(x, np.ndarray):
        x = kind.put(x).requires_grad_() if x.dtype == np.float32 else kind.put(x).as_subclass(Subclass)
    assert_refused(kind, {**arguments, "x": x}, error, message)


def test_the_operators_of_jobs_refuse_as_a_direct_call_does(kind):
    for call, error, message in wrong_calls(kind, kind.put(LOGITS).as_subclass(Subclass)):
        with pytest.raises(error, match=message):
            call()


def test_the_operators_take_the_numbers_that_a_direct_call_takes(kind):
    def calls(x):
        found = topk(x, np.int8(3), lengths=[1, 9], fill_value=np.float32(0.5), always_first=torch.tensor(1))
        tokens = sample(x, np.int64(2), seed=np.uint64(2**63), position=0, temperature=np.float16(2)).tokens
        return *found, tokens, *route(x, 2, activation="sigmoid", weight_sum=np.float32(2))

    assert_equal(calls(distinct(kind, 2, 9).requires_grad_()), calls(distinct(kind, 2, 9)))


@pytest.mark.only("torch")
def test_the_package_may_be_imported_again():
    program = """
import sys, torch, cluster_topk as first, cluster_topk.ops
for name in [name for name in sys.modules if name.startswith("cluster_topk")]:
    del sys.modules[name]
import cluster_topk as second, cluster_topk.ops
for package in (first, second):
    best = torch.vmap(lambda row: package.select(row, 1).values)
    print(torch.func.grad(lambda x: best(x).square().sum())(torch.tensor([[1.0, 3], [5, 2]])).tolist())
"""
    assert run(program) == "[[0.0, 6.0], [10.0, 0.0]]\n" * 2
