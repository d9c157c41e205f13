"""The adapters' log, and the one-time loading of kernels, which is reported in that log."""

import logging
import re
import time
from collections.abc import Callable, Hashable
from typing import Any

from .._frameworks import cached_framework
from .._torch.probes import is_compiling

# vLLM shows only the messages of loggers below `vllm`, so its adapter replaces this logger.
logger = logging.getLogger("cluster_topk")
# The subjects that have been logged, including the kernels that `prepare_once` has loaded.
_logged: set[Hashable] = set()


def is_first_time(subject: Hashable) -> bool:
    """Records `subject`, and returns whether this is the first call with that subject."""
    if subject in _logged:
        return False
    _logged.add(subject)
    return True


def warn(text: str) -> None:
    logger.warning("cluster_topk: %s", text)


def warn_once(text: str) -> None:
    """Logs a warning, unless an earlier one had the same text apart from its numbers."""
    if is_first_time(re.sub(r"\d+", "", text)):
        warn(text)


def info(text: str) -> None:
    logger.info("cluster_topk: %s", text)


def log_first_call(name: str) -> None:
    """Logs that the replaced function `name` has run, the first time that it does.

    The message at installation is not enough: SGLang configures its logging only after it has installed the plugins,
    and a model may never call the replaced function.
    """
    if is_first_time(name):
        info(f"{name} has served its first call")


def prepare_once(description: tuple[Any, ...], like: Any, prepare: Callable[[], object]) -> bool:
    """Calls `prepare` to load kernels on the GPU of `like`, once for each `description` and GPU.

    `description` holds phrases that name the kernels in the log. Returns False if the kernels cannot be loaded now,
    because the call is being compiled or captured in a CUDA graph.
    """
    if is_compiling():
        return False
    key = description, like.device
    if key in _logged or str(like.device) == "cpu":
        return True
    if cached_framework("x", like).is_capturing(like):
        return False
    info(f"loading the kernels of {', '.join(map(str, description))} on {like.device}")
    start = time.perf_counter()
    prepare()
    _logged.add(key)
    info(f"loaded in {time.perf_counter() - start:.1f} s")
    return True


def sizes_to_prepare(max_size: int) -> list[int]:
    """Returns the row counts or lengths for which to load kernels: four for each power of two, up to `max_size`."""
    sizes = {max_size}
    for power in range(max_size.bit_length()):
        sizes.update(min(2**power * quarters // 4, max_size) for quarters in (4, 5, 6, 7))
    return sorted(sizes)
