"""The operator path: the package's custom torch operators, and the functions that call them.

This subpackage is imported, and the operators are registered, when a call first needs one.
"""

from . import range_check  # noqa: F401  Exported programs may contain its operator.
from .log_softmax import log_softmax_topk
from .merging import merge
from .routing import route
from .sampling import filter_logits, sample
from .selection import select, topk
from .sparse import sparsify, topk_packed

__all__ = ["filter_logits", "log_softmax_topk", "merge", "route", "sample", "select", "sparsify", "topk", "topk_packed"]
