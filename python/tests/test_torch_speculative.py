"""The example of speculative decoding, with Markov chains of three tokens in place of its models."""

import runpy
from pathlib import Path

import pytest
import torch

pytestmark = pytest.mark.only("torch")
# Row `i` has the probabilities of the token behind token `i`.
DRAFT = torch.tensor([[0.6, 0.3, 0.1], [0.2, 0.2, 0.6], [0.0, 0.5, 0.5]])
TARGET = torch.tensor([[0.1, 0.5, 0.4], [0.7, 0.0, 0.3], [0.3, 0.4, 0.3]])
MODELS = (lambda tokens: DRAFT[tokens]), (lambda tokens: TARGET[tokens])
REQUESTS = 50_000


@pytest.fixture(scope="module")
def example():
    return runpy.run_path(Path(__file__).parents[1] / "examples/speculative.py")


def test_the_first_five_tokens_have_the_distribution_of_the_target(kind, example):
    # The last of them may be the token that follows a draft which was accepted whole.
    assert example["DRAFTED"] + 1 == 5
    texts, lengths = torch.zeros(REQUESTS, 10, dtype=torch.int64), torch.ones(REQUESTS, dtype=torch.int64)
    for length in range(1, 6):
        seeds = (lengths == length).nonzero()[:, 0]
        tokens, lengths[seeds] = example["step"](*MODELS, texts[seeds, :length], seeds)
        texts[seeds, : tokens.shape[1]] = tokens
    found = torch.bincount((texts[:, 1:6] * torch.tensor([81, 27, 9, 3, 1])).sum(1), minlength=243) / REQUESTS
    expected = TARGET[0]
    for _ in range(4):
        expected = expected[..., None] * TARGET
    expected = expected.flatten()
    # Four standard deviations.
    assert ((found - expected).abs() <= 4 * (expected / REQUESTS).sqrt()).all(), (found, expected)


def test_a_request_repeats_from_its_seed_at_any_place_of_a_batch(kind, example):
    seeds, prompts = torch.arange(100), torch.zeros(100, 1, dtype=torch.int64)
    tokens, lengths = example["step"](*MODELS, prompts, seeds)
    assert len(set(lengths.tolist())) == example["DRAFTED"] + 1
    for seed in seeds.tolist():
        alone = example["generate"](*MODELS, prompts[0], seed, 20)
        assert alone[: lengths[seed]].equal(tokens[seed, : lengths[seed]])
