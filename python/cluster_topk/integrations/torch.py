"""Replaces PyTorch's `topk` kernel with ours, for every `torch.topk` call in the process. See `docs/patch.md`.

With `CLUSTER_TOPK=topk`, `import torch` calls `patch()`. This module must therefore not import torch at the top level,
or torch would ask for `patch` while this module is still being imported.
"""

import atexit
import warnings
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, NamedTuple

from .. import _native
from .._helpers.locks import get_lock
from .._helpers.versions import is_before
from .._torch import private
from . import _log, _tuning_table

__all__ = ["Counts", "Patch", "counts", "patch", "unpatch"]

# The first version whose stable C interface has everything that our kernel needs.
_MIN_TORCH_VERSION = (2, 10)
# The schemas that our kernel expects. It reads its arguments by position, so any other schema is rejected.
_SCHEMAS = (
    "aten::topk(Tensor self, SymInt k, int dim=-1, bool largest=True, bool sorted=True) "
    "-> (Tensor values, Tensor indices)",
    "aten::topk.values(Tensor self, SymInt k, int dim=-1, bool largest=True, bool sorted=True, *, "
    "Tensor(a!) values, Tensor(b!) indices) -> (Tensor(a!) values, Tensor(b!) indices)",
)


class Counts(NamedTuple):
    """The number of `torch.topk` calls that ran our kernel (`served`) or fell back to PyTorch's (`handed_back`).

    The counts cover the whole process. Replays of a CUDA graph are not counted.
    """

    served: int
    handed_back: int


class _State:
    # The callbacks that `unpatch` must run, or None while torch is not patched.
    undo: ExitStack | None = None


_state = _State()


class Patch:
    """The context manager that `patch` returns. It unpatches on exit, unless PyTorch was already patched before."""

    def __init__(self, *, is_first: bool) -> None:
        self._is_first = is_first

    def __enter__(self) -> None:
        pass

    def __exit__(self, *exception: object) -> None:
        if self._is_first:
            unpatch()


def patch() -> Patch:
    """Makes `torch.topk` run our kernel, on the CPU and on CUDA, in all threads.

    The order of the results is deterministic, and ties go to the smaller index. PyTorch's kernel may break ties
    differently. A call still falls back to PyTorch's kernel if it has `out`, if our kernel does not support it, or if
    our kernel would be slower. With a PyTorch older than 2.10, `patch` logs a warning and changes nothing.

    >>> import torch
    >>> with patch():
    ...     torch.tensor([3.0, 9.0, 4.0]).topk(2).indices.tolist()
    [1, 2]

    Without a `with` block, the patch stays until `unpatch`. Do not call `patch` or `unpatch` while another thread is
    inside `torch.topk`.
    """
    # Import before taking the lock, because `import torch` may itself call `patch`.
    import torch

    with get_lock(_state):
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
    """Restores PyTorch's own kernel, no matter how the patch was installed. Captured CUDA graphs are not affected."""
    with get_lock(_state):
        undo, _state.undo = _state.undo, None
        if undo is not None:
            undo.close()


def counts() -> Counts:
    """Returns how many `torch.topk` calls have run our kernel, and how many have fallen back to PyTorch's."""
    return Counts(*_native.aten_counts())


def _install(torch: Any, undo: ExitStack) -> None:
    """Registers our kernels, and adds the steps that remove them to `undo`. Raises a RuntimeError on failure."""
    if is_before(torch, _MIN_TORCH_VERSION):
        raise RuntimeError(f"the kernel needs torch {'.'.join(map(str, _MIN_TORCH_VERSION))} or newer")
    overloads = torch.ops.aten.topk.default, torch.ops.aten.topk.values
    if tuple(str(getattr(overload, private.SCHEMA.name)) for overload in overloads) != _SCHEMAS:
        raise RuntimeError("the operator has unknown parameters")
    # Newer versions of torch have a module that may override `topk` too, and the last registration wins. With
    # `CLUSTER_TOPK=topk`, we run before `import torch` reaches that module, so this lookup imports it now.
    private.NEWER_KERNELS.or_else(None)
    _tuning_table.load()
    # A ROCm build also uses the dispatch key "CUDA", but its `torch.version.cuda` is None.
    for dispatch_key in ("CPU", "CUDA") if torch.version.cuda else ("CPU",):
        _register(torch, dispatch_key, undo)
    atexit.register(_log_counts)
    undo.callback(atexit.unregister, _log_counts)


def _register(torch: Any, dispatch_key: str, undo: ExitStack) -> None:
    """Registers our kernel for one dispatch key, and the comparison with torch's if `CLUSTER_TOPK_CHECK` is on."""
    original = torch.library.get_kernel("aten::topk", dispatch_key)
    undo.callback(_native.aten_unregister)
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "(?s).*Overriding a previously registered kernel")
        _call_inside_torch(torch, lambda: _native.aten_register(private.EXTENSION.get(), dispatch_key))
        if _native.is_switched_on("CLUSTER_TOPK_CHECK"):
            from ._torch_check import install_comparison

            undo.callback(install_comparison(dispatch_key, original))


def _call_inside_torch(torch: Any, call: Callable[[], None]) -> None:
    """Runs `call` inside a torch function, because only there do C++ warnings go through Python's filters."""
    errors: list[RuntimeError] = []

    class CallingIndex:
        def __index__(self) -> int:
            try:
                call()
            # Save the error, because torch would replace it with its own.
            except RuntimeError as error:
                errors.append(error)
            return 0

    # `torch.Size` calls `__index__`. Unlike an operator, it behaves the same under every torch mode.
    torch.Size([CallingIndex()])
    if errors:
        raise errors[0]


def _log_counts() -> None:
    served, handed_back = counts()
    _log.info(f"torch.topk: {served} calls were served, and {handed_back} handed back to torch")
