from typing import Any

from ._frameworks import Framework
from ._options import Options

VERSION: str

def topk(
    adapter: Framework,
    x: Any,
    k: int,
    dim: int,
    largest: bool,
    sorted: bool,
    out: tuple[Any, Any] | None,
    options: Options,
    only_plans: bool,
) -> Any: ...
def sample(
    adapter: Framework,
    logits: Any,
    k: int,
    ks: Any,
    mask: Any,
    draw: tuple[Any, Any],
    filters: tuple[Any, Any, Any],
    with_survivors: bool,
    /,
) -> list[Any]: ...
def route(
    adapter: Framework,
    logits: Any,
    numbers: tuple[int, int, int],
    words: tuple[str, str],
    scales: tuple[float | None, float | None],
    arrays: tuple[Any, Any],
    /,
) -> list[Any]: ...
def merge(
    adapter: Framework, values: Any, ids: Any, id_offsets: Any, k: int, largest: bool, nans: str, /
) -> list[Any]: ...
def accumulate(
    adapter: Framework,
    x: Any,
    arrays: tuple[Any, Any],
    so_far: tuple[Any, Any] | None,
    next_id: int,
    k: int,
    largest: bool,
    nans: str,
    /,
) -> list[Any]: ...
def forget_threads() -> None: ...
