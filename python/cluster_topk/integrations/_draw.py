"""One token for each row of logits, by the requests' seeds or by torch's random numbers."""

from typing import Any

import torch
from torch import Tensor

from .. import _native, sample
from .._frameworks import looked_up
from ._log import compile_once, steps

# A small bound of k is fastest, and each has its own kernels. Beyond the last nothing is sorted, and
# neither with a top-p of the vocabulary.
_BOUNDS = 64, 1024
# Sums of float32 probabilities are no more exact. By so much a check lets a limit move.
ROUNDING = 1e-5


def prepare_draw(like: Any) -> None:
    """Loads the kernels for float32 logits of the usual vocabularies, on the device of `like`."""

    def prepare() -> None:
        framework = looked_up("like", like)
        logits = framework.allocate(like, (1, 2**13), "float32", 0)
        shapes = [(rows, length) for rows in steps(2**13) for length in steps(2**19) if length > 30_000]
        # Without a bound one kernel serves all shapes. With one, `sample` begins with this selection.
        sample(logits, None, seed=0, position=0)
        options: Any = {"nans": "last"}
        for k in _BOUNDS:
            sample(logits, k, seed=0, position=0)
            wanted = True, framework.allocate(like, (1, k), "int32", None), False, False, False, False, False
            _native.prepare_select(framework, (logits, k, -1, True, True, options), wanted, shapes)

    compile_once(("the draw",), like, prepare)


def try_draw(logits: Tensor) -> None:
    """Raises if this rank cannot sample. It leaves torch's generator as it is."""
    prepare_draw(logits)
    drawn(logits[:1], None, seed=0, position=0, top_p=0.5)


def drawn(logits: Tensor, most_k: int | None, **rule: Any) -> Tensor:
    """`sample`, for `ks` of at most `most_k`. A `rule` without a seed gets new ones."""
    rows, vocabulary = logits.shape
    if "ks" in rule:
        rule["max_k"] = next((bound for bound in _BOUNDS if (most_k or vocabulary) <= bound <= vocabulary), None)
    if "seed" not in rule:
        # The ranks of a server seed that generator alike, so for the same rows they draw the same tokens.
        rule = {"seed": torch.randint(2**62, (rows,), device=logits.device), "position": 0, **rule}
    # A row without any token gives -1, by which a server would index its embeddings.
    return sample(logits, **rule).tokens.clamp_(min=0)
