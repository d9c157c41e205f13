"""The results of `topk` and `select`. `_pickles.py` says why they are here."""

from typing import Any, NamedTuple


class Selected(NamedTuple):
    """The results of `select`. Those that were not asked for are None."""

    values: Any
    indices: Any
    raw_indices: Any
    item_counts: Any
    kth_values: Any
    better_counts: Any
    tie_counts: Any


class TopK(NamedTuple):
    """The selected items, in arrays of the kind of `x`."""

    values: Any
    indices: Any
