"""Adapters that plug the package into PyTorch, transformers, SGLang and vLLM. Each is imported only when it is used.

SGLang and vLLM call the entry points below in each of their processes. The entry points do nothing unless
`CLUSTER_TOPK` is set. See `docs/integrations.md`.
"""

import importlib
import logging
import os

from _cluster_topk_autoload import words_of


def _install(server: str, logger: str) -> None:
    # `import torch` has installed the part `topk`.
    parts = [part for part in words_of(os.environ.get("CLUSTER_TOPK", "")) if part != "topk"]
    if not parts:
        return
    try:
        adapter = importlib.import_module(f"{__name__}.{server}")
        # A call would import the operators only when it needs them, in the midst of serving.
        importlib.import_module("cluster_topk.ops")
        adapter.install(parts)
    # A new torch may lack a private name that the package imports, and vLLM would end with the error.
    except Exception as error:
        logging.getLogger(logger).warning("cluster_topk: %s is left as it is: %r", server, error)


def sglang_plugin() -> None:
    """The entry point in `sglang.srt.plugins`."""
    _install("sglang", logger="cluster_topk")


def vllm_plugin() -> None:
    """The entry point in `vllm.general_plugins`."""
    # vLLM shows only what its own loggers say.
    _install("vllm", logger="vllm.cluster_topk")
