"""The operator `lean`, which stands in for the others in the code that Inductor makes.

torch takes longer to pass an operator's many parameters, to its kernel for autograd and then to the one for the device,
than a small call takes. Inductor's code needs no derivatives, since these have been traced by then, and most of its
arguments are constants. So `lean` has no kernel for autograd, and gets the name of the operator and all constants as
one text, which is read once. No exported program has it, but Inductor's caches and AOTInductor's packages do: its
schema must stay, and texts must keep their meaning.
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

# From the keywords of a call, a flag for each of the operator's results.
_Wanted = Callable[[Mapping[str, Any]], Sequence[bool]]


class _Job(NamedTuple):
    operator: Any
    run: Callable[..., Any]
    wanted: _Wanted | None


class _Call(NamedTuple):
    """What a text says."""

    job: _Job
    constants: dict[str, Any]
    # The parameters that the tensors of `lean` are for, and then its symbols.
    names: list[str]


_JOBS: dict[str, _Job] = {}
# By the kind of a constant, what makes it from its text.
_READERS: dict[str, Callable[[str], Any]] = {
    "literal": literal_eval,
    "float": float,
    "dtype": partial(getattr, torch),
    "word": str,
}


def register_lean(name: str, run: Callable[..., Any], wanted: _Wanted | None = None) -> None:
    """Has Inductor call `lean` in place of an operator.

    Args:
        name: The operator's name.
        run: Calls the native module. It gets the operator's arguments by name, and returns the wanted results.
        wanted: For an operator that returns empty tensors in place of the results that a call does not want.
    """
    operator = getattr(torch.ops.cluster_topk, name).default
    _JOBS[name] = _Job(operator, run, wanted)
    # `lean` only saves time. If torch has changed a private name, or Inductor has no cache folder, the operator serves.
    with suppress(ImportError, AttributeError, TypeError, OSError):
        _replace_in_inductor(operator, partial(_lowered, name))


def _replace_in_inductor(operator: Any, replacement: Callable[..., Any]) -> None:
    decompositions, cached = private.DECOMPOSITIONS.get(), private.CACHED_DECOMPOSITIONS.get()
    make_fallback = private.MAKE_FALLBACK.get()
    # A graph that was traced with another table still has the operator. Inductor would make a fallback for it, but
    # refuses to once its own table has an entry, such as one of an earlier import of the package.
    decompositions.pop(operator, None)
    make_fallback(operator, warn=False)
    decompositions[operator] = replacement
    # An earlier compilation may have left a copy of that table.
    cached.cache_clear()


def _described(value: Any) -> tuple[str, str]:
    """The kind of a constant, and its text."""
    if isinstance(value, (float, torch.SymFloat)):
        return "float", repr(float(value))
    if isinstance(value, torch.dtype):
        return "dtype", str(value).removeprefix("torch.")
    if isinstance(value, str):
        return "word", value
    return "literal", repr(value)


def _optional_list(operands: dict[str, Any]) -> list[Any] | None:
    # Even an empty list takes torch longer to pass than None. But with None the C++ wrapper of torch 2.5 fails.
    return [*operands.values()] if operands or is_before(torch, (2, 6)) else None


def _wrapper_cannot_call_lean() -> bool:
    """Whether this compilation is for a C++ wrapper that passes no optional list, and misreads a list of one result.

    That of torch 2.5 and those of AOTInductor call operators in other ways.
    """
    if is_before(torch, (2, 6)) or not is_before(torch, (2, 16)):
        return False
    try:
        # Older versions have reset `cpp_wrapper` by now, but have set `store_cubin` for it.
        is_for_cpp = private.CPP_WRAPPER.get() or private.STORES_CUBIN.get()
        return private.IS_AHEAD_OF_TIME.get() is not True and bool(is_for_cpp)
    except ImportError:
        # Every wrapper can call the operator itself.
        return True


def _lowered(name: str, x: Tensor, *arguments: Any, **keywords: Any) -> Any:
    """Makes a call of an operator by `lean`."""
    if _wrapper_cannot_call_lean():
        return NotImplemented
    operator, _, wanted = _JOBS[name]
    schema = getattr(operator, private.SCHEMA.name)
    given = dict(zip((parameter.name for parameter in schema.arguments[1:]), arguments, strict=False)) | keywords
    with_default = {parameter.name for parameter in schema.arguments if parameter.has_default_value()}
    tensors, symbols, constants = {}, {}, {}
    for parameter, value in given.items():
        if isinstance(value, Tensor):
            tensors[parameter] = value
        elif isinstance(value, torch.SymInt):
            symbols[parameter] = value
        elif value is not None or parameter not in with_default:
            constants[parameter] = _described(value)
    text = repr((name, constants, [*tensors, *symbols]))
    results = torch.ops.cluster_topk.lean.default(x, text, _optional_list(tensors), _optional_list(symbols))
    if wanted is not None:
        return with_placeholders(x, results, wanted(keywords))
    if len(schema.returns) > 1:
        return tuple(results)
    return results[0] if isinstance(schema.returns[0].type, torch.TensorType) else results


@lru_cache(maxsize=4096)
def _read(text: str) -> _Call:
    name, described, names = literal_eval(text)
    constants = {parameter: _READERS[kind](value) for parameter, (kind, value) in described.items()}
    return _Call(_JOBS[name], constants, names)


def _run(x: Tensor, text: str, tensors: Sequence[Tensor] | None, symbols: Sequence[int] | None) -> Any:
    job, keywords, names = _read(text)
    if names:
        keywords = keywords.copy()
        for place, operand in enumerate((*(tensors or ()), *(symbols or ()))):
            keywords[names[place]] = operand
    # Compiled code may be given a tangent that it was not traced with.
    if getattr(forward_ad, FORWARD_LEVEL) >= 0:
        return _by_the_operator(job, x, keywords)
    results = job.run(x, **keywords)
    return [results] if type(results) is Tensor else results


def _fake(x: Tensor, text: str, tensors: Sequence[Tensor] | None, symbols: Sequence[int] | None) -> Any:
    job, constants, names = _read(text)
    operands = dict(zip(names, [*(tensors or ()), *(symbols or ())], strict=True))
    return _by_the_operator(job, x, constants | operands)


def _by_the_operator(job: _Job, x: Tensor, keywords: dict[str, Any]) -> list[Tensor]:
    results = job.operator(x, **keywords)
    if job.wanted is not None:
        return [result for result, is_wanted in zip(results, job.wanted(keywords), strict=True) if is_wanted]
    return [results] if isinstance(results, Tensor) else list(results)


# Inductor would pass a parameter with a default by name, which takes longer.
_SCHEMA = "(Tensor x, str text, Tensor[]? tensors, SymInt[]? symbols) -> Tensor[]"
# `custom_op` lets a second import of the package define it anew. Its kernels are slow, so these go before them.
_definition = torch.library.custom_op("cluster_topk::lean", _run, mutates_args=(), schema=_SCHEMA)
_definition.register_fake(_fake)
_library = getattr(_definition, private.LIBRARY.name)
for _device in ("CPU", "CUDA"):
    _library.impl("lean", _run, _device)
    _library.impl("lean", torch.library.fallthrough_kernel, f"Autograd{_device}")
