"""The gradients and operators of magnitudes, sparse arrays and packed rows."""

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
