"""Keeps older pickles loadable. A pickle refers to each class and function by its module and name.

A function that has moved only needs an alias in its old module. A public class must stay defined in its old module:
`torch.load` matches its allowed classes by `__module__`, and `inspect` and `typing` look for the class's source there.
"""

from collections.abc import Mapping
from typing import Any

from .. import _jobs, _masks, _prepare, _sparse, _topk

_FUNCTIONS_BY_OLD_MODULE = {
    _topk: ["plan", "select", "topk"],
    _jobs: ["filter_logits", "merge", "route", "sample"],
    _sparse: ["sparsify", "topk_packed"],
    _masks: ["pack_mask", "token_mask"],
    _prepare: ["prepare", "set_dependent_launches"],
}


def add_to_old_modules(public: Mapping[str, Any]) -> None:
    """Adds each moved function to its old module. `public` is the package's namespace."""
    for module, names in _FUNCTIONS_BY_OLD_MODULE.items():
        vars(module).update({name: public[name] for name in names})
