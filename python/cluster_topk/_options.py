"""The keyword arguments of `topk`, `select` and `plan`."""

from typing import Any, Literal, TypedDict

# The default of a required parameter that a call can also supply in another form, such as `x` through `input`.
# `_shown_with_defaults` hides this sentinel and the next one from `help`.
REQUIRED: Any = None
# The default of a parameter whose absence must be distinguishable from every value, such as `axis`, which may be None.
OMITTED: Any = ...

Nans = Literal["largest", "smallest", "last", "by_sign_and_payload"]
TieBreak = Literal["prefer_smaller_index", "prefer_larger_index", "unspecified"]
Order = Literal["stable_sorted", "sorted", "unsorted", "sorted_by_index"]


class Options(TypedDict, total=False):
    """The keywords that `topk` accepts in addition to those of `torch.topk`.

    `help(topk)` describes each of them. Passing None selects the default.
    """

    lengths: Any
    starts: Any
    offsets: Any
    begins: Any
    ends: Any
    max_length: int | None
    next_n: int | None
    ks: Any
    mask: Any
    mask_rows: Any
    skip_negative_infinity: bool | None
    by_magnitude: bool | None
    always_first: int | None
    always_last: int | None
    index_offsets: Any
    page_table: Any
    page_rows: Any
    page_size: int | None
    fill_value: float | None
    fill_index: int | None
    index_dtype: Any
    nans: Nans | None
    determinism: Literal["gpu_to_gpu", "run_to_run", "not_guaranteed"] | None
    tie_break: TieBreak | None
    order: Order | None
