"""The result of `topk_packed`. `_pickles.py` says why it is here."""

from typing import Any, NamedTuple


class Packed(NamedTuple):
    """The items of all rows. Those of row `i` lie in `offsets[i]:offsets[i + 1]`."""

    values: Any
    indices: Any
    offsets: Any
