"""The operator `lean`, a low-overhead replacement for other operators in the code that Inductor generates.

Passing an operator's many parameters to its autograd kernel and then to its device kernel takes torch longer than a
small selection takes. Inductor's code needs no autograd, since the derivatives have already been traced, and most of
its arguments are constants. So `lean` skips autograd, and takes the target operator's name and all constants in one
string, `text`, which is parsed once and cached.

Exported programs never contain `lean`, but Inductor's caches and AOTInductor's packages do. Its schema and the meaning
of existing strings must therefore never change.
"""

from ast import literal_eval
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.autograd import forward_ad

from ..._helpers.versions import is_before
from .. import private
from ..calls.operands import with_placeholders
from ..dispatch_paths import FORWARD_LEVEL

# Maps a call's keyword arguments to one flag per result of the operator, which says whether the call wants it.
_WantedResults = Callable[[Mapping[str, Any]], Sequence[bool]]


class _Target(NamedTuple):
    """An operator that `lean` replaces. `register_lean` describes `run` and `wanted`."""

    operator: Any
    run: Callable[..., Any]
    wanted: _WantedResults | None


class _ParsedCall(NamedTuple):
    """The contents of the `text` argument of `lean`."""

    target: _Target
    constants: dict[str, Any]
    # The target's parameter name for each entry of `tensors`, and then for each entry of `symbols`.
    operand_names: list[str]


_TARGETS: dict[str, _Target] = {}
# The parser for each kind of constant that `_encode_constant` returns.
_PARSERS: dict[str, Callable[[str], Any]] = {
    "literal": literal_eval,
    "float": float,
    "dtype": partial(getattr, torch),
    "word": str,
}


def register_lean(name: str, run: Callable[..., Any], wanted: _WantedResults | None = None) -> None:
    """Makes Inductor call `lean` in place of an operator.

    Args:
        name: The operator's name.
        run: Calls the native module. It takes `x` and then keyword arguments, and returns only the wanted results.
        wanted: Says which results a call wants, if the operator returns empty placeholders for the others.
    """
    operator = getattr(torch.ops.cluster_topk, name).default
    _TARGETS[name] = _Target(operator, run, wanted)
    # `lean` is only an optimization. If torch has changed a private name, or Inductor has no cache folder, Inductor
    # keeps calling the original operator.
    with suppress(ImportError, AttributeError, TypeError, OSError):
        _replace_in_inductor(operator, partial(_lowered, name))


def _replace_in_inductor(operator: Any, replacement: Callable[..., Any]) -> None:
    decompositions, cached_decompositions = private.DECOMPOSITIONS.get(), private.CACHED_DECOMPOSITIONS.get()
    make_fallback = private.MAKE_FALLBACK.get()
    # A graph that was traced with another decomposition table still contains the operator, and needs a fallback.
    # Inductor rejects a fallback for an operator in its own table, so register the fallback first, after removing any
    # entry from an earlier import of the package.
    decompositions.pop(operator, None)
    make_fallback(operator, warn=False)
    decompositions[operator] = replacement
    # An earlier compilation may have cached a copy of the table.
    cached_decompositions.cache_clear()


def _encode_constant(value: Any) -> tuple[str, str]:
    """Returns the kind of a constant, as a key of `_PARSERS`, and the constant as a string."""
    if isinstance(value, (float, torch.SymFloat)):
        return "float", repr(float(value))
    if isinstance(value, torch.dtype):
        return "dtype", str(value).removeprefix("torch.")
    if isinstance(value, str):
        return "word", value
    return "literal", repr(value)


def _optional_list(operands: dict[str, Any]) -> list[Any] | None:
    # torch passes None faster than an empty list, but the C++ wrapper of torch 2.5 fails on None.
    return [*operands.values()] if operands or is_before(torch, (2, 6)) else None


