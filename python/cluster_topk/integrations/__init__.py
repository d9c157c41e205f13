"""Adapters that plug the package into PyTorch, transformers, SGLang and vLLM. Each is imported only when it is used.

SGLang and vLLM call the entry points below in each of their processes. The entry points do nothing unless
`CLUSTER_TOPK` is set. See `docs/integrations.md`.
"""

import importlib
import logging
import os

from _cluster_topk_autoload import words_of


def _install(server: str, logger_name: str) -> None:
    # `CLUSTER_TOPK` lists the *parts* to install. The part `topk` patches `torch.topk`, and `import torch` installs it.
    parts = [part for part in words_of(os.environ.get("CLUSTER_TOPK", "")) if part != "topk"]
    if not parts:
        return
    try:
        adapter = importlib.import_module(f"{__name__}.{server}")
        # Import the torch operators now. Otherwise the first call that needs them would do so, and delay a request.
        importlib.import_module("cluster_topk.ops")
        adapter.install(parts)
    # A new version of torch may lack a private name that the package imports, and vLLM would exit on that error.
    except Exception as error:
        logging.getLogger(logger_name).warning("cluster_topk: %s is left as it is: %r", server, error)


def sglang_plugin() -> None:
    """The entry point in `sglang.srt.plugins`."""
    _install("sglang", logger_name="cluster_topk")


def vllm_plugin() -> None:
    """The entry point in `vllm.general_plugins`."""
    # vLLM shows only the messages of loggers below `vllm`.
    _install("vllm", logger_name="vllm.cluster_topk")
