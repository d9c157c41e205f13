"""`route` of a `DTensor`."""

import math
from typing import Any

import torch
from torch import Tensor

from ..calls.operands import wrap_dim
from ..probes import is_compiling
from .agreement import gather_full
from .arguments import LocalCalls, expect_no_outputs, make_rows, to_tensor
from .order import in_default_order
from .rows import Rows
from .strided import call_eagerly, is_strided

_ARRAY_ARGUMENTS = ("bias", "padding", "unpadded_tokens")


def _local_token_count(rows: Rows, count: Tensor) -> Tensor:
    """Returns how many of the batch's first `count` tokens are on this rank.

    A shard keeps the order of the batch, so these tokens also come first in the shard, and a count describes them.
    """
    token_indices = torch.arange(math.prod(rows.shape), device=rows.keys.device).view(rows.shape)
    return (rows.local_entries("the tokens", token_indices) < count.long()).sum().to(count.dtype)


def route(calls: LocalCalls, logits: Any, arguments: dict[str, Any]) -> list[Any]:
    if is_compiling() and is_strided(logits.placements):
        return list(call_eagerly(route, calls, logits, arguments))
    expect_no_outputs({"out": arguments["out"]})
    rows = make_rows(in_default_order(logits), wrap_dim(logits, -1))
    local_args = {name: gather_full(value) for name, value in arguments.items() if name not in _ARRAY_ARGUMENTS}
    local_args["bias"] = rows.to_full(arguments["bias"])
    padding = arguments["padding"]
    if rows.is_batch_sharded and padding is not None:
        local_args["padding"] = rows.local_entries("padding", to_tensor(rows, "padding", padding, "bool"))
    else:
        local_args["padding"] = rows.to_full(padding)
    count = local_args["unpadded_tokens"] = rows.to_full(arguments["unpadded_tokens"])
    # The local call rejects a count that is not a 0-d tensor.
    if rows.is_batch_sharded and isinstance(count, Tensor) and count.dim() == 0:
        local_args["unpadded_tokens"] = _local_token_count(rows, count)
    return [rows.to_dtensor(part) for part in calls.route(rows.keys, local_args)]
