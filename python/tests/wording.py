"""Finds what a text of the package has left of Rust, and of the library's names for things."""

import re
from typing import Any

import pytest

_RUST = re.compile(
    r"""
    \d\.\.=?-?\d                                    # a range
    | \b[A-Z]\w+::\w | \b(Some|Ok|Err)\(            # a path, a variant
    | \b([iu](8|16|32|64|size)|b?f(16|32|64))\b     # a type
    | \b([Ss]egments?|pitch|key\ buffer|buffer\ of|output\ of)\b
    | \b(min|top)-p\ (is|of)\b                      # not the keyword
    | \bor\ \w+\ or\ \w+\b
    """,
    re.VERBOSE,
)
_raises = pytest.raises


def words_of_rust(text: str) -> list[str]:
    return [found[0] for found in _RUST.finditer(text)]


class Raises:
    """`pytest.raises`, which also fails if the package has raised the exception in such words.

    It is no generator, whose frame would join the traceback in a cycle, and so keep the call's arrays alive.
    """

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        self.context = _raises(*arguments, **keywords)

    def __enter__(self) -> Any:
        self.caught = self.context.__enter__()
        return self.caught

    def __exit__(self, *raised: Any) -> bool:
        if not self.context.__exit__(*raised):
            return False
        # The native module has no frames, so the last one is that of its caller. torch's own errors name C++.
        origin = self.caught.traceback[-1].frame.f_globals.get("__name__", "")
        if origin.partition(".")[0] == "cluster_topk":
            assert not words_of_rust(str(self.caught.value)), self.caught.value
        return True
