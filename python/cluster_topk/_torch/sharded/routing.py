"""`route` of a `DTensor`."""

import math
from typing import Any

import torch
from torch import Tensor

from ..calls.operands import wrap_dim
from ..probes import is_compiling
from .agreement import gathered
from .arguments import LocalCalls, expect_no_outputs, make_rows, to_tensor
from .order import in_default_order
from .rows import Rows
from .strided import is_strided, outside_the_graph

_ARRAYS = ("bias", "padding", "unpadded_tokens")


def _own_count(rows: Rows, count: Tensor) -> Tensor:
    """How many of the first `count` tokens this rank has. They are its first ones, too."""
    places = torch.arange(math.prod(rows.shape), device=rows.keys.device).view(rows.shape)
    return (rows.own("the tokens", places) < count.long()).sum().to(count.dtype)


def route(local: LocalCalls, logits: Any, arguments: dict[str, Any]) -> list[Any]:
    if is_compiling() and is_strided(logits.placements):
        return list(outside_the_graph(route, local, logits, arguments))
    expect_no_outputs({"out": arguments["out"]})
    rows = make_rows(in_default_order(logits), wrap_dim(logits, -1))
    own = {name: gathered(value) for name, value in arguments.items() if name not in _ARRAYS}
    own["bias"] = rows.whole(arguments["bias"])
    padding = arguments["padding"]
    if rows.are_divided and padding is not None:
        own["padding"] = rows.own("padding", to_tensor(rows, "padding", padding, "bool"))
    else:
        own["padding"] = rows.whole(padding)
    count = own["unpadded_tokens"] = rows.whole(arguments["unpadded_tokens"])
    # The local call refuses any other form.
    if rows.are_divided and isinstance(count, Tensor) and count.dim() == 0:
        own["unpadded_tokens"] = _own_count(rows, count)
    return [rows.joined(part) for part in local.route(rows.keys, own)]
