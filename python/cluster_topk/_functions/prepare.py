"""Which kernels calls use, and their loading ahead of the calls."""

import sys
from typing import Any

from .. import _native
from .._torch.probes import current_gpu


def _ordinal(device: Any) -> Any:
    """The number of a GPU, or None for the CPU."""
    if hasattr(device, "id"):  # of CuPy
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
    if (of_torch := current_gpu()) is not None:
        return of_torch
    if cupy := sys.modules.get("cupy"):
        return cupy.cuda.Device().id
    return 0


def set_dependent_launches(enabled: bool) -> bool:
    """Turns programmatic dependent launch on or off for all later calls of the process, and returns what it was.

    From sm_90 on a GPU then sets a kernel up while the one before it in the stream still runs. The order of all work
    is the same. `cluster_topk.jax.top_k` ignores this setting.
    """
    return _native.set_dependent_launches(enabled)


def set_cooperative_share(share: float | None) -> float | None:
    """Limits how many SMs a cooperative kernel may occupy, and returns the previous setting.

    Cooperative kernels spread a few long rows, or the sort of many items, over the whole GPU. A limit leaves SMs to
    work that runs concurrently. It is not needed to prevent a deadlock, since these kernels use only the SMs that are
    free.

    The setting applies to all later calls of the process, including the patched `torch.topk`, the adapters and
    `cluster_topk.jax.top_k`, and `plan` shows it. It overrides the variable `CLUSTER_TOPK_COOPERATIVE_SHARE`. Results
    stay the same, and a CUDA graph keeps what it has captured. A call may need other kernels under another limit, so
    warm it up under the limit that you capture it with.

    Args:
        share: The fraction of the GPU's SMs, from 0 to 1. With 0, no blocks cooperate outside a cluster. None restores
            the default, which is the variable's value, or else 1.

    Raises:
        ValueError, TypeError: For anything else. With such a value in the variable, calls on a GPU fail.
    """
    return _native.set_cooperative_share(share)


def prepare(dtype: Any, device: Any) -> None:
    """Loads every kernel that a call with keys or logits of this dtype can need, whatever its shape and options.

    Any later call on that device can then be captured into a CUDA graph without a warm-up. Where the driver must
    compile the kernels, as `plan` tells, expect it to take minutes; a warm-up call loads only its own kernels.
    On the CPU it starts the threads.

    Args:
        dtype: One of torch, NumPy or CuPy, or its name.
        device: One of torch or CuPy, its name, or the number of a GPU. "cuda" is the current one.
    """
    _native.prepare(getattr(dtype, "__name__", str(dtype)).removeprefix("torch."), _ordinal(device))
