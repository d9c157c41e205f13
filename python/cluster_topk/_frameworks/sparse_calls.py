"""The calls of the native module for `sparsify` and `topk_packed`, which functions and operators share."""

import math
from typing import Any

from .. import _native
from .._arguments.shapes import broadcasts
from .base import Framework


def run_sparsify(framework: Framework, x: Any, arguments: dict[str, Any]) -> Any:
    is_one_row = arguments["dim"] is None or not x.shape
    if is_one_row:
        arguments = {**arguments, "mask": _flattened_mask(framework, x, arguments["mask"])}
    return _native.sparsify(framework, x, arguments)


def _flattened_mask(framework: Framework, x: Any, mask: Any) -> Any:
    """The mask for all of `x` as one row."""
    if isinstance(mask, (list, tuple)):
        mask = framework.listed(x, "mask", mask, "int32")
    if not issubclass(type(mask), framework.array):
        return mask
    mask = framework.readable("mask", mask)
    are_booleans = framework.dtype_name(mask.dtype) == "bool"
    if are_booleans and mask.shape != x.shape and broadcasts(mask.shape, x.shape):
        mask = framework.module.broadcast_to(mask, x.shape)
    if mask.shape == x.shape:
        with framework.working(mask):
            return mask.reshape((-1,))
    flat_shape = [math.prod(x.shape)]
    if are_booleans and len(x.shape) > 1 and list(mask.shape) != flat_shape:
        required = f"{list(x.shape)} or {flat_shape}, or broadcast to the first"
        raise ValueError(f"mask has the shape {list(mask.shape)}: as booleans it must be {required}")
    return mask


def run_topk_packed(framework: Framework, x: Any, arguments: dict[str, Any]) -> tuple[Any, Any, Any]:
    if arguments["size"] is None and framework.is_capturing(x):
        raise RuntimeError("packed results need a size in a CUDA graph, which cannot wait for the number of items")
    values, indices, offsets = _native.topk_packed(framework, x, arguments)
    if arguments["size"] is None:
        item_count = offsets[-1:].tolist()[0]
        if item_count < values.shape[0]:
            # Copies, since a slice would keep the spare places alive.
            values = framework.converted(values[:item_count], framework.dtype_name(values.dtype))
            indices = framework.converted(indices[:item_count], "int64")
    return values, indices, offsets
