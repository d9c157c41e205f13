"""Checks the functions that `docs/recipes.md` defines against dense float64 formulas in plain PyTorch."""

import itertools
import math
from dataclasses import replace
from types import SimpleNamespace

import pytest
import torch
from test_manual import PROGRAMS

pytestmark = pytest.mark.only("torch")
every_dtype = pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16, torch.float16], ids=str)

VOCABULARY = 200
# These differ modulo 2**64.
SEEDS = (0, 1, -1, -(2**63), 2**63 + 1, 2**64 - 2, 2**64 + 5, -(2**70) - 3)
# `random_logits` makes the first ten tokens likely, so that these settings change the outcome.
HISTORY = {"prompt": [0, 1, 1, 150], "generated": [1, 2, 2, 2, 3, 160]}
PENALTIES = {"repetition_penalty": 1.3, "frequency_penalty": 0.4, "presence_penalty": 0.6}
SETTINGS = {
    "defaults": {},
    "greedy": {"temperature": 0, "top_logprobs": 1},
    "greedy with penalties": {"temperature": 0, "top_k": 5, **HISTORY, **PENALTIES, "banned": [4]},
    "top-k": {"top_k": 4, "temperature": 0.7, "top_logprobs": 5},
    "top-k beyond the vocabulary": {"top_k": 2**40},
    "top-p": {"top_k": -1, "top_p": 0.7, "top_logprobs": 20},
    "min-p": {"min_p": 0.3, "temperature": 1.5},
    "penalties without a history": PENALTIES,
    "history without penalties": HISTORY,
    "presence penalty": {**HISTORY, "presence_penalty": 1.5},
    "negative frequency penalty": {**HISTORY, "frequency_penalty": -0.5},
    "bias and bans": {"logit_bias": {0: 100, 199: 9.5, 5: -100}, "banned": [0, 6, 6], "top_k": 8},
    "everything": {
        **HISTORY,
        **PENALTIES,
        "logit_bias": {2: 3.0, 77: 6.0},
        "banned": [3, 9],
        "temperature": 0.8,
        "top_k": 12,
        "top_p": 0.9,
        "min_p": 0.02,
        "top_logprobs": 3,
    },
}


def run_recipe(function):
    """Runs the page's program that defines `function`, and returns its globals."""
    (program,) = (program for program in PROGRAMS["recipes.md"] if f"def {function}(" in program)
    names = {"__name__": __name__}
    exec(compile(program, "<recipes.md>", "exec"), names)
    return SimpleNamespace(**names)


@pytest.fixture(scope="module")
def endpoint():
    return run_recipe("step")


def make_request(endpoint, settings, seed=0):
    return endpoint.Request(**{"prompt": [], "seed": seed, **settings})


def mixed_batch(endpoint):
    return [make_request(endpoint, *each) for each in zip(SETTINGS.values(), itertools.cycle(SEEDS))]


def random_logits(rows, dtype):
    logits = torch.randn(rows, VOCABULARY, generator=torch.Generator().manual_seed(0))
    logits[:, :10] += 6
    logits[:, 150] = -2
    return logits.to(dtype)


def penalised(row, request):
    def counts(tokens):
        return torch.bincount(torch.tensor(tokens, dtype=torch.int64), minlength=len(row)).double()

    row, generated = row.double(), counts(request.generated)
    scaled = torch.where(row > 0, row / request.repetition_penalty, row * request.repetition_penalty)
    row = torch.where(counts(request.prompt) + generated > 0, scaled, row)
    row = row - request.frequency_penalty * generated - request.presence_penalty * generated.clamp(max=1)
    row = row + torch.tensor([request.logit_bias.get(token, 0) for token in range(len(row))], dtype=torch.float64)
    return row.masked_fill(counts(request.banned) > 0, -math.inf)


def distribution(row, request):
    """Returns the probability with which the request must sample each token."""
    values, order = penalised(row, request).sort(descending=True, stable=True)
    if request.temperature == 0:
        p = torch.ones(1, dtype=torch.float64)
    else:
        p = (values[: request.top_k if request.top_k > 0 else None] / request.temperature).softmax(0)
        p = p[p >= request.min_p * p[0]]
        p = p[p.cumsum(0) - p < request.top_p * p.sum()]
    return torch.zeros_like(values).index_put_((order[: len(p)],), p / p.sum())


def assert_output(output, row, request):
    assert output.token >= 0
    assert distribution(row, request)[output.token] > 0
    logprobs = row.double().log_softmax(0)
    assert output.logprob == pytest.approx(logprobs[output.token].item(), abs=1e-5)
    values, order = logprobs.sort(descending=True, stable=True)
    count = min(request.top_logprobs, int(values.isfinite().sum()))
    assert list(output.top_logprobs) == order[:count].tolist()
    assert list(output.top_logprobs.values()) == pytest.approx(values[:count].tolist(), abs=1e-5)


def assert_frequencies(outcomes, p):
    """Allows five standard deviations, plus a few occurrences of outcomes that are rare but possible."""
    counts, expected = torch.bincount(torch.as_tensor(outcomes), minlength=len(p)), len(outcomes) * p
    assert (counts[p == 0] == 0).all()
    assert ((counts - expected).abs() <= 5 * (expected * (1 - p)).sqrt() + 3).all()


@every_dtype
def test_penalties_match_the_dense_formula(endpoint, dtype):
    requests, logits = mixed_batch(endpoint), random_logits(len(SETTINGS), dtype)
    expected = torch.stack([penalised(*each) for each in zip(logits, requests, strict=True)])
    torch.testing.assert_close(endpoint.apply_penalties(logits, requests).double(), expected, atol=1e-5, rtol=0)


