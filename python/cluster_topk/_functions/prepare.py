"""The process-wide launch settings, and `prepare`, which loads kernels in advance."""

import sys
from typing import Any

from .. import _native
from .._torch.probes import current_gpu


def _gpu_index(device: Any) -> Any:
    """Returns the index of the GPU that `device` names, or None for the CPU. "cuda" means the current GPU."""
    if hasattr(device, "id"):  # a CuPy device
        return device.id
    if hasattr(device, "__index__"):
        return device
    kind, _, number = str(device).partition(":")
    if kind == "cpu":
        return None
    if kind != "cuda" or not (number or "0").isdecimal():
        raise ValueError(f"device is '{device}': it must be 'cpu', 'cuda', 'cuda:N', the number of a GPU, or a device")
    if number:
        return int(number)
    if (torch_gpu := current_gpu()) is not None:
        return torch_gpu
    if cupy := sys.modules.get("cupy"):
        return cupy.cuda.Device().id
    return 0


def set_dependent_launches(enabled: bool) -> bool:
    """Turns programmatic dependent launch on or off for the whole process, and returns the previous setting.

    When it is on, a GPU of sm_90 or newer sets up a kernel while the previous kernel in the stream is still running.
    The order of the work does not change. `cluster_topk.jax.top_k` ignores this setting.

    >>> previous = set_dependent_launches(True)
    >>> set_dependent_launches(previous)
    True

    Args:
        enabled: Whether later calls use dependent launches.
    """
    return _native.set_dependent_launches(enabled)


def set_cooperative_share(share: float | None) -> float | None:
    """Limits the fraction of the SMs that a grid-wide kernel may occupy, and returns the previous setting.

    Grid-wide, or *cooperative*, kernels spread a few long rows or a large sort over the whole GPU. A limit leaves SMs
    free for concurrent work. You do not need a limit to prevent a deadlock, because these kernels only use free SMs.

    >>> previous = set_cooperative_share(0.5)
    >>> set_cooperative_share(previous)
    0.5

    The setting applies to all later calls in the process, including the patched `torch.topk`, the adapters and
    `cluster_topk.jax.top_k`. It appears in the output of `plan`. It does not affect results, or CUDA graphs that are
    already captured. A different limit may need different kernels, so use the same limit when you warm up a call and
    when you capture it.

    Args:
        share: A fraction from 0 to 1. With 0, blocks only cooperate within a cluster. None restores the default, which
            is the value of `CLUSTER_TOPK_COOPERATIVE_SHARE`, or 1 if that variable is not set.

    Raises:
        ValueError, TypeError: `share` is invalid. An invalid `CLUSTER_TOPK_COOPERATIVE_SHARE` makes GPU calls fail
            instead.
    """
    return _native.set_cooperative_share(share)


def set_max_cluster_width(width: int | None) -> int | None:
    """Limits the number of thread blocks in a cluster, and returns the previous setting.

    A cluster starts only when one GPC has room for all of its blocks. If another kernel, such as an NCCL collective,
    holds many SMs for a long time, a wide cluster can stall until that kernel ends. Narrower clusters need less room,
    but make calls on a few long rows slower. With a width of 1, a block needs no more than one free SM.

    >>> previous = set_max_cluster_width(4)
    >>> set_max_cluster_width(previous)
    4

    The setting applies to the same calls as `set_cooperative_share`, and likewise does not affect results or captured
    CUDA graphs. `plan` shows the widest cluster that a call launches.

    Args:
        width: An integer from 1 to 8. None restores the default, which is the value of
            `CLUSTER_TOPK_MAX_CLUSTER_WIDTH`, or 8 if that variable is not set.

    Raises:
        ValueError, TypeError: `width` is invalid. An invalid `CLUSTER_TOPK_MAX_CLUSTER_WIDTH` makes GPU calls fail
            instead.
    """
    return _native.set_max_cluster_width(width)


def prepare(dtype: Any, device: Any) -> None:
    """Loads every kernel that a call with this dtype can need, for any shape and options.

    Afterwards, any such call on that device can be captured in a CUDA graph without a warm-up. `prepare` can take
    minutes if the driver has to compile the kernels from PTX; `plan` shows whether it does. In that case a warm-up call
    is faster, because it loads only the kernels that it needs. On the CPU, `prepare` starts the worker threads.

    >>> prepare("float32", "cpu")

    Args:
        dtype: The dtype of the keys or logits, from PyTorch, NumPy or CuPy, or its name.
        device: A PyTorch or CuPy device, its name, or the number of a GPU. "cuda" means the current GPU.
    """
    _native.prepare(getattr(dtype, "__name__", str(dtype)).removeprefix("torch."), _gpu_index(device))
