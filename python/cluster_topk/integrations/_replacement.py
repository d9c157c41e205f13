"""A function of ours in the place of another project's: when it takes a call, and how both are compared."""

import functools
import inspect
import os
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from importlib import metadata
from typing import Any, NamedTuple

import torch
from torch import Tensor

from .. import set_dependent_launches
from . import _log

# In compiled code the line is written while the call is traced.
_warn_once = torch.compiler.assume_constant_result(_log.warn_once)
_checked: Counter[str] = Counter()
_differed: Counter[str] = Counter()
# Some routers round their scores to bfloat16.
_TOLERANCE = 1e-2


class Keys(NamedTuple):
    """What a result has selected, in rows that do not depend on its order or on its choice among ties."""

    exact: Tensor
    rounded: Tensor | None = None


class Served(NamedTuple):
    """What a function of ours returns."""

    # What the original would return.
    result: Any
    # The keys of that result or of the original's, right after the call that made it.
    keys: Callable[[Any], Keys]
    # The original's keys, if its result does not tell them.
    reference: Callable[[], Keys] | None = None


def expect(condition: Any, otherwise: str) -> None:
    """Leaves the call to the original, unless the condition holds."""
    if not condition:
        raise ValueError(otherwise)


def is_checking() -> bool:
    return os.environ.get("CLUSTER_TOPK_CHECK", "0") not in ("", "0")


def is_recorded() -> bool:
    """Whether the call goes into compiled code or a CUDA graph, where it will run with other contents."""
    return bool(
        torch.compiler.is_compiling() or (torch.cuda.is_initialized() and torch.cuda.is_current_stream_capturing())
    )


def serve(name: str, ours: Callable[..., Served], original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Calls ours, or the original if ours refuses. In a check it calls both, and returns the original's result."""
    checks = is_checking()
    try:
        expect(not (checks and is_recorded()), "CLUSTER_TOPK_CHECK cannot compare in a CUDA graph or in compiled code")
        served = ours(*args, **kwargs)
    except (TypeError, ValueError, RuntimeError, BufferError) as refusal:
        # The package has written nothing then. torch's compiler cannot format an exception.
        _warn_once(f"{name} is left to the original: {refusal.args[0] if refusal.args else type(refusal)}")
        served = None
    if served is None:
        return original(*args, **kwargs)
    if not checks:
        return served.result
    found, expected = served.keys(served.result), served.reference and served.reference()
    result = original(*args, **kwargs)
    _compare(name, found, expected or served.keys(result))
    return result


def _compare(name: str, ours: Keys, theirs: Keys) -> None:
    _checked[name] += 1
    for one, other, tolerance in zip(ours, theirs, (0.0, _TOLERANCE), strict=True):
        if one is None or other is None:
            continue
        differs = ~torch.isclose(one, other, rtol=tolerance, atol=0.0, equal_nan=True)
        if differs.any():
            _differed[name] += 1
            row, column = differs.nonzero()[0].tolist()
            _log.logger.warning(
                "cluster_topk: %s differs in %d of %d rows. Row %d has %d other keys, first %r for the original's %r",
                *(name, differs.any(-1).sum(), len(differs), row, differs[row].sum()),
                *(one[row, column].item(), other[row, column].item()),
            )
            break
    if str(_checked[name]).rstrip("0") == "1":
        _log.inform(f"{name}: {_differed[name]} of {_checked[name]} checked calls have differed")


def fits(name: str, ours: Callable[..., Served], original: Callable[..., Any]) -> bool:
    """Whether both have the same parameters. If not, it says so."""
    one, other = (
        [(each.name, each.kind, each.default) for each in inspect.signature(function).parameters.values()]
        for function in (ours, original)
    )
    if one != other:
        _log.warn_once(f"{name} is left to the original: its parameters are unknown, {inspect.signature(original)}")
    return one == other


def replaced(name: str, ours: Callable[..., Served], original: Callable[..., Any]) -> Callable[..., Any]:
    """The function that stands for the original."""

    @functools.wraps(original)
    def call(*args: Any, **kwargs: Any) -> Any:
        return serve(name, ours, original, *args, **kwargs)

    return call


def is_known(package: str, version: str, known: str) -> bool:
    """Whether a version begins with the two numbers of the one that the tests run with. If not, it says so."""
    if version.split(".")[:2] != known.split("."):
        _log.warn_once(f"{package} {version} is left as it is: the adapter knows {known}")
        return False
    return True


def install_parts(server: str, known: str, parts: Sequence[str], installers: Mapping[str, Callable[[], bool]]) -> None:
    """Installs those that the operator has named. An installer returns whether it has replaced anything."""
    if not is_known(server, metadata.version(server), known):
        return
    for part in dict.fromkeys(parts):
        if part not in installers:
            _log.warn_once(f"CLUSTER_TOPK names '{part}': it must list some of {', '.join(installers)}")
            continue
        try:
            if installers[part]():
                # As the kernels around ours are launched.
                set_dependent_launches(True)
                _log.inform(f"installed as the {part} of {server}")
        except (ImportError, AttributeError) as error:
            _log.warn_once(f"the {part} is left to {server}: {error}")
