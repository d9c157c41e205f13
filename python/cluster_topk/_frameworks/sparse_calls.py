"""Calls the native module for `sparsify` and `topk_packed`. The public functions and torch's operators share this."""

import math
from typing import Any

from .. import _native
from .._arguments.masks import flattened
from .._arguments.scalars import expect_length
from .base import Framework


def run_sparsify(framework: Framework, x: Any, arguments: dict[str, Any]) -> Any:
    """Runs `sparsify`. If `dim` is None or `x` has no dimensions, the whole array is one row."""
    is_one_row = arguments["dim"] is None or not x.shape
    if is_one_row:
        expect_length(math.prod(x.shape))
        arguments = {**arguments, "mask": flattened(framework, x, arguments["mask"])}
    return _native.sparsify(framework, x, arguments)


def run_topk_packed(framework: Framework, x: Any, arguments: dict[str, Any]) -> tuple[Any, Any, Any]:
    """Runs `topk_packed`. Without a `size`, this synchronises to read the number of items, and trims the results."""
    if arguments["size"] is None and framework.is_capturing(x):
        raise RuntimeError("packed results need a size in a CUDA graph, which cannot wait for the number of items")
    values, indices, offsets = _native.topk_packed(framework, x, arguments)
    if arguments["size"] is None:
        item_count = offsets[-1:].tolist()[0]
        if item_count < values.shape[0]:
            # Copy the results, because a slice would keep the unused part of each buffer allocated.
            values = framework.converted(values[:item_count], framework.dtype_name(values.dtype))
            indices = framework.converted(indices[:item_count], "int64")
    return values, indices, offsets
