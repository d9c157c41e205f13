"""Top-k of torch, NumPy and CuPy arrays, on NVIDIA GPUs and CPUs, with reproducible ties."""

import os

from . import _native
from ._jobs import Accumulator, Merged, Routed, Sampled, Scored, filter_logits, merge, route, sample
from ._masks import pack_mask, token_mask
from ._options import Options
from ._prepare import prepare, set_dependent_launches
from ._sparse import Packed, sparsify, topk_packed
from ._topk import Selected, TopK, plan, select, topk
from ._tuning import tuning

__all__ = [
    "Accumulator",
    "Merged",
    "Options",
    "Packed",
    "Routed",
    "Sampled",
    "Scored",
    "Selected",
    "TopK",
    "filter_logits",
    "merge",
    "pack_mask",
    "plan",
    "prepare",
    "route",
    "sample",
    "select",
    "set_dependent_launches",
    "sparsify",
    "token_mask",
    "topk",
    "topk_packed",
    "tuning",
]
__version__ = _native.VERSION

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_native.forget_threads)
