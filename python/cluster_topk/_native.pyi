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
def forget_threads() -> None: ...
