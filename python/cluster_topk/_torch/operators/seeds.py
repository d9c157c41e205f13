"""The seeds of the items of `vmap`.

With `randomness="different"`, items that share their seeds get others from torch's generator. That also keeps the
chunks of a batch apart, which a rule cannot tell from one another.
"""

from contextlib import nullcontext
from typing import Any

import torch
from torch import DispatchKey, DispatchKeySet, Tensor

from .. import private
from ..storage import is_wrapped
from .batching import for_each_row

# The place of `seed_array` among the arguments of `sample`.
SEEDS = 4


def in_every_vmap(operator: Any, *given: Any, **options: Any) -> Any:
    """The kernel of `sample` that runs once for each `vmap`, as those of torch's own random operators do.

    A batching rule would not do, since torch skips it if no argument is mapped.
    """
    arguments = pad_to_seeds(given)
    logits, seeds = arguments[0], arguments[SEEDS]
    vmap = private.TRANSFORMS.get()()[-1]
    is_mapped = seeds is not None and private.UNWRAP_BATCHED.get()(seeds, vmap.level())[1] is not None
    if vmap.randomness() == "different" and not is_mapped:
        arguments[SEEDS] = _independent_seeds(logits, seeds, options.get("seed", 0))
    with _excluding(DispatchKey.FuncTorchVmapMode):
        return operator(*arguments, **options)


def pad_to_seeds(arguments: Any) -> list[Any]:
    """torch leaves out trailing arguments that have their default."""
    return [*arguments, *[None] * (SEEDS + 1 - len(arguments))]


def _independent_seeds(logits: Tensor, seeds: Tensor | None, number: int) -> Tensor:
    """Seeds that the current `vmap` maps. The arguments are those of one item."""
    seeds = _as_int64(logits, seeds, number, ())
    if seeds.dtype != torch.int64:
        return seeds
    # Rows that were given equal seeds keep equal ones within an item.
    shape = logits.shape[:-1] if seeds.dim() == 0 else ()
    # An outer `vmap` with the default randomness would refuse the call. Without this key none sees it.
    around = _outer_randomness()
    is_refused = "error" in around and "different" not in around
    with _excluding(DispatchKey.FuncTorchDynamicLayerBackMode) if is_refused else nullcontext():
        random = torch.randint(2**63 - 1, shape, device=logits.device)
    return seeds ^ random


def batch_seeds(logits: Tensor, seeds: Tensor | None, number: int) -> Tensor:
    """For a rule, whose arguments have the batch as their first dimension. Without `seeds` all have that `number`."""
    seeds = _as_int64(logits, seeds, number, logits.shape[:1])
    takes_a_loop = seeds.dim() == 1 and logits.dim() > 2
    if not takes_a_loop or seeds.dtype != torch.int64 or is_wrapped(seeds) or "different" not in _outer_randomness():
        return seeds
    # In a loop over these items the outer `vmap` would draw anew for each, and so part them.
    random = torch.randint(2**63 - 1, logits.shape[1:-1], device=logits.device)
    return for_each_row(seeds, logits, logits.dim() - 1) ^ random


def _as_int64(logits: Tensor, seeds: Tensor | None, number: int, shape: tuple[int, ...]) -> Tensor:
    """Seeds that are no integers stay as they are, for the call to refuse."""
    if seeds is None:
        # Not by `new_full`: a `vmap` would take them for seeds that it maps.
        return torch.full(shape, number, dtype=torch.int64, device=logits.device)
    return seeds.to(logits.device, torch.int64) if "int" in str(seeds.dtype) else seeds


def _outer_randomness() -> list[str]:
    """That of each `vmap` around the current one."""
    return [each.randomness() for each in private.TRANSFORMS.get()()[:-1] if each.key().name == "Vmap"]


def _excluding(key: DispatchKey) -> Any:
    return private.EXCLUDING_KEYS.get()(DispatchKeySet(key))
