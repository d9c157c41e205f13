"""Invalidates torch's compile cache when the package's source changes.

The cache key only names the operators that a program calls, but the cached value contains derivatives that were traced
from our source. A cached program would therefore keep a wrong derivative even after an upgrade has fixed it.
"""

from functools import cache
from hashlib import sha256
from importlib.resources import files
from typing import Any

import torch

from ..._helpers.versions import is_before
from .. import private


def _read_sources(folder: Any) -> list[bytes]:
    sources = []
    for entry in sorted(folder.iterdir(), key=lambda entry: entry.name):
        if entry.is_dir():
            sources += _read_sources(entry)
        elif entry.name.endswith(".py"):
            sources.append(entry.read_bytes())
    return sources


@cache
def _source_tag() -> str:
    return "+cluster_topk-" + sha256(b"\0".join(_read_sources(files("cluster_topk")))).hexdigest()


def add_source_to_cache_key() -> None:
    """Adds a hash of the package's source to the key of torch's compile cache.

    This must run in every trace, since a program may set its own tag, and newer torch versions keep a tag per thread.
    """
    config = private.INDUCTOR_CONFIG.get()
    versions = getattr(config, private.CACHE_VERSIONS.name, None)
    if isinstance(versions, dict):
        if versions.get("cluster_topk") != _source_tag():
            setattr(config, private.CACHE_VERSIONS.name, {**versions, "cluster_topk": _source_tag()})
    # Before 2.6, torch has no cache tag, and by default does not cache derivatives.
    elif not is_before(torch, (2, 6)):
        from torch.compiler import config as public_config

        # The tag is only a fallback: changing it also makes torch miss its saved profile of a job's dynamic shapes.
        if _source_tag() not in public_config.cache_key_tag:
            public_config.cache_key_tag += _source_tag()
