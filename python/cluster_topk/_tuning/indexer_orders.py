"""The orders in which the adapters can write an indexer's indices. The command `tune` times calls in these orders."""

import os

from .._options import Options

# Each order, with the options of `select` that produce it. Empty options mean that the output is not sorted.
ORDERS: dict[str, Options] = {"any": {}, "ascending": {"order": "sorted_by_index"}}
DEFAULT_ORDER = "ascending"


def order_from_environment() -> str | None:
    """Returns the value of `CLUSTER_TOPK_ORDER`, or None if it is unset or empty. The value is not validated."""
    return os.environ.get("CLUSTER_TOPK_ORDER") or None
