"""Benchmark cases for `sample`, `filter_logits` and `log_softmax_topk`."""

import math
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any

import torch
from torch import Tensor

from cluster_topk import filter_logits, log_softmax_topk, pack_mask, sample, topk

from .case import DTYPES, Call, Case, between

K, TOP_P, MIN_P = 50, 0.9, 0.05
# The most log-probabilities that a request may ask the usual servers for.
BEST = 20


def logits_of(rows: int, length: int, is_peaked: bool) -> Tensor:
    """Flat ones are normal. Peaked ones follow Zipf's law, as a language model's do: a few dozen tokens hold 90 %."""
    if not is_peaked:
        return torch.randn(rows, length)
    return -1.5 * (torch.rand(rows, length).argsort() + 1).log() + torch.randn(rows, length) / 2


def drawn(weights: Tensor) -> Tensor:
    """The place of a draw in each row. `multinomial` takes several times as long."""
    sums = weights.cumsum(-1)
    places = torch.searchsorted(sums, torch.rand(len(sums), 1, device=sums.device) * sums[:, -1:])
    return places.clamp_(max=sums.shape[-1] - 1)


def softmax(x: Tensor) -> Tensor:
    return x.softmax(-1, dtype=torch.float32)


def nucleus(probabilities: Tensor) -> Tensor:
    """Sorted ones, with 0 for those that top-p removes."""
    return probabilities.masked_fill_(probabilities.cumsum(-1) - probabilities > TOP_P, 0)


def top_k(x: Tensor, k: int = K, has_top_p: bool = False) -> Tensor:
    values, tokens = topk(x, k)
    return tokens.gather(-1, drawn(nucleus(softmax(values)) if has_top_p else softmax(values)))


def each_k(x: Tensor, ks: Tensor) -> Tensor:
    values, tokens = topk(x, int(ks.max()))
    values.masked_fill_(torch.arange(values.shape[-1], device=x.device) >= ks[:, None], -torch.inf)
    return tokens.gather(-1, drawn(softmax(values)))


def with_log_softmax(x: Tensor) -> tuple[Tensor, Tensor]:
    tokens = top_k(x)
    return tokens, x.log_softmax(-1, dtype=torch.float32).gather(-1, tokens)


def best_log_probabilities(x: Tensor) -> Any:
    return topk(x.log_softmax(-1, dtype=torch.float32), BEST)


def with_gradient(best_of: Callable[[Tensor], Any], x: Tensor) -> Tensor:
    """A forward and a backward pass."""
    x = x.detach().requires_grad_()
    return torch.autograd.grad(best_of(x)[0].sum(), x)[0]


def drawn_then_scored(x: Tensor) -> tuple[Tensor, Tensor]:
    log_probabilities = x.log_softmax(-1, dtype=torch.float32)
    tokens = sample(x, seed=1, position=0).tokens
    return tokens, log_probabilities.gather(-1, tokens.long()[:, None])


def top_p_of_vocabulary(x: Tensor) -> Tensor:
    probabilities, tokens = topk(softmax(x), K)
    return tokens.gather(-1, drawn(nucleus(probabilities)))


def min_p(x: Tensor) -> Tensor:
    probabilities = softmax(x)
    return drawn(probabilities.masked_fill_(probabilities < MIN_P * probabilities.amax(-1, keepdim=True), 0))


def kept(x: Tensor, k: int, has_top_p: bool) -> Tensor:
    values, tokens = topk(x, k)
    if has_top_p:
        values.masked_fill_(nucleus(softmax(values)) == 0, -torch.inf)
    return torch.full_like(x, -torch.inf).scatter_(-1, tokens, values)


def kept_by_min_p(x: Tensor) -> Tensor:
    return x.masked_fill(x < x.amax(-1, keepdim=True) + math.log(MIN_P), -torch.inf)


def have_as_many(ours: Tensor, theirs: Tensor) -> bool:
    """Draws have other random numbers, and a formula's rounding moves the end of its survivors a little."""
    ours, theirs = (each[0] if isinstance(each, tuple) else each for each in (ours, theirs))
    if not ours.is_floating_point():
        return bool(ours.numel() == theirs.numel())
    return bool(torch.isclose(ours.isfinite().sum(), theirs.isfinite().sum(), rtol=0.1, atol=len(ours)))


