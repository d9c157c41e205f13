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
from . import _log, _tuning_table
from ._filter import apply_filters, survivor_keys
from ._indexer import indexer_keys
from ._replacement import (
    CallOutcome,
    call_with_fallback,
    fall_back_unless,
    log_fallback,
    make_replacement,
    mark_as_indexer,
    signature_matches,
)

__all__ = ["patch", "unpatch"]

_Model = TypeVar("_Model")
# The adapter supports the oldest version that the tests run with, and later versions up to the next major release.
_MIN_VERSION, _NEXT_MAJOR = (5, 17), (6,)
# The names of the method and the function that the adapter replaces, and of the attribute that holds a `_Mark`.
_GET_PROCESSORS = "_get_logits_processor"
_SELECT_TOPK = "select_topk_indices"
_MARK_ATTRIBUTE = "_cluster_topk"
# For each Python module of transformers in which `select_topk_indices` is replaced: the original function, and the
# patched models that use the module.
_patched_modules: dict[ModuleType, tuple[Callable[..., Any], WeakSet[Any]]] = {}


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
    if is_before(transformers, _MIN_VERSION) or not is_before(transformers, _NEXT_MAJOR):
        supported = f"{_MIN_VERSION[0]}.{_MIN_VERSION[1]} and every later {_MIN_VERSION[0]}.x"
        _log.warn_once(f"transformers {transformers.__version__} is left as it is: the adapter knows {supported}")
        return model
    _tuning_table.load()
    if not hasattr(transformers.GenerationMixin, _GET_PROCESSORS):
        _log.warn_once(f"the sampler is left to transformers: this version has no {_GET_PROCESSORS}")
    for submodule in _submodules(model):
        if hasattr(type(submodule), _GET_PROCESSORS):
            _restore_warpers(submodule)
            if instance_method := vars(submodule).get(_GET_PROCESSORS):
                setattr(submodule, _GET_PROCESSORS, functools.partial(_with_our_warpers, instance_method))
            else:
                setattr(submodule, _MARK_ATTRIBUTE, _Mark(type(submodule)))
    modules = _sparse_attention_modules(model)
    if not modules and any(hasattr(submodule, "index_topk") for submodule in _submodules(model)):
        _log.warn_once(f"the indexer is left to transformers: in this version the model has no {_SELECT_TOPK}")
    for module in modules:
        if module not in _patched_modules and signature_matches(
            _SELECT_TOPK, _select_topk_indices, original := getattr(module, _SELECT_TOPK)
        ):
            _patched_modules[module] = original, WeakSet()
            setattr(module, _SELECT_TOPK, make_replacement(_SELECT_TOPK, _select_topk_indices, original))
        if module in _patched_modules:
            _patched_modules[module][1].add(model)
    return model


def unpatch(model: _Model) -> _Model:
    """Undoes `patch`, and returns the model."""
    for submodule in _submodules(model):
        _restore_warpers(submodule)
    for module, (original, models) in list(_patched_modules.items()):
        models.discard(model)
        if not models:
            setattr(module, _SELECT_TOPK, original)
            del _patched_modules[module]
    return model


def _submodules(model: Any) -> list[Any]:
    """Returns `model` and all its submodules. A wrapper may delegate `generate` to a model that it contains."""
    if not isinstance(model, torch.nn.Module):
        raise TypeError(f"model is of {type(model)}: it must be a torch.nn.Module")
    return list(model.modules())


def _sparse_attention_modules(model: Any) -> list[ModuleType]:
    """Returns the Python modules of transformers that define a class of `model` and have `select_topk_indices`."""
    names = {base.__module__ for submodule in _submodules(model) for base in type(submodule).__mro__}
    modules = [sys.modules.get(name) for name in names if name.startswith("transformers.")]
    return [module for module in modules if module and hasattr(module, _SELECT_TOPK)]


def _restore_warpers(submodule: Any) -> None:
    """Removes the `_Mark` of `submodule`, or unwraps its `_get_logits_processor` if that is an instance attribute."""
    vars(submodule).pop(_MARK_ATTRIBUTE, None)
    if getattr(vars(submodule).get(_GET_PROCESSORS), "func", None) is _with_our_warpers:
        setattr(submodule, _GET_PROCESSORS, *vars(submodule)[_GET_PROCESSORS].args)


