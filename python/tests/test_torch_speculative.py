"""Tests the example of speculative decoding, with Markov chains in place of its models."""

import runpy
from pathlib import Path

import pytest
import torch

from cluster_topk import sample

pytestmark = pytest.mark.only("torch")
REQUESTS, VOCABULARY, COUNT = 12, 40, 30


@pytest.fixture(scope="module")
def generate():
    return runpy.run_path(Path(__file__).parents[1] / "examples/speculative.py")["generate"]


def logits(seed):
    """Row `i` has the logits of the token behind token `i`."""
    return 2 * torch.randn(VOCABULARY, VOCABULARY, generator=torch.Generator().manual_seed(seed))


def text_alone(target, prompt, rule):
    text = prompt.tolist()
    for _ in range(COUNT):
        text.append(int(sample(target[text[-1]], position=len(text), **rule).tokens))
    return text[-COUNT:]


RULES = {
    "no filter": {},
    "shared filters": {"k": 9, "top_p": 0.9, "temperature": 0.8},
    "own filters": {
        "ks": torch.arange(REQUESTS) - 1,
        "min_p": torch.linspace(0, 0.1, REQUESTS),
        "temperature": torch.arange(REQUESTS) % 4 / 2,
    },
}


@pytest.mark.parametrize("name", RULES)
def test_the_text_is_that_of_the_target_whatever_the_drafts_are(kind, generate, name):
    target, rule = logits(0), {"seed": torch.arange(REQUESTS), **RULES[name]}
    prompts = [torch.arange(request, 2 * request + 1) for request in range(REQUESTS)]
    expected = []
    for request, prompt in enumerate(prompts):
        own = {name: value[request] if isinstance(value, torch.Tensor) else value for name, value in rule.items()}
        expected.append(text_alone(target, prompt, own))
    passes = []
    for draft in (target, target + logits(1) / 5, logits(2)):
        tokens, count = generate(draft.__getitem__, target.__getitem__, prompts, COUNT, rule)
        assert tokens.tolist() == expected
        passes.append(count)
    # The target as its own draft is always accepted, and a similar one more often than an unrelated one.
    assert COUNT / 5 == passes[0] < passes[1] < passes[2] <= COUNT


@pytest.mark.parametrize("seed", [7, torch.tensor(7), 2**64 - 1])
def test_one_seed_is_that_of_each_request(kind, generate, seed):
    target, prompts = logits(0), [torch.tensor([request]) for request in range(REQUESTS)]
    tokens, passes = generate(target.__getitem__, target.__getitem__, prompts, COUNT, {"seed": seed})
    assert tokens.tolist() == [text_alone(target, prompt, {"seed": int(seed)}) for prompt in prompts]
    assert passes == COUNT / 5
