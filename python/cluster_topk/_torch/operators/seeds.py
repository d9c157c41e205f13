"""The seeds of the items of `vmap`.

With `randomness="different"`, items that share their seeds get others from torch's generator. That also keeps the
chunks of a batch apart, which a rule cannot tell from one another.
"""

from contextlib import nullcontext

import torch
from torch import Tensor

from .. import private
from ..storage import is_wrapped
from .batching import for_each_row


def seeds_of_items(logits: Tensor, seeds: Tensor | None, number: int, are_independent: bool) -> Tensor:
    """For a rule, whose arguments have the batch as their first dimension. Without `seeds` all have that `number`."""
    if seeds is None:
        # Not by `new_full`: an outer `vmap` would take them for seeds that it maps.
        seeds = torch.full(logits.shape[:1], number, dtype=torch.int64, device=logits.device)
    # The call refuses such arguments.
    if "int" not in str(seeds.dtype) or logits.dim() < 2:
        return seeds
    seeds = seeds.to(logits.device, torch.int64)
    has_one_seed = seeds.dim() == 1
    if are_independent:
        # Rows that were given equal seeds keep equal ones within an item.
        shape = logits.shape[:-1] if has_one_seed else (seeds.shape[0], *[1] * (seeds.dim() - 1))
    elif has_one_seed and logits.dim() > 2 and not is_wrapped(seeds) and "Different" in _outer_randomness():
        # In a loop over these items the outer `vmap` would draw anew for each, and so part them.
        shape = logits.shape[1:-1]
    else:
        return seeds
    # The `vmap` whose rule this is must not see the generator's call. An outer one with the default would refuse it.
    around = _outer_randomness()
    is_refused = "Error" in around and "Different" not in around
    outer = private.WITHOUT_TRANSFORMS.get() if is_refused else nullcontext
    with private.EXCLUDING_KEYS.get()(torch.DispatchKeySet(torch.DispatchKey.FuncTorchVmapMode)), outer():
        random = torch.randint(2**63 - 1, shape, device=logits.device)
    return for_each_row(seeds, logits, logits.dim() - 1) ^ random


def _outer_randomness() -> list[str]:
    """That of each `vmap` around the one whose rule runs."""
    outer = [each for each in private.TRANSFORMS.get()()[:-1] if each.key().name == "Vmap"]
    return [private.AS_VMAP.get()(each).randomness().name for each in outer]
