"""The dispatch path for a `DTensor`: each rank makes a *local call* on plain tensors, and wraps the results.

If each row is spread over several ranks, the ranks first exchange either their shards or only their *candidates*, the
best items of each shard. A local call is dispatched like any other, and torch's conversions carry the gradients.
Registering sharding rules for the operators would not work, because our derivatives mix the operators' results with
plain tensors, such as the result of `arange`.

Three rules keep the ranks in step:

* A call that is sharded only along the batch needs no collective (`rows.py`).
* Every rank checks a replicated argument in full (`rows.py` for shapes, `replicated.py` for values).
* A rank sends local indices and its shard's length. The offsets are added after the exchange (`shards.py`).
"""

from .arguments import LocalCalls
from .log_softmax import log_softmax_topk
from .routing import route
from .sampling import sample
from .selection import select

__all__ = ["LocalCalls", "log_softmax_topk", "route", "sample", "select"]
