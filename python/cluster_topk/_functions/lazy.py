"""The modules of the dispatch paths that import torch. Each is loaded by the first call that takes its path."""

from functools import cached_property
from typing import TYPE_CHECKING, Any

__all__ = ["paths"]


class _LazyPaths:
    # An import statement in every call would be a noticeable part of a small call.
    @cached_property
    def gradient(self) -> Any:
        from .._torch import gradient

        return gradient

    # `torch.compile` traces these two, so they must not depend on a cache that changes between calls.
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
