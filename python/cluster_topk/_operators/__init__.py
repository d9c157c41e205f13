"""torch's operators, and the calls that go through them. Imported when a call first needs one."""

from collections.abc import Callable
from typing import Any

from . import merging, routing, sampling, selection, sparse

__all__ = ["JOBS", "merging", "selection", "sparse"]

JOBS: dict[str, Callable[..., Any]] = {
    "sample": sampling.sample,
    "filter_logits": sampling.filter_logits,
    "route": routing.route,
    "merge": merging.merge,
}
