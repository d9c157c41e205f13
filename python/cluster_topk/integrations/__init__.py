"""Adapters that put the package into transformers, SGLang and vLLM. Each is imported only when it is used.

The servers call the entry points here in each of their processes. These do nothing unless `CLUSTER_TOPK` is set.
"""

import importlib
import os


def _install(server: str) -> None:
    if parts := [part.strip() for part in os.environ.get("CLUSTER_TOPK", "").split(",") if part.strip()]:
        importlib.import_module(f"{__name__}.{server}").install(parts)


def sglang_plugin() -> None:
    """The entry point in `sglang.srt.plugins`."""
    _install("sglang")


def vllm_plugin() -> None:
    """The entry point in `vllm.general_plugins`."""
    _install("vllm")
