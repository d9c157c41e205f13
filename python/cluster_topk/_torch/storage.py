"""Detects tensors whose storage has been freed or shrunk, which torch's own operators would read out of bounds.

`src/storage.rs` makes the same check for the tensors that the native module reads.
"""

from collections.abc import Iterable

import torch
from torch import Tensor

from . import private

is_wrapped = private.IS_WRAPPED.get()
is_tracing = private.IS_TRACING.or_else(lambda: False)
_has_storage = private.HAS_STORAGE.get()
_unobserved = private.UNOBSERVED.get()


def any_lacks_memory(tensors: Iterable[Tensor]) -> bool:
    """Returns whether any of `tensors` extends past the end of its storage.

    This takes several tensors so that `merge` can check all its parts with little overhead per part.
    """
    # Traced tensors, transform wrappers and subclasses with `__torch_dispatch__` need no memory of their own.
    if torch.compiler.is_compiling() or is_tracing():
        return False
    # Disable `__torch_function__`, through which a subclass could reject or record these queries.
    with _unobserved():
        for x in tensors:
            has_own_dispatch = type(x) is not Tensor and type(x).__torch_dispatch__ is not Tensor.__torch_dispatch__
            if has_own_dispatch or is_wrapped(x) or not _has_storage(x) or x.is_nested:
                continue
            span = x.numel() if x.is_contiguous() else _span(x)
            if span and x.untyped_storage().nbytes() < (x.storage_offset() + span) * x.element_size() and not x.is_meta:
                return True
    return False


def _span(x: Tensor) -> int:
    """Returns the number of storage elements from the first element of `x` to its last, inclusive.

    `x` must not be empty. Empty tensors count as contiguous, so the caller never passes one.
    """
    span = 1
    for size, stride in zip(x.shape, x.stride(), strict=True):
        span += (size - 1) * stride
    return span
