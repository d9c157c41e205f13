"""A pickle names the module of each class and function in it. These names stay, wherever the code moves."""

import sys
from types import ModuleType
from typing import Any

from ._functions.accumulator import Accumulator
from ._functions.filter_logits import filter_logits
from ._functions.masks import pack_mask, token_mask
from ._functions.merge import Merged, merge
from ._functions.prepare import prepare, set_dependent_launches
from ._functions.route import Routed, route
from ._functions.sample import Sampled, Scored, sample
from ._functions.sparsify import sparsify
from ._functions.topk import Selected, TopK, plan, select, topk
from ._functions.topk_packed import Packed, topk_packed

_MODULES: dict[str, list[Any]] = {
    "cluster_topk._topk": [Selected, TopK, plan, select, topk],
    "cluster_topk._jobs": [Accumulator, Merged, Routed, Sampled, Scored, filter_logits, merge, route, sample],
    "cluster_topk._sparse": [Packed, sparsify, topk_packed],
    "cluster_topk._masks": [pack_mask, token_mask],
    "cluster_topk._prepare": [prepare, set_dependent_launches],
}


def keep_names() -> None:
    for name, members in _MODULES.items():
        module = sys.modules[name] = ModuleType(name, __doc__)
        for member in members:
            setattr(module, member.__name__, member)
            # `torch.load` opens only a pickle whose classes it was given, and compares them by this name.
            if isinstance(member, type):
                member.__module__ = name
