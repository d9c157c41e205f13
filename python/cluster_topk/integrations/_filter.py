"""Top-k, top-p and min-p before a draw."""

from typing import Any

from torch import Tensor

from .. import filter_logits
from ._log import compile_once
from ._replacement import Keys


def prepare_filter(like: Tensor) -> None:
    """One kernel serves all shapes."""
    compile_once(("the sampler", like.dtype), like, lambda: filter_logits(like.new_zeros(1)))


def filtered(logits: Tensor, k: int | None = None, **options: Any) -> Tensor:
    prepare_filter(logits)
    return filter_logits(logits, k, **options)


def survivors(logits: Tensor) -> Keys:
    return Keys(logits.detach().reshape(-1, logits.shape[-1]).float().sort(descending=True).values)