@every_dtype
def test_a_mixed_batch_matches_the_oracle_and_leaves_the_logits_unchanged(endpoint, dtype):
    requests, logits = mixed_batch(endpoint), random_logits(len(SETTINGS), dtype)
    outputs = endpoint.step(logits, requests)
    assert logits.equal(random_logits(len(SETTINGS), dtype))
    for each in zip(outputs, logits, requests, strict=True):
        assert_output(*each)


@every_dtype
def test_a_request_gets_the_same_output_alone_as_in_a_batch(endpoint, dtype):
    requests, logits = mixed_batch(endpoint), random_logits(len(SETTINGS), dtype)
    alone = [endpoint.step(row[None], [request])[0] for row, request in zip(logits, requests, strict=True)]
    assert alone == endpoint.step(logits, requests)

    # Pairs cover batches in which every row, one row or no row has a top-k, which decides `max_k`.
    for rows in map(list, itertools.combinations(range(len(requests)), 2)):
        assert [alone[row] for row in rows] == endpoint.step(logits[rows], [requests[row] for row in rows])


@every_dtype
@pytest.mark.parametrize("name", SETTINGS)
def test_n_answers_follow_the_distribution_and_match_ordinary_steps(endpoint, name, dtype):
    request, logits = make_request(endpoint, SETTINGS[name], seed=-7), random_logits(1, dtype)
    answers = endpoint.fork(request, 1000)
    outputs = endpoint.first_step(logits, answers)
    assert_frequencies([output.token for output in outputs], distribution(logits[0], request))
    assert_output(outputs[-1], logits[0], request)
    assert outputs[:50] == endpoint.step(logits.repeat(50, 1), answers[:50])
    assert outputs[:1] == endpoint.first_step(logits, endpoint.fork(request, 1))


def test_every_seed_answer_and_position_has_its_own_random_numbers(endpoint):
    requests = [make_request(endpoint, {}, seed) for seed in SEEDS]
    requests += [answer for request in requests for answer in endpoint.fork(request, 3)]
    for _ in range(4):
        outputs = endpoint.step(torch.zeros(len(requests), VOCABULARY), requests)
        for request, output in zip(requests, outputs, strict=True):
            request.generated.append(output.token)
    assert all(len(request.generated) == 4 and len(set(request.generated)) > 1 for request in requests)
    assert len({tuple(request.generated) for request in requests}) == len(requests)


@pytest.mark.parametrize("top_k", [0, 2])
def test_rows_with_few_possible_tokens(endpoint, top_k):
    logits = torch.tensor([[1.0, -math.inf, 2.0, -math.inf]])
    request = make_request(endpoint, {"top_k": top_k, "top_logprobs": 5, "banned": [2]})
    impossible = replace(request, banned=[0, 2])
    outputs = endpoint.step(logits.repeat(2, 1), [request, impossible])
    assert_output(outputs[0], logits[0], request)
    assert (outputs[1].token, outputs[1].logprob) == (-1, -math.inf)
    assert outputs == endpoint.first_step(logits, [request]) + endpoint.first_step(logits, [impossible])


def test_an_empty_batch_has_no_outputs(endpoint):
    assert endpoint.step(torch.empty(0, VOCABULARY), []) == []
    assert endpoint.first_step(random_logits(1, torch.float32), endpoint.fork(make_request(endpoint, {}), 0)) == []


@every_dtype
@pytest.mark.parametrize("top_logprobs", [0, 4])
@pytest.mark.parametrize(
    ("row", "banned", "logprob", "alternatives"),
    [
        ([1, math.inf, 2, 0], [], 0, {1: 0}),
        ([1, math.inf, 2, math.inf], [], -math.log(2), {1: -math.log(2), 3: -math.log(2)}),
        ([1, math.inf, 2, 0], [1], -math.inf, {1: 0}),
        # In float32, the log-sum-exp of this row is a multiple of 1/256.
        ([2**15, 2**15, -math.inf, -math.inf], [], -math.log(2), {0: -math.log(2), 1: -math.log(2)}),
        ([1, math.nan, math.inf, -math.inf], [], math.nan, {2: math.nan, 0: math.nan}),
    ],
)
def test_log_probabilities_of_extreme_logits(endpoint, row, banned, logprob, alternatives, top_logprobs, dtype):
    logits = torch.tensor([row], dtype=dtype)
    answers = endpoint.fork(make_request(endpoint, {"banned": banned, "top_logprobs": top_logprobs}), 2)
    for output in endpoint.step(logits.repeat(2, 1), answers) + endpoint.first_step(logits, answers):
        assert output.token >= 0
        assert output.logprob == pytest.approx(logprob, abs=1e-5, nan_ok=True)
        assert output.top_logprobs == pytest.approx(alternatives if top_logprobs else {}, abs=1e-5, nan_ok=True)


@every_dtype
def test_sampling_without_replacement_matches_repeated_sampling(dtype):
    sample_without_replacement = run_recipe("sample_without_replacement").sample_without_replacement
    logits = torch.tensor([61.0, 60.0, -math.inf, 60.5], dtype=dtype)
    tokens = sample_without_replacement(logits.expand(20_000, -1), 4, 0.7, torch.Generator().manual_seed(0))
    assert (tokens[:, :3].sort().values == torch.tensor([0, 1, 3])).all()
    assert (tokens[:, 3] == -1).all()

    p = (logits.double() / 0.7).softmax(0)
    pairs = (p[:, None] * p / (1 - p[:, None])).fill_diagonal_(0)
    assert_frequencies(4 * tokens[:, 0] + tokens[:, 1], pairs.flatten())
