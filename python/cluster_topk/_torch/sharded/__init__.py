"""The sharded path: each rank makes the call for its own rows of a `DTensor`, or for their candidates.

That call takes the path that a plain tensor would, and torch's conversions carry the gradients. A sharding rule for the
operators would not do: the derivatives mix their results with plain tensors, such as those of `arange`.

Three rules keep the ranks in step:

* A call that is sharded only along the batch makes no collective (`rows.py`).
* An argument that every rank holds is checked whole on every rank (`rows.py` for shapes, `replicated.py` for values).
* Candidates carry local indices and their shard's length, and get their offsets after the exchange (`shards.py`).
"""

from .arguments import LocalCalls
from .log_softmax import log_softmax_topk
from .routing import route
from .sampling import sample
from .selection import select

__all__ = ["LocalCalls", "log_softmax_topk", "route", "sample", "select"]
