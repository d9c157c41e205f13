"""The adapter for transformers, which replaces a model's logit filters and the top-k of its sparse attention."""

import copy
import functools
import inspect
import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any, TypeVar
from weakref import WeakSet

import torch
import transformers
from torch import Tensor

from .. import select
from .._helpers.versions import is_before
from . import _log, _table
from ._filter import filtered, survivors
from ._indexer import keys_at
from ._replacement import Served, expect, fits, indexer, leave_to_original, replaced, serve

__all__ = ["patch", "unpatch"]

_Model = TypeVar("_Model")
# The oldest version that the tests run with. Later ones are taken up to the next major release.
_OLDEST, _NEXT_MAJOR = (5, 17), (6,)
_PROCESSORS = "_get_logits_processor"
_SELECT = "select_topk_indices"
_MARK = "_cluster_topk"
# For each module of transformers whose `select_topk_indices` is ours: the original, and the models that have asked.
_selecting: dict[ModuleType, tuple[Callable[..., Any], WeakSet[Any]]] = {}


def patch(model: _Model) -> _Model:
    """Makes a transformers model use this package, and returns the model.

    This replaces the top-k, top-p and min-p warpers of the model's `generate`. It also replaces `select_topk_indices`
    if the model has sparse attention. That function belongs to the architecture, so other models of the same
    architecture are affected too.

    ```python
    model = patch(AutoModelForCausalLM.from_pretrained("distilbert/distilgpt2"))
    model.generate(input_ids, do_sample=True, top_k=50, top_p=0.9)
    ```
    """
    if is_before(transformers, _OLDEST) or not is_before(transformers, _NEXT_MAJOR):
        known = f"{_OLDEST[0]}.{_OLDEST[1]} and every later {_OLDEST[0]}.x"
        _log.warn_once(f"transformers {transformers.__version__} is left as it is: the adapter knows {known}")
        return model
    _table.load()
    if not hasattr(transformers.GenerationMixin, _PROCESSORS):
        _log.warn_once(f"the sampler is left to transformers: this version has no {_PROCESSORS}")
    for part in _parts(model):
        if hasattr(type(part), _PROCESSORS):
            _restore(part)
            if own := vars(part).get(_PROCESSORS):
                setattr(part, _PROCESSORS, functools.partial(_with_our_warpers, own))
            else:
                setattr(part, _MARK, _Mark(type(part)))
    modules = _modules_that_select(model)
    if not modules and any(hasattr(part, "index_topk") for part in _parts(model)):
        _log.warn_once(f"the indexer is left to transformers: in this version the model has no {_SELECT}")
    for module in modules:
        if module not in _selecting and fits(_SELECT, _select_topk_indices, original := getattr(module, _SELECT)):
            _selecting[module] = original, WeakSet()
            setattr(module, _SELECT, replaced(_SELECT, _select_topk_indices, original))
        if module in _selecting:
            _selecting[module][1].add(model)
    return model


def unpatch(model: _Model) -> _Model:
    """Undoes `patch`, and returns the model."""
    for part in _parts(model):
        _restore(part)
    for module, (original, models) in list(_selecting.items()):
        models.discard(model)
        if not models:
            setattr(module, _SELECT, original)
            del _selecting[module]
    return model


def _parts(model: Any) -> list[Any]:
    """A wrapper leaves `generate` to a model within it."""
    if not isinstance(model, torch.nn.Module):
        raise TypeError(f"model is of {type(model)}: it must be a torch.nn.Module")
    return list(model.modules())


def _modules_that_select(model: Any) -> list[ModuleType]:
    names = {base.__module__ for part in _parts(model) for base in type(part).__mro__}
    modules = [sys.modules.get(name) for name in names if name.startswith("transformers.")]
    return [module for module in modules if module and hasattr(module, _SELECT)]


