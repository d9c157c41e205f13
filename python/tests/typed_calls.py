"""Calls that mypy must accept, and calls that it must reject. This file is type-checked, but never run.

Each invalid call has a `type: ignore` comment, which mypy reports as unused if it accepts the call.
"""

from typing import Any

from typing_extensions import assert_type

from cluster_topk import (
    Accumulator,
    LogSoftmaxTopK,
    Merged,
    Scored,
    TopK,
    log_softmax_topk,
    merge,
    plan,
    route,
    sample,
    sparsify,
    topk,
    topk_packed,
)


def accepted(x: Any, ids: Any) -> None:
    assert_type(topk(x, 2), TopK)
    assert_type(topk(x=x, k=2, axis=0, nans="last"), TopK)
    assert_type(topk(input=x, k=2, dim=0, lengths=ids), TopK)
    assert_type(plan(x, 2, values=False), str)
    assert_type(plan(input=x, k=2), str)
    assert_type(merge(x, ids, 2, largest=True), Merged)
    assert_type(merge([topk(x, 2)], 2, nans="last", largest=True), Merged)
    assert_type(merge([topk(x, 2)], k=2, largest=True), Merged)
    assert_type(sample(x, seed=0, position=0, log_probabilities="vocabulary"), Scored)
    assert_type(log_softmax_topk(x, 2, temperature=0.5, mask=ids), LogSoftmaxTopK)


def without_a_required_argument(x: list[float], ids: list[int]) -> None:
    topk(x)  # type: ignore[call-overload]
    topk(k=2)  # type: ignore[call-overload]
    topk(input=x)  # type: ignore[call-overload]
    plan(x)  # type: ignore[call-overload]
    plan(k=2)  # type: ignore[call-overload]
    merge(x, ids, largest=True)  # type: ignore[call-overload]
    merge(x, ids, 2)  # type: ignore[call-overload]
    merge([topk(x, 2)], largest=True)  # type: ignore[call-overload]


def with_an_unknown_word(x: Any) -> None:
    topk(x, 2, order="ascending")  # type: ignore[call-overload]
    merge(x, x, 2, nans="first", largest=True)  # type: ignore[call-overload]
    sample(x, seed=0, position=0, log_probabilities="all")  # type: ignore[call-overload]
    Accumulator(2, nans="first")  # type: ignore[arg-type]
    route(x, 2, activation="relu")  # type: ignore[arg-type]
    route(x, 2, activation="sigmoid", group_score="sum")  # type: ignore[arg-type]
    sparsify(x, 2, tie_break="first")  # type: ignore[arg-type]
    topk_packed(x, 2, offsets=x, order="ascending")  # type: ignore[arg-type]
