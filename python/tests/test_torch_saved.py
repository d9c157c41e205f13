"""Tests that the package modifies no torch function's result in place, since a selective checkpoint may save it."""

from functools import partial

import pytest
import torch
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils.checkpoint import CheckpointPolicy, checkpoint, create_selective_checkpoint_contexts

from cluster_topk import merge, pack_mask, route, sample, sparsify, token_mask, topk

pytestmark = pytest.mark.only("torch")


def merged(x, lengths):
    parts = [topk(x.detach(), length) for length in lengths]
    return x.gather(1, merge(parts, 3, largest=True, id_offsets=torch.zeros(len(lengths), dtype=torch.int64)).indices)


CALLS = {
    "softmax": lambda x: route(x, 2, activation="softmax").weights,
    "padded softmax": lambda x: route(x, 2, activation="softmax", padding=torch.arange(3) == 1).weights,
    "sigmoid": lambda x: route(x, 2, activation="sigmoid", weight_sum=1.0).weights,
    "pack_mask": lambda x: topk(x, 2, mask=pack_mask(x > -1)).values,
    "token_mask": lambda x: topk(x, 2, mask=token_mask(torch.arange(3)[:, None], 20, allowed=False)).values,
    "starts": lambda x: topk(x, 2, starts=[0, 1, 2], lengths=[9, 9, 9], mask=x > -1).values,
    "sparsify": lambda x: sparsify(x, 2),
    "sample": lambda x: x.gather(1, sample(x.detach(), 30, seed=0, position=0).tokens[:, None].long()),
    "merge of unequal parts": partial(merged, lengths=[2, 3]),
    "merge in pieces": partial(merged, lengths=[1, 1, 1, 20]),
}
POLICIES = {
    "all": lambda operator: True,
    "softmax": lambda operator: "softmax" in str(operator),
    "none": lambda operator: False,
}


def logits():
    return torch.randn(3, 20, generator=torch.Generator().manual_seed(0), requires_grad=True)


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize("name", CALLS)
def test_the_gradient_under_every_policy(name, policy):
    def decide(context, operator, *arguments, **options):
        return CheckpointPolicy.MUST_SAVE if POLICIES[policy](operator) else CheckpointPolicy.PREFER_RECOMPUTE

    def loss(x):
        return CALLS[name](x).square().sum()

    x, contexts = logits(), partial(create_selective_checkpoint_contexts, decide)
    found = torch.autograd.grad(checkpoint(loss, x, use_reentrant=False, context_fn=contexts), x)
    torch.testing.assert_close(found, torch.autograd.grad(loss(x), x))


@pytest.mark.parametrize("name", CALLS)
def test_a_mode_sees_no_write_in_either_pass(name):
    class Writes(TorchDispatchMode):
        def __torch_dispatch__(self, operator, types, arguments=(), options=None):
            assert not operator._schema.is_mutable or operator is torch.ops.aten.detach_.default, operator
            return operator(*arguments, **(options or {}))

    x = logits()
    with Writes():
        (gradient,) = torch.autograd.grad(CALLS[name](x).square().sum(), x)
    assert gradient.any()


def test_a_softmax_without_experts_has_the_gradient_0():
    for _ in range(20):
        x = logits()
        # The next array of this size gets its memory.
        torch.full_like(x, torch.nan)
        (gradient,) = torch.autograd.grad(route(x, 0, activation="softmax").weights.sum(), x)
        assert gradient.equal(torch.zeros_like(x))
