"""`patch()` makes our selection torch's own kernel of `topk`, so that every `torch.topk` of the process reaches it.

With `CLUSTER_TOPK=topk`, `import torch` does that. So nothing here may import torch before it is called: this module
would be asked for `patch` while it is still being imported.
"""

import atexit
import warnings
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, NamedTuple

from .. import _native
from .._helpers.locks import lock_of
from .._helpers.versions import is_before
from .._torch import private
from . import _log, _table

__all__ = ["Counts", "Patch", "counts", "patch", "unpatch"]

# The first whose stable C interface has all that the kernel needs.
_OLDEST = (2, 10)
# The kernel reads its arguments by their places.
_SCHEMAS = (
    "aten::topk(Tensor self, SymInt k, int dim=-1, bool largest=True, bool sorted=True) "
    "-> (Tensor values, Tensor indices)",
    "aten::topk.values(Tensor self, SymInt k, int dim=-1, bool largest=True, bool sorted=True, *, "
    "Tensor(a!) values, Tensor(b!) indices) -> (Tensor(a!) values, Tensor(b!) indices)",
)


class Counts(NamedTuple):
    """The calls that have reached our kernel in this process. The replays of a CUDA graph do not."""

    served: int
    handed_back: int


class _State:
    # What `unpatch` must do. None while torch has its own kernel.
    undo: ExitStack | None = None


_state = _State()


class Patch:
    """What `patch` returns. At the end of a `with` block it unpatches, unless torch had been patched before."""

    def __init__(self, *, is_first: bool) -> None:
        self._is_first = is_first

    def __enter__(self) -> None:
        pass

    def __exit__(self, *exception: object) -> None:
        if self._is_first:
            unpatch()


def patch() -> Patch:
    """Makes `torch.topk` select with this package, on the CPU and on CUDA devices, in all threads.

    The order of the results repeats, and of equal keys those with the smaller indices win; torch may choose others. A
    call with `out` stays torch's, as does one that the package cannot serve or expects to be slower at; these get
    torch's ties. With a torch before 2.10 it logs a warning and changes nothing. No other thread may be within
    `torch.topk` during `patch` or `unpatch`.
    """
    # Outside the lock, since this import may call `patch`.
    import torch

    with lock_of(_state):
        if _state.undo is not None:
            return Patch(is_first=False)
        with ExitStack() as undo:
            try:
                _install(torch, undo)
            except RuntimeError as error:
                _log.warn_once(f"torch.topk is left as it is, in torch {torch.__version__}: {error}")
                return Patch(is_first=False)
            _state.undo = undo.pop_all()
        return Patch(is_first=True)


def unpatch() -> None:
    """Gives torch its own kernel back, however it was patched. A CUDA graph keeps what it has captured."""
    with lock_of(_state):
        undo, _state.undo = _state.undo, None
        if undo is not None:
            undo.close()


def counts() -> Counts:
    """How many calls of `torch.topk` we have served, and how many we have handed back to torch's kernel."""
    return Counts(*_native.aten_counts())


def _install(torch: Any, undo: ExitStack) -> None:
    if is_before(torch, _OLDEST):
        raise RuntimeError(f"the kernel needs torch {'.'.join(map(str, _OLDEST))} or newer")
    overloads = torch.ops.aten.topk.default, torch.ops.aten.topk.values
    if tuple(str(getattr(overload, private.SCHEMA.name)) for overload in overloads) != _SCHEMAS:
        raise RuntimeError("the operator has unknown parameters")
    # Newer versions may replace the kernel themselves, after the entry points. The last one to do so is called.
    private.NEWER_KERNELS.or_else(None)
    _table.load()
    # A build for ROCm also calls its tensors CUDA's, but has no version of it.
    for dispatch_key in ("CPU", "CUDA") if torch.version.cuda else ("CPU",):
        _register(torch, dispatch_key, undo)
    atexit.register(_log_counts)
    undo.callback(atexit.unregister, _log_counts)


def _register(torch: Any, dispatch_key: str, undo: ExitStack) -> None:
    original = torch.library.get_kernel("aten::topk", dispatch_key)
    undo.callback(_native.aten_unregister)
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "(?s).*Overriding a previously registered kernel")
        _within_torch(torch, lambda: _native.aten_register(private.EXTENSION.get(), dispatch_key))
        if _native.is_switched_on("CLUSTER_TOPK_CHECK"):
            from ._torch_check import check

            undo.callback(check(dispatch_key, original))


def _within_torch(torch: Any, call: Callable[[], None]) -> None:
    """Makes the call from within a function of torch. Only there do the warnings of C++ pass Python's filters."""
    errors: list[RuntimeError] = []

    class Length:
        def __index__(self) -> int:
            try:
                call()
            # torch would put its own in its place.
            except RuntimeError as error:
                errors.append(error)
            return 0

    # Unlike an operator, it runs alike in every mode.
    torch.Size([Length()])
    if errors:
        raise errors[0]


def _log_counts() -> None:
    served, handed_back = counts()
    _log.inform(f"torch.topk: {served} calls were served, and {handed_back} handed back to torch")
