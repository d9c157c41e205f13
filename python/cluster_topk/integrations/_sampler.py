"""Samples one token per row of logits, with the requests' seeds or with seeds from torch's generator."""

from typing import Any

import torch
from torch import Tensor

from .. import _native, sample
from .._frameworks import cached_framework
from ._log import prepare_once, sizes_to_prepare

# The values that the adapters pass to `sample` as `max_k`. A smaller value is faster, but each value needs its own
# kernels. For a larger top-k they pass None. With a top-p over the whole vocabulary, `max_k` gives no speedup.
_MAX_K_CHOICES = 64, 1024
# How far `CLUSTER_TOPK_CHECK` lets a filter's threshold move. Sums of float32 probabilities are only this accurate.
ROUNDING_TOLERANCE = 1e-5


def prepare_sampler(like: Any) -> None:
    """Loads the sampling kernels for float32 logits of typical vocabulary sizes, on the device of `like`."""

    def prepare() -> None:
        framework = cached_framework("like", like)
        logits = framework.allocate(like, (1, 2**13), "float32", 0)
        # Cover vocabularies of 32,768 to 524,288 tokens, and batches of up to 8,192 rows.
        lengths = [length for length in sizes_to_prepare(2**19) if length > 30_000]
        shapes = [(rows, length) for rows in sizes_to_prepare(2**13) for length in lengths]
        # Without `max_k`, one kernel handles all shapes. With `max_k`, `sample` starts with a top-k selection, whose
        # kernel depends on the shape.
        sample(logits, None, seed=0, position=0)
        options: Any = {"nans": "last"}
        for k in _MAX_K_CHOICES:
            sample(logits, k, seed=0, position=0)
            # The native module takes `(x, k, dim, largest, sorted, options)`, and a flag or an array for each output of
            # `select`. This call requests values and int32 indices.
            outputs = True, framework.allocate(like, (1, k), "int32", None), False, False, False, False, False
            _native.prepare_select(framework, (logits, k, -1, True, True, options), outputs, shapes)

    prepare_once(("the draw",), like, prepare)


def try_sampler(logits: Tensor) -> None:
    """Raises if our sampler does not work on this rank. It does not use torch's random number generator."""
    prepare_sampler(logits)
    sample_tokens(logits[:1], None, seed=0, position=0, top_p=0.5)


def sample_tokens(logits: Tensor, largest_k: int | None, **options: Any) -> Tensor:
    """Returns one token per row, by calling `sample` with `options`. Without a `seed`, it generates new seeds.

    `largest_k` is an upper bound on the per-row top-k values in `options["ks"]`, or None if no bound is known.
    """
    rows, vocabulary = logits.shape
    if "ks" in options:
        options["max_k"] = next((k for k in _MAX_K_CHOICES if (largest_k or vocabulary) <= k <= vocabulary), None)
    if "seed" not in options:
        # All ranks of a server seed torch's generator alike, so they sample the same tokens from the same rows.
        options = {"seed": torch.randint(2**62, (rows,), device=logits.device), "position": 0, **options}
    # `sample` returns -1 for a row without any allowed token, but the server would use that to index its embeddings.
    return sample(logits, **options).tokens.clamp_(min=0)
