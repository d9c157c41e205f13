"""The keyword arguments of `topk` and `plan`."""

from typing import Any, Literal, TypedDict


class Options(TypedDict, total=False):
    """What `topk` takes beyond the arguments of `torch.topk`; its docstring describes them. None is the default."""

    lengths: Any
    ks: Any
    mask: Any
    page_table: Any
    page_size: int | None
    fill_value: float | None
    fill_index: int | None
    index_dtype: Any
    nans: Literal["largest", "smallest", "last", "by_sign_and_payload"] | None
    determinism: Literal["gpu_to_gpu", "run_to_run", "not_guaranteed"] | None
    tie_break: Literal["prefer_smaller_index", "prefer_larger_index", "unspecified"] | None
    order: Literal["stable_sorted", "sorted", "unsorted", "sorted_by_index"] | None
