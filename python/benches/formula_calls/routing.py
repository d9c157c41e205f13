"""Benchmark cases for `route`: its forward pass, and a training step."""

import itertools
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any, Literal, NamedTuple

import torch
from torch import Tensor

from cluster_topk import route, topk

from .case import Case, between

EXPERTS = [8, 16, 24, 32, 60, 64, 96, 128, 160, 256, 384, 512]
ACTIVATIONS: tuple[Literal["softmax", "sigmoid"], ...] = ("softmax", "sigmoid")
BOTH = (False, True)


class Rule(NamedTuple):
    activation: Literal["softmax", "sigmoid"]
    has_sum: bool
    bias: Tensor | None
    groups: int
    k: int

    @property
    def best_groups(self) -> int:
        return max(self.groups // 2, 1)


def by_route(rule: Rule, x: Tensor) -> Any:
    groups = {"groups": rule.groups, "best_groups": rule.best_groups}
    weight_sum = 1.0 if rule.has_sum else None
    return route(x, rule.k, activation=rule.activation, bias=rule.bias, weight_sum=weight_sum, **groups).weights  # type: ignore[arg-type]


def by_formula(rule: Rule, x: Tensor) -> Any:
    """As models write it, but without a step that the rule does not need."""
    scores = x.softmax(-1) if rule.activation == "softmax" else x.sigmoid()
    if rule.bias is None and rule.groups == 1:
        weights = topk(scores, rule.k).values
    else:
        keys = scores.detach() if rule.bias is None else scores.detach() + rule.bias
        if rule.groups > 1:
            keys = keys.view(len(x), rule.groups, -1)
            best = topk(topk(keys, 2).values.sum(-1), rule.best_groups).indices
            is_left_out = keys.new_ones(keys.shape[:2], dtype=torch.bool).scatter_(-1, best, False)
            keys = keys.masked_fill(is_left_out[..., None], -torch.inf).flatten(1)
        weights = scores.gather(-1, topk(keys, rule.k).indices)
    return weights / weights.sum(-1, keepdim=True) if rule.has_sum else weights


def step(weights_of: Callable[[Tensor], Tensor], x: Tensor, of_weights: Tensor) -> Any:
    return torch.autograd.grad(weights_of(x), x, of_weights)[0]


def are_close(ours: Tensor, theirs: Tensor) -> bool:
    """Rounding may change the experts of a rare token."""
    return bool(torch.isclose(ours, theirs, atol=1e-5).all(-1).float().mean() >= 0.99)


def cases(random: Random, shapes: int) -> Iterator[Case]:
    for activation, has_sum, has_bias, has_groups in itertools.product(ACTIVATIONS, BOTH, BOTH, BOTH):
        for experts in random.sample(EXPERTS, min(shapes // 2 or 1, len(EXPERTS))):
            groups = random.choice([n for n in (2, 4, 8) if experts % n == 0 and experts >= 2 * n]) if has_groups else 1
            k = random.choice([k for k in (1, 2, 4, 6, 8, 10) if k <= experts // 4])
            # A bias balances the load, and is small beside the scores.
            bias = torch.randn(experts) / (10 * experts if activation == "softmax" else 50) if has_bias else None
            rule, x = Rule(activation, has_sum, bias, groups, k), torch.randn(between(random, 1000, 8000), experts)
            ours, formula = partial(by_route, rule), partial(by_formula, rule)
            name = f"`route`, {activation}{' and `weight_sum`' if has_sum else ''}"
            note = f"{groups} groups{' and a bias' if has_bias else ''}"
            yield Case(name, x, k, partial(ours, x), [partial(formula, x)], are_close, note)
            trained = x.clone().requires_grad_(), torch.randn(len(x), k)
            yield Case(
                f"{name}: a step",
                x,
                k,
                partial(step, ours, *trained),
                [partial(step, formula, *trained)],
                are_close,
                note,
            )
