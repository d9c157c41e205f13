"""Chooses the order in which the indexer (the top-k of sparse attention) writes its indices, and logs the choice.

Attention sums over the selected tokens in the order of their indices. Floating-point addition is not associative, so
a nondeterministic order makes the model's output nondeterministic.
"""

from collections.abc import Callable

import torch

from .._tuning.indexer_orders import DEFAULT_ORDER, ORDERS, order_from_environment
from . import _log
from ._replacement import NONDETERMINISM_WARNING, is_checking

_GUARANTEES = {
    "any": "the indexer writes indices in any order. A row always gets the same items, but their order may change, and "
    "with it the model's answers. CLUSTER_TOPK_ORDER=ascending makes it repeat",
    "ascending": "the indexer writes ascending indices. A row gets the same items in the same order in any batch, with "
    "any pages and on any GPU",
}
# The name of the server's setting for deterministic results, and a function that returns whether it is on.
_deterministic_setting: tuple[str, Callable[[], bool]] | None = None
_chosen_order: str | None = None


def register_deterministic_setting(name: str, is_on: Callable[[], bool]) -> None:
    """Registers a server setting that forces the ascending order if it is on.

    `is_on` is called only at the first selection, because plugins load before the server has applied its settings.
    """
    global _deterministic_setting
    _deterministic_setting = name, is_on


def _index_order() -> str:
    """Returns a key of `ORDERS`. The first call fixes the order, because captured CUDA graphs cannot change it."""
    global _chosen_order
    if _chosen_order is None:
        _chosen_order, reason = _choose_order()
        _log.info(f"{reason}, {_GUARANTEES[_chosen_order]}")
        if _chosen_order == "ascending" and is_checking():
            _log.warn(f"with CLUSTER_TOPK_CHECK the server gets the original's result. {NONDETERMINISM_WARNING}")
    return _chosen_order


# `torch.compile` calls this function while it traces, and treats the result as a constant.
index_order: Callable[[], str] = torch.compiler.assume_constant_result(_index_order)


def _choose_order() -> tuple[str, str]:
    """Returns the order, and the reason for it as a phrase for the log."""
    requested = order_from_environment()
    if requested is not None and requested not in ORDERS:
        _log.warn(f"CLUSTER_TOPK_ORDER is '{requested}', and is ignored: it must be {' or '.join(ORDERS)}")
    if _deterministic_setting is not None:
        name, is_on = _deterministic_setting
        if is_on():
            return "ascending", f"because of {name}"
    if requested in ORDERS:
        return requested, "because of CLUSTER_TOPK_ORDER"
    return DEFAULT_ORDER, "by default"
