"""Tests the gradients of compiled calls whose array arguments were made in inference mode."""

from functools import partial

import pytest
import torch
from test_torch import distinct
from torch.testing import assert_close

from cluster_topk import filter_logits, log_softmax_topk, pack_mask, route, sparsify, topk, topk_packed

pytestmark = pytest.mark.only("torch", "torch-cuda")
MASK, TEMPERATURES = [True, False, True, True] * 20, [0.5, 2.0]


def log_probabilities(x, mask, temperature):
    return log_softmax_topk(x, 2, mask=mask, temperature=temperature).log_probabilities


# A call that returns one differentiable tensor, and its arguments after `x`.
CALLS = {
    "log_softmax_topk": (log_probabilities, MASK, TEMPERATURES),
    "derived arguments": (lambda x, mask, t: log_probabilities(x, pack_mask(mask), 2 * t), MASK, 0.5),
    "starts": (lambda x, starts, lengths: topk(x, 2, starts=starts, lengths=lengths)[0], [1, 2], [5, 1]),
    # The compiler would rather save these indices and `starts` than their sum.
    "starts with int32": (
        lambda x, starts, ends: topk(x, 64, starts=starts, ends=ends, index_dtype=torch.int32)[0],
        [1, 2],
        [70, 80],
    ),
    "offsets": (lambda x, offsets: topk(x.flatten(), 2, offsets=offsets)[0], [0, 5, 160]),
    "mask and ks": (lambda x, mask, ks: topk(x, 2, mask=mask, ks=ks, fill_index=0)[0], MASK, [1, 2]),
    "topk_packed": (lambda x, offsets: topk_packed(x.flatten(), 2, offsets=offsets, size=4)[0], [0, 5, 160]),
    "sparsify": (lambda x, mask: sparsify(x, 2, mask=mask), MASK),
    "filter_logits": (lambda x, mask, t: filter_logits(x, 2, mask=mask, temperature=t), MASK, TEMPERATURES),
    "route": (lambda x, padding: route(x, 2, activation="sigmoid", padding=padding).weights, [False, True]),
}


def assert_gradient_as_in_eager_mode(kind, name, backend):
    call, *lists = CALLS[name]
    x, tensor = (distinct(kind, 2, 80) / 40).requires_grad_(), partial(torch.tensor, device=kind.device)
    with torch.inference_mode():
        arguments = [tensor(each) for each in lists]
    torch.compiler.reset()
    found = torch.compile(call, fullgraph=True, backend=backend)(x, *arguments)
    expected = call(x, *map(tensor, lists))
    assert_close(*[torch.autograd.grad(each.exp().sum(), x) for each in (found, expected)])


@pytest.mark.parametrize("name", CALLS)
def test_every_differentiable_call(kind, name):
    assert_gradient_as_in_eager_mode(kind, name, "aot_eager")


@pytest.mark.real_gpu("the compiler starts Triton")
def test_inductor_keeps_the_copies(kind):
    assert_gradient_as_in_eager_mode(kind, "log_softmax_topk", "inductor")
