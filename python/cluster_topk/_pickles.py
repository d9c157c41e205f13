"""A pickle names the module of each class and function in it. These names stay, wherever the code moves.

A function only has to be found under its old name. A public class must still be defined in its old module: `torch.load`
compares the classes that it may make by their `__module__`, and `inspect` and `typing` look for their source there.
"""

from collections.abc import Callable
from types import ModuleType
from typing import Any

from . import _jobs, _masks, _prepare, _sparse, _topk
from ._functions.filter_logits import filter_logits
from ._functions.masks import pack_mask, token_mask
from ._functions.merge import merge
from ._functions.prepare import prepare, set_dependent_launches
from ._functions.route import route
from ._functions.sample import sample
from ._functions.sparsify import sparsify
from ._functions.topk import plan, select, topk
from ._functions.topk_packed import topk_packed

_FUNCTIONS: dict[ModuleType, list[Callable[..., Any]]] = {
    _topk: [plan, select, topk],
    _jobs: [filter_logits, merge, route, sample],
    _sparse: [sparsify, topk_packed],
    _masks: [pack_mask, token_mask],
    _prepare: [prepare, set_dependent_launches],
}


def keep_names() -> None:
    for module, functions in _FUNCTIONS.items():
        for function in functions:
            setattr(module, function.__name__, function)
