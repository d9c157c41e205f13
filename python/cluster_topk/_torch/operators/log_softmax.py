"""The operator `log_softmax_topk`, and the function that calls it."""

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
from .sampling import resolve_arrays, split_row_parameters, vmap_over_rows


def _log_softmax_topk(
    logits: Tensor,
    k: int,
    temperature_array: Tensor | None = None,
    mask: Tensor | None = None,
    *,
    temperature: float = 1.0,
) -> tuple[Tensor, Tensor, Tensor]:
    values, indices, log_sum_exps = _native.log_softmax_topk(
        TORCH, logits, resolve_arrays({**locals()}, ["temperature"])
    )
    return values, indices, log_sum_exps


def _fake(logits: Tensor, k: int, *arrays: Any, **options: Any) -> Results:
    expect_rows(logits)
    expect_k(k, MAX_K)
    row_shape = logits.shape[:-1]
    values, indices = (logits.new_empty((*row_shape, k), dtype=dtype) for dtype in (torch.float32, torch.int64))
    return values, indices, logits.new_empty(row_shape, dtype=torch.float32)


def _with_gradient(
    no_grad_op: Any,
    logits: Tensor,
    k: int,
    temperature_array: Any = None,
    mask: Any = None,
    *,
    temperature: float = 1.0,
) -> Any:
    temperatures = temperature if temperature_array is None else temperature_array
    if are_transforms_active() or has_tangent(logits):
        results = no_grad_op(logits, k, temperature_array, mask, temperature=temperature)
        return by_formula(logits, results, temperatures, mask)

    # `no_grad_op` would detach the logits, and a program traced from this call would lose its derivatives.
    def run(logits: Tensor) -> Any:
        return _OPERATOR(logits, k, temperature_array, mask, temperature=temperature)

    return log_probabilities_with_gradient(logits, (run, temperatures, mask))


def _check_derivative(logits: Tensor, k: int, temperature_array: Any = None, *rest: Any, **options: Any) -> None:
    """Rejects a temperature that needs a derivative. Traced programs bypass the public function's check."""
    if temperature_array is not None:
        expect_no_derivative("temperature", temperature_array, "the log-probabilities")


define(
    "log_softmax_topk", _log_softmax_topk, _fake, vmap_over_rows, _with_gradient, check_derivatives=_check_derivative
)
register_lean("log_softmax_topk", _log_softmax_topk)
_OPERATOR = torch.ops.cluster_topk.log_softmax_topk.default


def log_softmax_topk(logits: Tensor, k: int, temperature: Any, mask: Any) -> Any:
    arrays, scalars = split_row_parameters(logits, {"temperature": temperature})
    return _OPERATOR(logits, k, *arrays, to_operand("mask", mask, logits), **scalars)
