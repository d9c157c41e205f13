"""The `torch.backends` entry point, which every `import torch` calls, and the parser of the variable `CLUSTER_TOPK`.

This is a separate package, because importing `cluster_topk` would slow down every `import torch`, and could fail.
"""

import os
from collections.abc import Iterable

# The words that `CLUSTER_TOPK` may list. "topk" patches `torch.topk`. The others enable the server adapters.
PARTS = ("indexer", "sampler", "router", "topk")

_seen_words: set[str] = set()


def words_of(variable: str) -> list[str]:
    """Splits a value of `CLUSTER_TOPK` into its comma-separated words."""
    return [word for word in map(str.strip, variable.split(",")) if word]


def complaint(words: Iterable[str]) -> str | None:
    """Returns a message about the `words` that are not in `PARTS`, or None if all are valid."""
    unknown = [f"'{word}'" for word in dict.fromkeys(words) if word not in PARTS]
    if not unknown:
        return None
    return f"CLUSTER_TOPK names {', '.join(unknown)}: it must list some of {', '.join(PARTS)}"


def new_complaint(words: Iterable[str]) -> str | None:
    """Like `complaint`, but reports each word only once. In a server, `autoload` and the adapter both check them."""
    new = [word for word in words if word not in _seen_words]
    _seen_words.update(new)
    return complaint(new)


def _warn(text: str) -> None:
    import logging

    logging.getLogger("cluster_topk").warning("cluster_topk: %s", text)


def autoload() -> None:
    """Patches `torch.topk` if `CLUSTER_TOPK` lists "topk", and warns about unknown words."""
    words = words_of(os.environ.get("CLUSTER_TOPK", ""))
    if text := new_complaint(words):
        _warn(text)
    if "topk" not in words:
        return
    try:
        from cluster_topk.integrations.torch import patch

        patch()
    # An exception that escaped from here would make `import torch` fail.
    except Exception as error:
        _warn(f"torch.topk is left as it is: {error!r}")
