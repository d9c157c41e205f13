"""Chooses the seeds for `sample` under `vmap`, where an *example* is one slice of the mapped batch.

With `randomness="different"`, examples that share their seeds get new seeds from torch's generator. Using the generator
also keeps the chunks of a `vmap` with `chunk_size` independent, although a batching rule cannot tell them apart.
"""

from contextlib import nullcontext
from typing import Any

import torch
from torch import DispatchKey, DispatchKeySet, Tensor

from .. import private
from ..storage import is_wrapped
from .batching import expand_to_rows

# The position of `seed_array` among the arguments of the operator `sample`.
SEED_ARRAY_INDEX = 4


def vmap_mode_kernel(operator: Any, *positional: Any, **options: Any) -> Any:
    """Calls `sample`, with independent seeds for each example if the current `vmap` asks for different randomness.

    This kernel runs once per `vmap` level, like the kernels of torch's own random operators. A batching rule would not
    work, since torch skips the rule if no argument is mapped.
    """
    arguments = pad_to_seeds(positional)
    logits, seeds = arguments[0], arguments[SEED_ARRAY_INDEX]
    vmap = private.TRANSFORMS.get()()[-1]
    is_mapped = seeds is not None and private.UNWRAP_BATCHED.get()(seeds, vmap.level())[1] is not None
    if vmap.randomness() == "different" and not is_mapped:
        arguments[SEED_ARRAY_INDEX] = _independent_seeds(logits, seeds, options.get("seed", 0))
    with _excluding(DispatchKey.FuncTorchVmapMode):
        return operator(*arguments, **options)


def pad_to_seeds(arguments: Any) -> list[Any]:
    """Pads `arguments` with None up to `seed_array`, since torch omits trailing arguments that equal their default."""
    return [*arguments, *[None] * (SEED_ARRAY_INDEX + 1 - len(arguments))]


def _independent_seeds(logits: Tensor, seeds: Tensor | None, scalar_seed: int) -> Tensor:
    """Returns seeds that differ between the examples of the current `vmap`. The arguments describe one example."""
    seeds = _as_int64(logits, seeds, scalar_seed, ())
    if seeds.dtype != torch.int64:
        return seeds
    # Per-row seeds share one random value, so that rows with equal seeds still have equal seeds within an example.
    shape = logits.shape[:-1] if seeds.dim() == 0 else ()
    # An outer `vmap` with the default `randomness="error"` would reject `randint`. Excluding this dispatch key hides
    # the call from all outer levels.
    outer_modes = _outer_randomness()
    outer_would_raise = "error" in outer_modes and "different" not in outer_modes
    with _excluding(DispatchKey.FuncTorchDynamicLayerBackMode) if outer_would_raise else nullcontext():
        random = torch.randint(2**63 - 1, shape, device=logits.device)
    return seeds ^ random


def batch_seeds(logits: Tensor, seeds: Tensor | None, scalar_seed: int) -> Tensor:
    """Returns the seeds for a batching rule, with the batch first. `scalar_seed` applies if `seeds` is None."""
    seeds = _as_int64(logits, seeds, scalar_seed, logits.shape[:1])
    needs_loop = seeds.dim() == 1 and logits.dim() > 2
    if not needs_loop or seeds.dtype != torch.int64 or is_wrapped(seeds) or "different" not in _outer_randomness():
        return seeds
    # If the rule looped over the examples, the outer `vmap` would generate new seeds in each iteration, and examples
    # with equal seeds would diverge. So generate the random values once, for all examples.
    random = torch.randint(2**63 - 1, logits.shape[1:-1], device=logits.device)
    return expand_to_rows(seeds, logits, logits.dim() - 1) ^ random


def _as_int64(logits: Tensor, seeds: Tensor | None, scalar_seed: int, shape: tuple[int, ...]) -> Tensor:
    """Converts `seeds` to int64 on the device of `logits`, or fills `shape` with `scalar_seed` if `seeds` is None.

    Seeds that are not integers are returned unchanged, so that the operator rejects them.
    """
    if seeds is None:
        # `logits.new_full` would return a batched tensor, which a `vmap` would mistake for mapped seeds.
        return torch.full(shape, scalar_seed, dtype=torch.int64, device=logits.device)
    return seeds.to(logits.device, torch.int64) if "int" in str(seeds.dtype) else seeds


def _outer_randomness() -> list[str]:
    """Returns the `randomness` setting of each `vmap` that encloses the current one."""
    return [transform.randomness() for transform in private.TRANSFORMS.get()()[:-1] if transform.key().name == "Vmap"]


def _excluding(key: DispatchKey) -> Any:
    return private.EXCLUDING_KEYS.get()(DispatchKeySet(key))
