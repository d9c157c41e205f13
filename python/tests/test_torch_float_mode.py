"""Tests that results do not depend on `torch.set_flush_denormal`, and that torch's code runs in the caller's mode."""

import numpy as np
import pytest
import torch
from process import run
from torch.overrides import TorchFunctionMode
from torch.testing import assert_close

from cluster_topk import _native, log_softmax_topk, route, sample, topk

pytestmark = pytest.mark.only("torch")
SUBNORMAL = 1e-40
SUBNORMALS = torch.tensor([[1, 3, 2]]) * SUBNORMAL
DRAW = {"seed": 0, "position": 0}


def is_flushing():
    return bool(np.float32(1e-30) * np.float32(1e-10) == 0)


def while_flushing(call):
    if not torch.set_flush_denormal(True):
        pytest.skip("torch cannot flush subnormal numbers on this processor")
    try:
        return call()
    finally:
        is_still_flushing = is_flushing()
        torch.set_flush_denormal(False)
        assert (is_still_flushing, is_flushing()) == (True, False)


def test_the_tokens_of_a_seed():
    def tokens():
        return [int(sample(torch.zeros(256), top_p=0.9, seed=seed, position=0).tokens) for seed in range(6)]

    assert while_flushing(tokens) == tokens() == [23, 13, 63, 138, 20, 23]
    assert not is_flushing()


def test_greedy_sampling_of_subnormal_logits():
    assert while_flushing(lambda: sample(SUBNORMALS, temperature=0, **DRAW).tokens).tolist() == [1]


@pytest.mark.parametrize("activation", ["softmax", "sigmoid"])
def test_the_routing_of_widely_spread_logits(activation):
    x = torch.tensor([[0, -95, -90, -100, -200.0]])
    experts, weights = while_flushing(lambda: route(x, 3, activation=activation))
    assert experts.tolist() == [[0, 2, 1]]
    assert_close(weights, route(x, 3, activation=activation).weights, rtol=0, atol=0)


@pytest.mark.parametrize(
    "temperature",
    [SUBNORMAL, np.float32(SUBNORMAL), torch.tensor([SUBNORMAL])],
    ids=["float", "NumPy scalar", "float32"],
)
def test_a_subnormal_temperature_does_not_become_0(temperature):
    best = while_flushing(lambda: log_softmax_topk(SUBNORMALS, 3, temperature=temperature).log_probabilities)
    assert_close(best, torch.tensor([[3, 2, 1.0]]).log_softmax(-1), rtol=1e-4, atol=0)


def test_a_subnormal_temperature_under_vmap_and_with_gradients():
    temperature, expected = np.float32(SUBNORMAL), torch.tensor([[3, 2, 1.0]]).log_softmax(-1)

    def best(logits):
        return log_softmax_topk(logits, 3, temperature=temperature).log_probabilities

    assert_close(while_flushing(lambda: torch.vmap(best)(SUBNORMALS)), expected, rtol=1e-4, atol=0)
    assert_close(while_flushing(lambda: best(SUBNORMALS.clone().requires_grad_())), expected, rtol=1e-4, atol=0)


def test_subnormal_weights():
    def weights(logits):
        return route(logits, 3, activation="identity").weights

    expected = SUBNORMALS.sort(descending=True).values
    assert_close(while_flushing(lambda: weights(SUBNORMALS)), expected, rtol=0, atol=0)
    # With a gradient, the weights pass through torch's arithmetic, which follows the thread's mode.
    assert_close(weights(SUBNORMALS.clone().requires_grad_()), expected, rtol=0, atol=0)
    assert_close(torch.func.vjp(weights, SUBNORMALS)[0], expected, rtol=0, atol=0)


def test_a_subnormal_fill_value():
    fill = np.float32(SUBNORMAL)
    values = while_flushing(lambda: topk(torch.ones(1, 2), 2, lengths=[1], fill_value=fill).values)
    assert values.tolist() == [[1, float(fill)]]


def test_a_negative_subnormal_is_refused():
    """The second call is the check of a list that is copied to a GPU."""
    temperature = torch.tensor([-SUBNORMAL])
    for call in (
        lambda: sample(SUBNORMALS, temperature=temperature, **DRAW),
        lambda: _native.check_numbers([1, 3], "", {"temperature": ([1], [-SUBNORMAL])}),
    ):
        with pytest.raises(ValueError, match=r"temperature\[0\] is -"):
            while_flushing(call)


class ModeRecorder(TorchFunctionMode):
    """Records for each function of torch whether it runs while subnormal numbers are flushed."""

    def __init__(self):
        super().__init__()
        self.modes = set()

    def __torch_function__(self, function, types, args=(), kwargs=None):
        self.modes.add(is_flushing())
        return function(*args, **(kwargs or {}))


class NumberFromTorch:
    def __float__(self):
        return torch.ones(2).mean().item()


ONES = torch.ones(1, 3)
CALLS_INTO_TORCH = {
    "a float64 tensor": lambda: sample(ONES, temperature=torch.ones(1, dtype=torch.float64), **DRAW),
    "a list": lambda: sample(ONES, temperature=[1.0], **DRAW),
    "a tensor as a scalar": lambda: topk(ONES, 2, lengths=[1], fill_value=torch.tensor(1.0)),
    "an object as a scalar": lambda: sample(ONES, temperature=NumberFromTorch(), **DRAW),
    "an object in a checked list": lambda: _native.check_numbers([1, 3], "", {"top_p": ([1], [NumberFromTorch()])}),
    "weights with a gradient": lambda: route(ONES.clone().requires_grad_(), 2, activation="identity"),
}


@pytest.mark.parametrize("name", CALLS_INTO_TORCH)
def test_torch_runs_in_the_mode_of_the_caller(name):
    with ModeRecorder() as recorder:
        while_flushing(CALLS_INTO_TORCH[name])
    assert recorder.modes == {True}


FIRST_PARALLEL_WORK = """
import numpy as np, torch, cluster_topk

# NumPy makes the inputs, so that torch starts its threads only within `sample`.
logits, temperature = (torch.from_numpy(each) for each in (np.zeros((2**17, 2), "float32"), np.ones(2**17)))
tiny = torch.from_numpy(np.full(2**17, 1e-30, "float32"))
torch.set_num_threads(2)
torch.set_flush_denormal(True)
cluster_topk.sample(logits, temperature=temperature, seed=0, position=0)
print(np.count_nonzero((tiny * 1e-10).numpy().view("int32")))
"""


def test_the_worker_threads_of_torch_inherit_the_mode_of_the_caller():
    while_flushing(lambda: None)
    assert run(FIRST_PARALLEL_WORK) == "0\n"
