"""The way "operator" as the functions take it: a program that is exported there may return their named tuples."""

from .._jobs import LogSoftmaxTopK, Merged, Routed, Sampled, Scored
from .._sparse import Packed
from .._topk import Selected, TopK
from .._torch.operators import (
    filter_logits,
    log_softmax_topk,
    merge,
    route,
    sample,
    select,
    sparsify,
    topk,
    topk_packed,
)
from .._torch.operators.definition import name_result

__all__ = ["filter_logits", "log_softmax_topk", "merge", "route", "sample", "select", "sparsify", "topk", "topk_packed"]

for _result in (TopK, Selected, Sampled, Scored, LogSoftmaxTopK, Routed, Merged, Packed):
    name_result(_result)