def calls(x: Tensor) -> dict[str, tuple[Call, Call]]:
    rows, length = x.shape
    draw = partial(sample, x, seed=1, position=0)
    ks, half = torch.randint(20, K + 1, (rows,)), rows // 2
    one_off = torch.cat([torch.tensor([-1]), ks[1:]])
    ids = torch.randperm(2 * length)[:length]
    half_greedy = (torch.arange(rows) >= half).float()
    allowed = torch.rand(length) < 0.5
    words, added = pack_mask(allowed), torch.zeros(length, dtype=x.dtype).masked_fill(~allowed, -torch.inf)

    def apart(first: Call, others: Call) -> Any:
        return torch.cat([first(), others()])

    return {
        "`k` = 50": (lambda: draw(K), lambda: top_k(x)),
        "`k` = 50 and top-p": (lambda: draw(K, top_p=TOP_P), lambda: top_k(x, has_top_p=True)),
        "`k` = 50 and a mask": (lambda: draw(K, mask=words), lambda: top_k(x + added)),
        "`ks` without `max_k`": (lambda: draw(ks=ks), lambda: each_k(x, ks)),
        "`ks`, with top-k off in one row": (
            lambda: draw(ks=one_off),
            lambda: (
                apart(lambda: drawn(softmax(x[:1])), lambda: each_k(x[1:], ks[1:])) if rows > 1 else drawn(softmax(x))
            ),
        ),
        "`k` = 50 and log-probabilities of the vocabulary": (
            lambda: draw(K, log_probabilities="vocabulary"),
            lambda: with_log_softmax(x),
        ),
        "`k` = 50 and top-p among the vocabulary": (
            lambda: draw(K, top_p=TOP_P, top_p_among="vocabulary"),
            lambda: top_p_of_vocabulary(x),
        ),
        "no filter": (draw, lambda: drawn(softmax(x))),
        "no filter, and log-probabilities of the vocabulary": (
            lambda: draw(log_probabilities="vocabulary"),
            lambda: drawn_then_scored(x),
        ),
        "no filter, and `ids`": (lambda: draw(ids=ids), lambda: ids[drawn(softmax(x))]),
        "top-p": (lambda: draw(top_p=TOP_P), lambda: top_k(x, length, has_top_p=True)),
        "min-p": (lambda: draw(min_p=MIN_P), lambda: min_p(x)),
        "a temperature of 0": (lambda: draw(temperature=0), lambda: topk(x, 1).indices),
        "a temperature of 0 in half of the rows": (
            lambda: draw(temperature=half_greedy),
            lambda: apart(lambda: topk(x[:half], 1).indices, lambda: drawn(softmax(x[half:]))),
        ),
        "`filter_logits`, `k` = 50": (lambda: filter_logits(x, K), lambda: kept(x, K, False)),
        "`filter_logits`, `k` = 50 and top-p": (lambda: filter_logits(x, K, top_p=TOP_P), lambda: kept(x, K, True)),
        "`filter_logits`, top-p": (lambda: filter_logits(x, top_p=TOP_P), lambda: kept(x, length, True)),
        "`filter_logits`, min-p": (lambda: filter_logits(x, min_p=MIN_P), lambda: kept_by_min_p(x)),
        "`log_softmax_topk`, `k` = 20": (lambda: log_softmax_topk(x, BEST), lambda: best_log_probabilities(x)),
        "`log_softmax_topk`, `k` = 20: a step": (
            lambda: with_gradient(partial(log_softmax_topk, k=BEST), x),
            lambda: with_gradient(best_log_probabilities, x),
        ),
    }


def cases(random: Random, shapes: int) -> Iterator[Case]:
    for nth in range(shapes):
        is_peaked = nth // 2 % 2 == 1
        x = logits_of(between(random, 1, 64), between(random, 32_000, 151_936), is_peaked).to(DTYPES[nth % 2])
        for kind, (ours, formula) in calls(x).items():
            yield Case(kind, x, None, ours, [formula], have_as_many, "peaked" if is_peaked else "flat")
