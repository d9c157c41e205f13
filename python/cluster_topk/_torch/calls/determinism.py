"""Makes a selection deterministic, for calls that autograd records or that several ranks run on the same rows.

`torch.utils.checkpoint` runs a recorded call twice, and scatters the gradient of the first run's results to the indices
of the second run. Both runs must therefore return the same items in the same order. The CPU engine always does.

The native module applies the same rule in `Framework::reproducible_contract`, to the calls for which `must_repeat` in
`framework.py` returns True.
"""

from collections.abc import Mapping
from typing import Any

from torch import Tensor

from ..probes import guard_or_false

# Up to this `k`, the selection kernel can itself return the indices in ascending order.
_MAX_K_FOR_INDEX_ORDER = 4096


def deterministic_order(x: Tensor, order: str) -> str:
    """Returns an output order that is reproducible, and that also satisfies the requested `order`."""
    return "stable_sorted" if x.is_cuda and order in ("unsorted", "sorted") else order


def _is_index_order_cheaper(x: Tensor, k: Any, options: Mapping[str, Any]) -> bool:
    """Returns whether the call uses the kernels for variable-length rows, which sort faster by index than by value."""
    has_lengths = any(options.get(name) is not None for name in ("lengths", "ends", "offsets"))
    return has_lengths and x.element_size() in (2, 4) and guard_or_false(k <= _MAX_K_FOR_INDEX_ORDER)


def deterministic_options(x: Tensor, k: Any, sorted: bool, options: Mapping[str, Any]) -> tuple[bool, dict[str, Any]]:
    """Returns `sorted` and `options`, adjusted so that the selection is reproducible.

    Invalid combinations are left as they are, so that the native module still rejects them.
    """
    options = dict(options)
    if not x.is_cuda:
        return sorted, options
    if options.get("determinism") == "not_guaranteed" and options.get("tie_break") in (None, "unspecified"):
        options["determinism"] = "run_to_run"
    order = options.get("order")
    is_unsorted = not sorted if order is None else order == "unsorted"
    if is_unsorted and _is_index_order_cheaper(x, k, options):
        return True, {**options, "order": "sorted_by_index"}
    if order is None:
        # With `sorted=True`, the default order is "stable_sorted".
        return True, options
    if sorted or order == "unsorted":
        return True, {**options, "order": deterministic_order(x, order)}
    # `sorted=False` contradicts this `order`.
    return sorted, options
