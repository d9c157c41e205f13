"""Tests the gradients and torch operators for selection by magnitude, `sparsify` and packed rows."""

from functools import partial

import numpy as np
import pytest
import torch
from torch.autograd import gradcheck, gradgradcheck
from torch.fx.experimental.proxy_tensor import make_fx

import cluster_topk.ops  # noqa: F401
from cluster_topk import filter_logits, pack_mask, sparsify, token_mask, topk, topk_packed

pytestmark = pytest.mark.only("torch", "torch-cuda")

CALLS = {
    "topk": lambda x: topk(x, 2, 0).values,
    "by magnitude": lambda x: topk(x, 2, by_magnitude=True).values,
    "rows": lambda x: sparsify(x, 2),
    "whole": lambda x: sparsify(x, 5, None, by_magnitude=True),
    "in place": lambda x: sparsify(y := x * 2, 2, 0, out=y),
    "packed": lambda x: topk_packed(x.reshape(-1), offsets=x.new_tensor([1, 1, 8, 12]).long(), k=3, size=7).values,
}


def keys(kind):
    return torch.randn(3, 4, dtype=torch.float64, generator=torch.Generator().manual_seed(0)).to(kind.device)


@pytest.mark.parametrize("name", CALLS)
def test_gradients(kind, name):
    x = keys(kind).requires_grad_()
    assert CALLS[name](x).equal(CALLS[name](x.detach()))
    assert gradcheck(CALLS[name], x, check_forward_ad=True, check_batched_grad=name != "in place")
    assert gradgradcheck(CALLS[name], x)


@pytest.mark.parametrize("name", CALLS)
def test_compiled(kind, name):
    x = keys(kind).requires_grad_()
    results = [call(x) for call in (CALLS[name], torch.compile(CALLS[name], fullgraph=True, backend="aot_eager"))]
    torch.testing.assert_close(*[(each, torch.autograd.grad(each.square().sum(), x)) for each in results])


@pytest.mark.parametrize("name", [*(name for name in CALLS if name != "in place"), "filtered"])
def test_gradients_around_vmap(kind, name):
    call = CALLS.get(name, lambda x: filter_logits(x, 2).clamp(min=-9))
    x = torch.stack([keys(kind), -keys(kind)]).float().requires_grad_()
    (expected,) = torch.autograd.grad(sum(call(each).square().sum() for each in x), x)
    assert torch.autograd.grad(torch.vmap(call)(x).square().sum(), x)[0].equal(expected)
    assert torch.func.grad(lambda x: torch.vmap(call)(x).square().sum())(x).equal(expected)


def test_a_gradient_along_any_integer(kind):
    x = keys(kind).requires_grad_()
    gradients = [torch.autograd.grad(topk(x, 1, dim).values.sum(), x)[0] for dim in (0, np.array(0), torch.tensor([0]))]
    assert all(gradient.equal((x == x.amax(0)).double()) for gradient in gradients)


@pytest.mark.parametrize("requires_grad", [False, True])
def test_a_trace_before_dispatch_has_the_calls(kind, requires_grad):
    def calls(x):
        return topk(x, 2).values, pack_mask(x > 0), sparsify(x, 1)

    x = keys(kind).requires_grad_(requires_grad)
    torch.testing.assert_close(make_fx(calls, pre_dispatch=True)(x)(-x), calls(-x))


def test_arguments_are_checked_without_memory():
    with pytest.raises(IndexError, match="dim is 5"):
        sparsify(torch.empty(3, device="meta"), 1, 5)
    with pytest.raises(ValueError, match="k is 9"):
        sparsify(torch.empty(3, device="meta"), 9)


def test_a_kept_zero_gets_its_gradient_and_x_may_be_overwritten(kind):
    for call in (lambda y: sparsify(y, 2), lambda y: topk(y, 2).values):
        x = torch.tensor([0.0, -1.0, 0.0, 0.0], device=kind.device, requires_grad=True)
        result = call(y := x * 1)
        y.zero_()
        result.sum().backward()
        assert x.grad.tolist() == [1, 0, 1, 0]


def permuted_in_memory(x, *order):
    """A copy of `x` whose dimensions are stored in this order, from the outermost to the innermost."""
    return torch.empty_permuted(x.shape, order, dtype=x.dtype, device=x.device).copy_(x)


LAYOUTS = {
    "channels_last": lambda x: x.contiguous(memory_format=torch.channels_last),
    "channels_last_3d": lambda x: x.unflatten(3, (2, 3)).contiguous(memory_format=torch.channels_last_3d),
    "transposed": lambda x: permuted_in_memory(x.flatten(1), 1, 0),
    "swapped leading dimensions": lambda x: permuted_in_memory(x, 0, 2, 1, 3),
    "a slice of channels_last": lambda x: x.contiguous(memory_format=torch.channels_last)[:, 1:],
}


def tied_keys(kind, layout):
    """Many keys tie, so the result also shows whether ties are broken by index and not by address."""
    keys = torch.randint(1, 5, (3, 5, 4, 6), generator=torch.Generator().manual_seed(0))
    return LAYOUTS[layout](keys.float().to(kind.device))


