"""The operator `log_softmax_topk`, and the calls that go through it."""

from typing import Any

import torch
from torch import Tensor

from ... import _native
from ..._arguments.scalars import MAX_K
from ..calls.derivative_errors import expect_no_derivative, has_tangent
from ..calls.operands import expect_k, expect_rows, to_operand
from ..derivatives.log_probabilities import Results, by_formula, log_probabilities_with_gradient
from ..dispatch_paths import are_transforms_active
from ..framework import TORCH
from .definition import define
from .lean import register_lean
from .sampling import arrays_and_numbers, batched_rows, with_arrays


def _log_softmax_topk(
    logits: Tensor,
    k: int,
    temperature_array: Tensor | None = None,
    mask: Tensor | None = None,
    *,
    temperature: float = 1.0,
) -> tuple[Tensor, Tensor, Tensor]:
    best, indices, log_sum_exps = _native.log_softmax_topk(TORCH, logits, with_arrays({**locals()}, ["temperature"]))
    return best, indices, log_sum_exps


def _fake(logits: Tensor, k: int, *arrays: Any, **options: Any) -> Results:
    expect_rows(logits)
    expect_k(k, MAX_K)
    rows = logits.shape[:-1]
    best, indices = (logits.new_empty((*rows, k), dtype=dtype) for dtype in (torch.float32, torch.int64))
    return best, indices, logits.new_empty(rows, dtype=torch.float32)


def _with_gradient(
    plain: Any, logits: Tensor, k: int, temperature_array: Any = None, mask: Any = None, *, temperature: float = 1.0
) -> Any:
    temperatures = temperature if temperature_array is None else temperature_array
    if are_transforms_active() or has_tangent(logits):
        results = plain(logits, k, temperature_array, mask, temperature=temperature)
        return by_formula(logits, results, temperatures, mask)

    # Not by `plain`, which detaches the logits: a program that is traced from this call keeps its derivatives.
    def run(logits: Tensor) -> Any:
        return _OPERATOR(logits, k, temperature_array, mask, temperature=temperature)

    return log_probabilities_with_gradient(logits, (run, temperatures, mask))


def _check_derivative(logits: Tensor, k: int, temperature_array: Any = None, *mask: Any, **options: Any) -> None:
    """A traced program calls the operator without the check of `log_softmax_topk`."""
    if temperature_array is not None:
        expect_no_derivative("temperature", temperature_array, "the log-probabilities")


define("log_softmax_topk", _log_softmax_topk, _fake, batched_rows, _with_gradient, check_others=_check_derivative)
register_lean("log_softmax_topk", _log_softmax_topk)
_OPERATOR = torch.ops.cluster_topk.log_softmax_topk.default


def log_softmax_topk(logits: Tensor, k: int, temperature: Any, mask: Any) -> Any:
    arrays, numbers = arrays_and_numbers(logits, {"temperature": temperature})
    return _OPERATOR(logits, k, *arrays, to_operand("mask", mask, logits), **numbers)
