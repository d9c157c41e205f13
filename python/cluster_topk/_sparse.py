"""The result of `topk_packed`. `_functions/pickles.py` says why it is here."""

from typing import Any, NamedTuple


class Packed(NamedTuple):
    """The result of `topk_packed`. The results of row `i` are at `offsets[i]:offsets[i + 1]`."""

    values: Any
    """The selected keys of all rows, in one dimension."""
    indices: Any
    """Their indices within their rows, or within `x` if `global_indices` is set."""
    offsets: Any
    """Where the results of each row begin, as int64. The last entry is where the last row ends."""
