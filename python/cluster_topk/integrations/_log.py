"""What the adapters tell the operator."""

import logging
import re
import time
from collections.abc import Callable, Hashable
from typing import Any

from .._frameworks import is_compiling, looked_up

# vLLM shows only what its own loggers say, so its adapter replaces this one.
logger = logging.getLogger("cluster_topk")
_said: set[Hashable] = set()


def warn_once(text: str) -> None:
    """Texts that differ only in their numbers count as one."""
    if (kind := re.sub(r"\d+", "", text)) not in _said:
        _said.add(kind)
        logger.warning("cluster_topk: %s", text)


def inform(text: str) -> None:
    logger.info("cluster_topk: %s", text)


def announce(name: str) -> None:
    """SGLang sets its log up after the plugins are installed, and a model may never reach what they have replaced."""
    if name not in _said:
        _said.add(name)
        inform(f"{name} has served its first call")


def compile_once(what: tuple[Any, ...], like: Any, prepare: Callable[[], object]) -> bool:
    """Lets `prepare` load the kernels for `what` on the GPU of `like`, once. False if that cannot be done now."""
    if is_compiling():
        return False
    if (key := (what, like.device)) in _said or str(like.device) == "cpu":
        return True
    if looked_up("x", like).is_capturing(like):
        return False
    inform(f"compiling the kernels of {', '.join(map(str, what))} on {like.device}")
    began = time.perf_counter()
    prepare()
    _said.add(key)
    inform(f"compiled in {time.perf_counter() - began:.1f} s")
    return True


def steps(most: int) -> list[int]:
    """The sizes to compile for: four numbers in each power of two."""
    return sorted(
        {most, *(min(step << shift >> 2, most) for shift in range(most.bit_length()) for step in range(4, 8))}
    )
