"""Imports the module of each dispatch path on first use, because these modules import torch."""

from functools import cached_property
from typing import TYPE_CHECKING, Any

__all__ = ["paths"]


class _LazyPaths:
    # This property is cached, because running the import statement each time would noticeably slow down a small call.
    @cached_property
    def gradient(self) -> Any:
        from .._torch import gradient

        return gradient

    # `torch.compile` traces `sharded` and `operators`, so they must not depend on a cache that changes between calls.
    @property
    def sharded(self) -> Any:
        from .._torch import sharded

        return sharded

    @property
    def operators(self) -> Any:
        from .result_types import operators

        return operators


# A type checker sees the real modules, and so checks every call through `paths`.
if TYPE_CHECKING:
    from .. import _torch as paths
else:
    paths = _LazyPaths()
