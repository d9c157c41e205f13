"""Applies top-k, top-p and min-p to logits, for callers that sample the token themselves."""

from typing import Any

import torch
from torch import Tensor

from .. import filter_logits
from ._comparison import ComparableKeys
from ._log import prepare_once


def prepare_filter(like: Tensor) -> None:
    """Loads the filter kernel for the dtype and device of `like`. One kernel handles all shapes."""
    prepare_once(("the sampler", like.dtype), like, lambda: filter_logits(like.new_zeros(1)))


def apply_filters(logits: Tensor, k: int | None = None, **options: Any) -> Tensor:
    """Calls `filter_logits`, after loading its kernel if necessary."""
    prepare_filter(logits)
    return filter_logits(logits, k, **options)


def survivor_keys(logits: Tensor) -> ComparableKeys:
    """Returns the filtered `logits`, sorted within each row, for `CLUSTER_TOPK_CHECK`."""
    sorted_logits = logits.detach().reshape(-1, logits.shape[-1]).float().sort(descending=True).values
    # Ignore tokens that are less than e^-44 (about 2^-63) times as likely as the best token. No sampler picks them, and
    # a top-p of 1 may or may not keep them.
    return ComparableKeys(sorted_logits.masked_fill(sorted_logits < sorted_logits[:, :1] - 44, -torch.inf))