def kept_by_stable_sort(x, ks, dim):
    if dim is None:
        return kept_by_stable_sort(x.flatten(), ks, 0).reshape(x.shape)
    return x.argsort(dim=dim, descending=True, stable=True).argsort(dim=dim) < ks


def assert_formatted_like(x, found, expected):
    assert found.equal(expected)
    assert found.stride() == x.relu().stride()


@pytest.mark.parametrize("dim", [0, 1, -1, None])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_sparsify_keeps_the_memory_format(kind, layout, dim):
    x = tied_keys(kind, layout)
    is_kept = kept_by_stable_sort(x, 2, dim)
    assert_formatted_like(x, sparsify(x, 2, dim), x * is_kept)
    assert_formatted_like(x, sparsify(x, 2, dim, flags=True), is_kept)
    mask = x != 4
    assert_formatted_like(x, sparsify(x, 2, dim, mask=mask), x * mask * kept_by_stable_sort(x * mask, 2, dim))
    if dim is not None:
        ks = x.sum(dim).long() % 3
        assert_formatted_like(x, sparsify(x, 2, dim, ks=ks), x * kept_by_stable_sort(x, ks.unsqueeze(dim), dim))


@pytest.mark.parametrize("compiles", [False, True])
@pytest.mark.parametrize("dim", [1, -1, None])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_gradient_of_sparsify_keeps_the_memory_format(kind, layout, dim, compiles):
    torch.compiler.reset()
    call = partial(sparsify, k=2, dim=dim)
    call = torch.compile(call, fullgraph=True, backend="aot_eager") if compiles else call
    x = tied_keys(kind, layout).requires_grad_()
    is_kept = kept_by_stable_sort(x, 2, dim)
    result = call(x)
    assert_formatted_like(x, result, x * is_kept)
    (gradient,) = torch.autograd.grad(result, x, torch.ones(x.shape, device=kind.device))
    assert_formatted_like(x, gradient, is_kept.float())


@pytest.mark.real_gpu("the compiler starts Triton")
@pytest.mark.parametrize("dynamic", [False, True])
def test_inductor_keeps_the_memory_format_of_sparsify(kind, dynamic):
    torch.compiler.reset()
    inputs = [tied_keys(kind, layout) for layout in LAYOUTS]
    compiled = torch.compile(lambda xs: [sparsify(x, 2, 1) for x in xs], fullgraph=True, dynamic=dynamic)
    for x, result in zip(inputs, compiled(inputs), strict=True):
        assert_formatted_like(x, result, x * kept_by_stable_sort(x, 2, 1))


@pytest.mark.parametrize(("layout", "dim"), [("channels_last", 1), ("swapped leading dimensions", -1)])
def test_sparsify_copies_no_rows_that_are_contiguous(kind, layout, dim):
    x = tied_keys(kind, layout)
    with torch.autograd.profiler.profile() as profile:
        sparsify(x, 2, dim)
    assert "aten::copy_" not in {event.name for event in profile.function_events}


@pytest.mark.only("torch")
def test_sparsify_on_the_cpu_copies_no_short_inner_dimension(kind):
    x = tied_keys(kind, "channels_last")
    contiguous = x.contiguous()
    with torch.autograd.profiler.profile() as profile:
        sparsify(contiguous, 2, 1)
        sparsify(x, 2, 2)
    assert "aten::copy_" not in {event.name for event in profile.function_events}


@pytest.mark.parametrize("requires_grad", [False, True])
def test_a_stored_call_of_the_operator_sparsify_has_a_contiguous_result(kind, requires_grad):
    """An exported program that does not pass `preserve_format` may go on with `view`."""
    x = tied_keys(kind, "channels_last").requires_grad_(requires_grad)
    options = {"dim": 1, "flags": False, "largest": True, "by_magnitude": False, "nans": "largest"}
    for each in (x, x.to("meta")):
        assert torch.ops.cluster_topk.sparsify(each, 2, None, **options, tie_break="unspecified").is_contiguous()


def test_packed_indices_with_a_gradient(kind):
    x, options = keys(kind).reshape(-1), {"offsets": [1, 1, 8, 8, 12], "ks": [1, 3, 2, 9]}
    for more in ({}, {"size": 9}, {"global_indices": True}):
        plain, with_gradient = (topk_packed(each, **options, **more) for each in (x, x.clone().requires_grad_()))
        assert kind.lists(plain) == kind.lists(with_gradient)


def test_operators(kind):
    x, order = keys(kind), {"largest": True, "by_magnitude": True, "nans": "last", "tie_break": "unspecified"}
    for flags in (False, True):
        torch.library.opcheck(torch.ops.cluster_topk.sparsify, (x, 2, None), {"dim": 0, "flags": flags, **order})
    operands = x.reshape(-1), 2, torch.tensor([0, 1, 12], device=kind.device), None
    for size in (None, 4):
        options = {"size": size, "max_length": None, "global_indices": False, "order": "sorted", **order}
        torch.library.opcheck(torch.ops.cluster_topk.topk_packed, operands, options)


def test_masks_are_the_same_when_compiled(kind):
    def masks(x):
        return pack_mask(x > 0), token_mask((x * 30).long(), 40, allowed=False)

    compiled = torch.compile(masks, fullgraph=True, backend="aot_eager")
    assert kind.lists(compiled(keys(kind))) == kind.lists(masks(keys(kind)))
