"""The choice of experts."""

from typing import Any

import torch
from torch import Tensor

from .. import Routed, route
from ._comparison import Keys
from ._log import compile_once
from ._replacement import expect


def routed(logits: Tensor, k: int, *, groups: int, best_groups: int, scale: float, to_sum: bool, **more: Any) -> Routed:
    """`route`, with weights that are scaled `to_sum` or by a factor."""
    # In compiled code the package would refuse these only when the call runs.
    expect(logits.dim() == 2, "the logits must have two dimensions")
    expect(logits.dtype in (torch.float32, torch.float16, torch.bfloat16), "the logits must have 16 or 32 bits")
    experts = logits.shape[1]
    expect(experts <= 1024 and k <= 32 and groups <= 32, "it has more than 1,024 experts, or a k or groups above 32")
    if groups <= 1:
        groups = best_groups = 1
    # The originals add the two best scores of a group.
    expect(groups == 1 or experts >= 2 * groups, "a group must have two experts")
    expect(k <= experts // groups * best_groups, "the best groups must have k experts")

    def prepare() -> None:
        route(logits.new_zeros(experts), k, activation="identity", groups=groups, best_groups=best_groups)

    if not torch.compiler.is_compiling():
        compile_once(("the router", f"{experts} experts", f"{best_groups} of {groups} groups"), logits, prepare)
    more["weight_sum" if to_sum else "weight_factor"] = float(scale)
    return route(logits, k, groups=groups, best_groups=best_groups, **more)


def keys_of(logits: Tensor, bias: Tensor | None, weights: Tensor, experts: Tensor) -> Keys:
    """The logits and the biases of each token's experts, and their weights. Padding has none."""
    experts = (experts.view(torch.int32) if experts.dtype == torch.uint32 else experts).long()
    places = experts.clamp(0, logits.shape[1] - 1)

    def ordered(each: Tensor) -> Tensor:
        return each.double().where(experts >= 0, -torch.inf).sort(descending=True).values

    selected = [logits.gather(1, places), *(() if bias is None else (bias[places],))]
    return Keys(torch.cat([ordered(each) for each in selected], 1), ordered(weights))
