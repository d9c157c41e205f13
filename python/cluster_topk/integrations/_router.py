"""The *router*, which chooses each token's experts in a mixture-of-experts layer."""

from typing import Any

import torch
from torch import Tensor

from .. import Routed, route
from ._comparison import ComparableKeys
from ._log import prepare_once
from ._replacement import fall_back_unless


def route_tokens(
    logits: Tensor, k: int, *, groups: int, best_groups: int, scale: float, renormalize: bool, **options: Any
) -> Routed:
    """Calls `route`. With `renormalize`, each token's weights sum to `scale`. Otherwise they are multiplied by it."""
    # Check these limits here. In compiled code, `route` would reject them only at run time, too late for a fallback.
    fall_back_unless(logits.dim() == 2, "the logits must have two dimensions")
    fall_back_unless(
        logits.dtype in (torch.float32, torch.float16, torch.bfloat16), "the logits must have 16 or 32 bits"
    )
    experts = logits.shape[1]
    fall_back_unless(
        experts <= 1024 and k <= 32 and groups <= 32, "it has more than 1,024 experts, or a k or groups above 32"
    )
    if groups <= 1:
        groups = best_groups = 1
    # The servers' routers that we replace score a group by the sum of its two best experts.
    fall_back_unless(groups == 1 or experts >= 2 * groups, "a group must have two experts")
    fall_back_unless(k <= experts // groups * best_groups, "the best groups must have k experts")

    def prepare() -> None:
        route(logits.new_zeros(experts), k, activation="identity", groups=groups, best_groups=best_groups)

    if not torch.compiler.is_compiling():
        prepare_once(("the router", f"{experts} experts", f"{best_groups} of {groups} groups"), logits, prepare)
    options["weight_sum" if renormalize else "weight_factor"] = float(scale)
    return route(logits, k, groups=groups, best_groups=best_groups, **options)


def router_keys(logits: Tensor, bias: Tensor | None, weights: Tensor, experts: Tensor) -> ComparableKeys:
    """Returns the logits, biases and weights of each token's experts, for `CLUSTER_TOPK_CHECK`. Padding gives -inf."""
    experts = (experts.view(torch.int32) if experts.dtype == torch.uint32 else experts).long()
    columns = experts.clamp(0, logits.shape[1] - 1)

    def sorted_rows(values: Tensor) -> Tensor:
        return values.double().where(experts >= 0, -torch.inf).sort(descending=True).values

    selected = [logits.gather(1, columns), *(() if bias is None else (bias[columns],))]
    return ComparableKeys(torch.cat([sorted_rows(values) for values in selected], 1), sorted_rows(weights))
