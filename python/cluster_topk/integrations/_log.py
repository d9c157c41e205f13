"""What the adapters tell the operator."""

import logging
import re
import time
from collections.abc import Callable, Hashable
from typing import Any

from .._frameworks import looked_up
from .._torch.probes import is_compiling

# vLLM shows only what its own loggers say, so its adapter replaces this one.
logger = logging.getLogger("cluster_topk")
_said: set[Hashable] = set()


def is_new(subject: Hashable) -> bool:
    """True the first time that it is asked about a subject."""
    if subject in _said:
        return False
    _said.add(subject)
    return True


def warn(text: str) -> None:
    logger.warning("cluster_topk: %s", text)


def warn_once(text: str) -> None:
    """Texts that differ only in their numbers count as one."""
    if is_new(re.sub(r"\d+", "", text)):
        warn(text)


def inform(text: str) -> None:
    logger.info("cluster_topk: %s", text)


def announce(name: str) -> None:
    """SGLang sets its log up after the plugins are installed, and a model may never reach what they have replaced."""
    if is_new(name):
        inform(f"{name} has served its first call")


def compile_once(what: tuple[Any, ...], like: Any, prepare: Callable[[], object]) -> bool:
    """Lets `prepare` load the kernels for `what` on the GPU of `like`, once. False if that cannot be done now."""
    if is_compiling():
        return False
    key = what, like.device
    if key in _said or str(like.device) == "cpu":
        return True
    if looked_up("x", like).is_capturing(like):
        return False
    inform(f"loading the kernels of {', '.join(map(str, what))} on {like.device}")
    began = time.perf_counter()
    prepare()
    _said.add(key)
    inform(f"loaded in {time.perf_counter() - began:.1f} s")
    return True


def steps(most: int) -> list[int]:
    """The sizes to load kernels for: four numbers in each power of two."""
    sizes = {most}
    for power in range(most.bit_length()):
        sizes.update(min(2**power * quarters // 4, most) for quarters in (4, 5, 6, 7))
    return sorted(sizes)
