"""Top-k of torch, NumPy and CuPy arrays, on NVIDIA GPUs and CPUs, with reproducible ties."""

import os

from . import _native, _pickles
from ._functions.filter_logits import filter_logits
from ._functions.masks import pack_mask, token_mask
from ._functions.merge import merge
from ._functions.prepare import prepare, set_dependent_launches
from ._functions.route import route
from ._functions.sample import sample
from ._functions.sparsify import sparsify
from ._functions.topk import plan, select, topk
from ._functions.topk_packed import topk_packed
from ._jobs import Accumulator, Merged, Routed, Sampled, Scored
from ._options import Options
from ._sparse import Packed
from ._topk import Selected, TopK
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

_pickles.keep_names()

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_native.forget_threads)
