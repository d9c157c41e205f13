"""The way "sharded": each rank makes the call for its own rows of a `DTensor`, or for their candidates.

That call takes the way that a plain tensor would, and torch's conversions carry the gradients. A sharding rule for the
operators would not do: the derivatives mix their results with plain tensors, such as those of `arange`.
"""

from .log_softmax import log_softmax_topk
from .routing import route
from .sampling import sample
from .selection import select

__all__ = ["log_softmax_topk", "route", "sample", "select"]
