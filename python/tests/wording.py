"""Finds what a text of the package has left of Rust, and of the library's names for things."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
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


@contextmanager
def raises(*arguments: Any, **keywords: Any) -> Iterator[Any]:
    """`pytest.raises`, which also fails if the package has raised the exception in such words."""
    with _raises(*arguments, **keywords) as caught:
        yield caught
    # The native module has no frames, so the last one is that of its caller. torch's own errors name C++.
    origin = caught.traceback[-1].frame.f_globals.get("__name__", "")
    if origin.partition(".")[0] == "cluster_topk":
        assert not words_of_rust(str(caught.value)), caught.value