def _wrapper_cannot_call_lean() -> bool:
    """Returns whether Inductor is compiling for the C++ wrapper of torch 2.6 to 2.15.

    That wrapper cannot pass an optional list, and misreads a list with a single result. The wrappers of torch 2.5 and
    of AOTInductor call operators differently, and are not affected.
    """
    if is_before(torch, (2, 6)) or not is_before(torch, (2, 16)):
        return False
    try:
        # By this point, older versions have reset `cpp_wrapper`, but the `store_cubin` that it implies is still set.
        is_for_cpp = private.CPP_WRAPPER.get() or private.STORES_CUBIN.get()
        return private.IS_AHEAD_OF_TIME.get() is not True and bool(is_for_cpp)
    except ImportError:
        # When in doubt, keep the original operator, which every wrapper can call.
        return True


def _lowered(name: str, x: Tensor, *arguments: Any, **keywords: Any) -> Any:
    """Decomposes a call of the operator `name` into a call of `lean`, or returns NotImplemented to keep the call."""
    if _wrapper_cannot_call_lean():
        return NotImplemented
    operator, _, wanted = _TARGETS[name]
    schema = getattr(operator, private.SCHEMA.name)
    by_name = dict(zip((parameter.name for parameter in schema.arguments[1:]), arguments, strict=False)) | keywords
    with_default = {parameter.name for parameter in schema.arguments if parameter.has_default_value()}
    tensors, symbols, constants = {}, {}, {}
    for parameter, value in by_name.items():
        if isinstance(value, Tensor):
            tensors[parameter] = value
        elif isinstance(value, torch.SymInt):
            symbols[parameter] = value
        elif value is not None or parameter not in with_default:
            constants[parameter] = _encode_constant(value)
    text = repr((name, constants, [*tensors, *symbols]))
    results = torch.ops.cluster_topk.lean.default(x, text, _optional_list(tensors), _optional_list(symbols))
    if wanted is not None:
        return with_placeholders(x, results, wanted(keywords))
    if len(schema.returns) > 1:
        return tuple(results)
    return results[0] if isinstance(schema.returns[0].type, torch.TensorType) else results


@lru_cache(maxsize=4096)
def _parse_text(text: str) -> _ParsedCall:
    name, encoded, operand_names = literal_eval(text)
    constants = {parameter: _PARSERS[kind](value) for parameter, (kind, value) in encoded.items()}
    return _ParsedCall(_TARGETS[name], constants, operand_names)


def _run(x: Tensor, text: str, tensors: Sequence[Tensor] | None, symbols: Sequence[int] | None) -> Any:
    target, keywords, operand_names = _parse_text(text)
    if operand_names:
        keywords = keywords.copy()
        for index, operand in enumerate((*(tensors or ()), *(symbols or ()))):
            keywords[operand_names[index]] = operand
    # Compiled code may receive a tangent that it was not traced with, and only the original operator handles tangents.
    if getattr(forward_ad, FORWARD_LEVEL) >= 0:
        return _call_target(target, x, keywords)
    results = target.run(x, **keywords)
    return [results] if type(results) is Tensor else results


def _fake(x: Tensor, text: str, tensors: Sequence[Tensor] | None, symbols: Sequence[int] | None) -> Any:
    target, constants, operand_names = _parse_text(text)
    operands = dict(zip(operand_names, [*(tensors or ()), *(symbols or ())], strict=True))
    return _call_target(target, x, constants | operands)


def _call_target(target: _Target, x: Tensor, keywords: dict[str, Any]) -> list[Tensor]:
    """Calls the original operator, and returns the wanted results in a list, as `lean` does."""
    results = target.operator(x, **keywords)
    if target.wanted is not None:
        return [result for result, is_wanted in zip(results, target.wanted(keywords), strict=True) if is_wanted]
    return [results] if isinstance(results, Tensor) else list(results)


# No parameter has a default, because Inductor would pass it by keyword, which is slower.
_SCHEMA = "(Tensor x, str text, Tensor[]? tensors, SymInt[]? symbols) -> Tensor[]"
# `custom_op` lets a second import of the package redefine the operator. The kernels that it registers are slow, so the
# loop below overrides them for each device.
_definition = torch.library.custom_op("cluster_topk::lean", _run, mutates_args=(), schema=_SCHEMA)
_definition.register_fake(_fake)
_library = getattr(_definition, private.LIBRARY.name)
for _device in ("CPU", "CUDA"):
    _library.impl("lean", _run, _device)
    _library.impl("lean", torch.library.fallthrough_kernel, f"Autograd{_device}")
