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


def compile_once(what: tuple[Any, ...], like: Any, prepare: Callable[[], object]) -> None:
    """Lets `prepare` load the kernels for `what` on the GPU of `like`, unless that is done or cannot be done now."""
    if is_compiling() or (key := (what, like.device)) in _said:
        return
    if str(like.device) != "cpu" and not looked_up("x", like).is_capturing(like):
        inform(f"compiling the kernels of {', '.join(map(str, what))} on {like.device}")
        began = time.perf_counter()
        prepare()
        _said.add(key)
        inform(f"compiled in {time.perf_counter() - began:.1f} s")
