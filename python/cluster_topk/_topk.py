"""The results of `topk` and `select`. `_functions/pickles.py` says why they are here."""

from typing import Any, NamedTuple


class Selected(NamedTuple):
    """The outputs of `select`. Those that were not requested are None."""

    values: Any
    """The selected keys, `k` for each row."""
    indices: Any
    """Their indices along `dim`, after `index_offsets` and `page_table` are applied."""
    raw_indices: Any
    """The indices before `index_offsets` and `page_table` are applied."""
    item_counts: Any
    """The number of selected keys in each row, not counting padding."""
    kth_values: Any
    """The k-th best key of each row."""
    better_counts: Any
    """The number of keys in each row that are better than the k-th."""
    tie_counts: Any
    """The number of keys in each row that equal the k-th."""


class TopK(NamedTuple):
    """The result of `topk`, in arrays of the same framework as the input."""

    values: Any
    """The selected keys, `k` for each row."""
    indices: Any
    """Their indices along `dim`, after `index_offsets` and `page_table` are applied. int64 by default."""