def _restore(part: Any) -> None:
    vars(part).pop(_MARK, None)
    if getattr(vars(part).get(_PROCESSORS), "func", None) is _with_our_warpers:
        setattr(part, _PROCESSORS, *vars(part)[_PROCESSORS].args)


class _Mark:
    """Says that a model is patched. Its class looks for it: a bound method in the model would keep it after `del`."""

    def __init__(self, model_class: type) -> None:
        self._class = model_class
        original = getattr(model_class, _PROCESSORS)
        if hasattr(original, _MARK):
            return

        @functools.wraps(original)
        def processors(model: Any, *args: Any, **kwargs: Any) -> Any:
            theirs = functools.partial(original, model, *args, **kwargs)
            return _with_our_warpers(theirs) if _MARK in vars(model) else theirs()

        setattr(processors, _MARK, True)
        setattr(model_class, _PROCESSORS, processors)

    def __reduce__(self) -> tuple[Any, ...]:
        # The class of another process must look for it, too.
        return _Mark, (self._class,)


# Best first, as the original writes them. That order repeats, too.
@indexer
def _select_topk_indices(scores: Tensor, budget: int, deterministic: bool = False) -> Served:
    k = min(budget, scores.shape[-1])
    indices = select(scores.detach(), k, values=False, skip_negative_infinity=True).indices

    def keys(found: Tensor) -> Any:
        rows = found.flatten(0, -2) if found.dim() > 1 else found[None]
        return keys_at(scores.detach().reshape(len(rows), scores.shape[-1]), rows, rows)

    return Served(indices, keys)


def _with_our_warpers(original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    processors = copy.copy(original(*args, **kwargs))
    for place, processor in enumerate(processors):
        if (ours := _WARPERS.get(type(processor))) and _warper_fits(ours, type(processor)):
            # The processor may be the user's own. As a subclass ours is still found by code that looks for theirs.
            processors[place] = copy.copy(processor)
            processors[place].__class__ = ours
    return processors


def _warper_fits(ours: Any, theirs: type) -> bool:
    """Whether ours is called as theirs is, and knows all its settings. If not, it says so."""
    settings = inspect.signature(theirs)
    if list(settings.parameters) != [ours._LIMIT, "filter_value", "min_tokens_to_keep"]:
        leave_to_original(theirs.__name__, ours, f"its settings are unknown, {settings}")
        return False
    return fits(theirs.__name__, ours.__call__, theirs.__call__)


def _warp(warper: Any, original: Callable[..., Any], input_ids: Tensor, scores: Tensor, **filter: Any) -> Any:
    def ours(input_ids: Tensor, scores: Tensor) -> Served:
        expect(warper.filter_value == -torch.inf, "its filter_value is not -inf")
        # The `top_k` of a warper includes that number.
        expect("k" in filter or warper.min_tokens_to_keep == 1, "it must keep several tokens, as for beams")
        return Served(filtered(scores, **filter), survivors)

    return serve(type(warper).__name__, ours, original, input_ids, scores)


class TopKLogitsWarper(transformers.TopKLogitsWarper):
    _LIMIT = "top_k"

    def __call__(self, input_ids: Tensor, scores: Tensor) -> Any:
        return _warp(self, super().__call__, input_ids, scores, k=min(self.top_k, scores.shape[-1]), keep_ties=True)


class TopPLogitsWarper(transformers.TopPLogitsWarper):
    _LIMIT = "top_p"

    def __call__(self, input_ids: Tensor, scores: Tensor) -> Any:
        return _warp(self, super().__call__, input_ids, scores, top_p=self.top_p)


class MinPLogitsWarper(transformers.MinPLogitsWarper):
    _LIMIT = "min_p"

    def __call__(self, input_ids: Tensor, scores: Tensor) -> Any:
        return _warp(self, super().__call__, input_ids, scores, min_p=float(self.min_p))


_WARPERS = {ours.__base__: ours for ours in (TopKLogitsWarper, TopPLogitsWarper, MinPLogitsWarper)}
