"""The contract of a call that records a derivative.

`torch.utils.checkpoint` runs such a call twice, and applies the gradient of the first results to the places of the
second. So both must have the same items in the same order. The CPU engine gives that under any contract.

The native module applies the same rule, in `Framework::repeating`: to the calls for which `must_repeat` of
`framework.py` holds.
"""

from collections.abc import Mapping
from typing import Any

from torch import Tensor

from ..probes import guard_or_false

# Up to this `k` the kernel that selects also makes the indices ascend.
_MAX_ASCENDING_K = 4096


def deterministic_order(x: Tensor, order: str) -> str:
    """An order that keeps the promises of the one asked for, and that a second call repeats."""
    return "stable_sorted" if x.is_cuda and order in ("unsorted", "sorted") else order


def _ascends_cheaply(x: Tensor, k: Any, options: Mapping[str, Any]) -> bool:
    """Whether the kernels for rows with lengths serve the call. These take longer to sort by value."""
    has_lengths = any(options.get(name) is not None for name in ("lengths", "ends", "offsets"))
    return has_lengths and x.element_size() in (2, 4) and guard_or_false(k <= _MAX_ASCENDING_K)


def deterministic_options(x: Tensor, k: Any, sorted: bool, options: Mapping[str, Any]) -> tuple[bool, dict[str, Any]]:
    """`sorted` and the options of a selection that repeats. Wrong ones stay, for the native module to refuse."""
    options = dict(options)
    if not x.is_cuda:
        return sorted, options
    if options.get("determinism") == "not_guaranteed" and options.get("tie_break") in (None, "unspecified"):
        options["determinism"] = "run_to_run"
    order = options.get("order")
    is_unsorted = not sorted if order is None else order == "unsorted"
    if is_unsorted and _ascends_cheaply(x, k, options):
        return True, {**options, "order": "sorted_by_index"}
    if order is None:
        return True, options
    if sorted or order == "unsorted":
        return True, {**options, "order": deterministic_order(x, order)}
    return sorted, options
