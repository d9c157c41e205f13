"""The entry point in `torch.backends`, which every `import torch` calls, and the words of `CLUSTER_TOPK`.

It lies outside the package `cluster_topk`, whose import would cost time and could fail.
"""

import os
from collections.abc import Iterable

# The first three are for the servers' adapters.
PARTS = ("indexer", "sampler", "router", "topk")

_reported: set[str] = set()


def words_of(variable: str) -> list[str]:
    """Those that a value of `CLUSTER_TOPK` lists."""
    return [word for word in map(str.strip, variable.split(",")) if word]


def complaint(words: Iterable[str]) -> str | None:
    """A sentence on those that name no part, if there are any."""
    unknown = [f"'{word}'" for word in dict.fromkeys(words) if word not in PARTS]
    if not unknown:
        return None
    return f"CLUSTER_TOPK names {', '.join(unknown)}: it must list some of {', '.join(PARTS)}"


def new_complaint(words: Iterable[str]) -> str | None:
    """The same, but once for each word: in a server, both torch and the adapter read the variable."""
    new = [word for word in words if word not in _reported]
    _reported.update(new)
    return complaint(new)


def _warn(text: str) -> None:
    import logging

    logging.getLogger("cluster_topk").warning("cluster_topk: %s", text)


def autoload() -> None:
    """Patches `torch.topk` if `CLUSTER_TOPK` lists the part `topk`."""
    words = words_of(os.environ.get("CLUSTER_TOPK", ""))
    if text := new_complaint(words):
        _warn(text)
    if "topk" not in words:
        return
    try:
        from cluster_topk.integrations.torch import patch

        patch()
    # torch's import would end with it.
    except Exception as error:
        _warn(f"torch.topk is left as it is: {error!r}")