class _Mark:
    """The attribute that marks a model as patched. Creating one wraps `_get_logits_processor` of the model's class.

    The wrapper installs our warpers only for models that have a mark. Storing a bound method in the model instead would
    create a reference cycle, which would keep the weights alive after `del model`. Pickled models refer to this class
    and to `_with_our_warpers` by name.
    """

    def __init__(self, model_class: type) -> None:
        self._class = model_class
        original = getattr(model_class, _GET_PROCESSORS)
        # The wrapper has the attribute too, so that a class is wrapped only once.
        if hasattr(original, _MARK_ATTRIBUTE):
            return

        @functools.wraps(original)
        def get_processors(model: Any, *args: Any, **kwargs: Any) -> Any:
            call_original = functools.partial(original, model, *args, **kwargs)
            return _with_our_warpers(call_original) if _MARK_ATTRIBUTE in vars(model) else call_original()

        setattr(get_processors, _MARK_ATTRIBUTE, True)
        setattr(model_class, _GET_PROCESSORS, get_processors)

    def __reduce__(self) -> tuple[Any, ...]:
        # Unpickling must call the constructor, so that the model's class is also wrapped in the new process.
        return _Mark, (self._class,)


# Like the original, this sorts the indices by descending score. It ignores `deterministic`, because it always is.
@mark_as_indexer
def _select_topk_indices(scores: Tensor, budget: int, deterministic: bool = False) -> CallOutcome:
    k = min(budget, scores.shape[-1])
    indices = select(scores.detach(), k, values=False, skip_negative_infinity=True).indices

    def to_keys(result: Tensor) -> Any:
        rows = result.flatten(0, -2) if result.dim() > 1 else result[None]
        return indexer_keys(scores.detach().reshape(len(rows), scores.shape[-1]), rows, rows)

    return CallOutcome(indices, to_keys)


def _with_our_warpers(original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    """Calls the original `_get_logits_processor`, and returns a copy of its list with our warpers substituted."""
    processors = copy.copy(original(*args, **kwargs))
    for i, processor in enumerate(processors):
        if (ours := _WARPERS.get(type(processor))) and _warper_matches(ours, type(processor)):
            # Change a copy, because the processor may belong to the user. Our class is a subclass of the original, so
            # `isinstance` checks still find it.
            processors[i] = copy.copy(processor)
            processors[i].__class__ = ours
    return processors


def _warper_matches(ours: Any, original: type) -> bool:
    """Returns whether our warper class supports the constructor and the `__call__` of `original`, and warns if not."""
    settings = inspect.signature(original)
    if list(settings.parameters) != [_FILTER_PARAMETERS[ours], "filter_value", "min_tokens_to_keep"]:
        log_fallback(original.__name__, ours, f"its settings are unknown, {settings}")
        return False
    return signature_matches(original.__name__, ours.__call__, original.__call__)


def _warp(warper: Any, original: Callable[..., Any], input_ids: Tensor, scores: Tensor, **options: Any) -> Any:
    """Filters `scores` with these `options` of `filter_logits`, or falls back to the warper's `original` method."""

    def ours(input_ids: Tensor, scores: Tensor) -> CallOutcome:
        fall_back_unless(warper.filter_value == -torch.inf, "its filter_value is not -inf")
        # A top-k warper has already raised its `top_k` to at least `min_tokens_to_keep`.
        fall_back_unless("k" in options or warper.min_tokens_to_keep == 1, "it must keep several tokens, as for beams")
        return CallOutcome(apply_filters(scores, **options), survivor_keys)

    return call_with_fallback(type(warper).__name__, ours, original, input_ids, scores)


class TopKLogitsWarper(transformers.TopKLogitsWarper):
    def __call__(self, input_ids: Tensor, scores: Tensor) -> Any:
        return _warp(self, super().__call__, input_ids, scores, k=min(self.top_k, scores.shape[-1]), keep_ties=True)


class TopPLogitsWarper(transformers.TopPLogitsWarper):
    def __call__(self, input_ids: Tensor, scores: Tensor) -> Any:
        return _warp(self, super().__call__, input_ids, scores, top_p=self.top_p)


class MinPLogitsWarper(transformers.MinPLogitsWarper):
    def __call__(self, input_ids: Tensor, scores: Tensor) -> Any:
        return _warp(self, super().__call__, input_ids, scores, min_p=float(self.min_p))


# The first constructor parameter of each of our warpers.
_FILTER_PARAMETERS = {TopKLogitsWarper: "top_k", TopPLogitsWarper: "top_p", MinPLogitsWarper: "min_p"}
# Maps each warper class of transformers to our subclass.
_WARPERS = {ours.__base__: ours for ours in _FILTER_PARAMETERS}
