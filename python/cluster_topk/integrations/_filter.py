"""Top-k, top-p and min-p before a draw."""

from typing import Any

import torch
from torch import Tensor

from .. import filter_logits
from ._comparison import Keys
from ._log import compile_once


def prepare_filter(like: Tensor) -> None:
    """One kernel serves all shapes."""
    compile_once(("the sampler", like.dtype), like, lambda: filter_logits(like.new_zeros(1)))


def filtered(logits: Tensor, k: int | None = None, **options: Any) -> Tensor:
    prepare_filter(logits)
    return filter_logits(logits, k, **options)


def survivors(logits: Tensor) -> Keys:
    ordered = logits.detach().reshape(-1, logits.shape[-1]).float().sort(descending=True).values
    # Nothing draws a token that is e^-44, or 2^-63, times as likely as the first. A top-p of 1 may keep it or not.
    return Keys(ordered.masked_fill(ordered < ordered[:, :1] - 44, -torch.inf))
