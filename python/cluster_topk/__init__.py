"""Top-k selection for PyTorch, NumPy and CuPy arrays, on NVIDIA GPUs and CPUs, with deterministic tie-breaking.

| task | functions |
| --- | --- |
| select the largest or smallest elements of each row | `topk`, or `select` for a choice of outputs |
| see which kernel a selection would run | `plan` |
| sample tokens, or only filter the logits | `sample`, `filter_logits` |
| get the largest log-probabilities and the log-sum-exp | `log_softmax_topk` |
| route tokens to experts | `route` |
| combine the results of shards or chunks | `merge`, `Accumulator` |
| get sparse or packed results | `sparsify`, `topk_packed` |
| build a packed bitmask | `pack_mask`, `token_mask` |
| replace `jax.lax.top_k` | `top_k` in the module `cluster_topk.jax` |
| configure a GPU | `prepare`, `set_cooperative_share`, `set_max_cluster_width`, `set_dependent_launches`, `tuning` |

Each function returns arrays of the same framework as its input, on the same device. The docstring of `topk` describes
the options and exceptions that the functions share. Paths such as `docs/python/selection.md` refer to the manual in
the repository, which has more examples and the corner cases.
"""

import os

try:
    from ._native import VERSION as _VERSION
    from ._native import forget_threads as _forget_threads
except ModuleNotFoundError:
    raise ImportError(
        f"{os.path.dirname(__file__)} has only the sources of cluster_topk, and they hide the installed package: "
        "run Python in another folder, and keep this one's parent out of PYTHONPATH"
    ) from None

from ._functions import pickles as _pickles
from ._functions.filter_logits import filter_logits
from ._functions.log_softmax_topk import log_softmax_topk
from ._functions.masks import pack_mask, token_mask
from ._functions.merge import merge
from ._functions.prepare import prepare, set_cooperative_share, set_dependent_launches, set_max_cluster_width
from ._functions.route import route
from ._functions.sample import sample
from ._functions.sparsify import sparsify
from ._functions.topk import plan, select, topk
from ._functions.topk_packed import topk_packed
from ._jobs import Accumulator, LogSoftmaxTopK, Merged, Routed, Sampled, Scored
from ._options import Options
from ._sparse import Packed
from ._topk import Selected, TopK
from ._tuning import tuning

__all__ = [  # noqa: RUF022 (this is the order of the reference)
    "topk",
    "select",
    "plan",
    "sample",
    "filter_logits",
    "log_softmax_topk",
    "route",
    "merge",
    "Accumulator",
    "sparsify",
    "topk_packed",
    "pack_mask",
    "token_mask",
    "prepare",
    "set_cooperative_share",
    "set_dependent_launches",
    "set_max_cluster_width",
    "tuning",
    "Options",
    "TopK",
    "Selected",
    "Sampled",
    "Scored",
    "LogSoftmaxTopK",
    "Routed",
    "Merged",
    "Packed",
]
__version__ = _VERSION
__docformat__ = "google"

_pickles.add_to_old_modules(globals())

# A forked child does not inherit the CPU engine's worker threads.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_threads)
