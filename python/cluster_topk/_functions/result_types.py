"""Loads the operators, and registers the result types so that exported programs can return them."""

from .._jobs import LogSoftmaxTopK, Merged, Routed, Sampled, Scored
from .._sparse import Packed
from .._topk import Selected, TopK
from .._torch import operators as operators

for _result in (TopK, Selected, Sampled, Scored, LogSoftmaxTopK, Routed, Merged, Packed):
    operators.definition.name_result(_result)
