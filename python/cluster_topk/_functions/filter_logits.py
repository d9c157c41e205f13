"""`filter_logits`: applies the sampler's filters without sampling."""

from typing import Any

from .._arguments import scalars
from .._arguments.scalars import Among
from .._frameworks import Framework, get_framework
from .._torch.probes import guard_or_false
from .dispatch import FILTER_LOGITS, run
from .ranges import check_filters


def filter_logits(
    logits: Any,
    k: int | None = None,
    *,
    ks: Any = None,
    max_k: int | None = None,
    temperature: Any = 1.0,
    min_p: Any = 0.0,
    top_p: Any = 1.0,
    top_p_among: Among = "survivors",
    keep_ties: bool = False,
    mask: Any = None,
    min_tokens_to_keep: int | None = None,
    out: Any = None,
) -> Any:
    """Applies the filters of `sample`, and returns the logits with -inf for every token that they remove.

    Use it if you have your own sampler. The remaining logits are unchanged, and NaNs become -inf. The vocabulary is
    never sorted. In PyTorch, the result is differentiable.

    >>> import numpy as np
    >>> filter_logits(np.array([1, 4, 3, 3], "float32"), 2).tolist()
    [-inf, 4.0, 3.0, -inf]

    Args:
        logits: A float32, float16 or bfloat16 array of shape `(*rows, vocabulary)`.
        k: The top-k for all rows, as for `sample`.
        ks: A separate top-k for each row, as for `sample`.
        max_k: An upper bound on `ks`, as for `sample`.
        temperature: Affects which tokens `min_p` and `top_p` keep, but does not scale the returned logits. With 0, a
            row keeps one token.
        min_p: As for `sample`. It applies before `top_p`.
        top_p: As for `sample`. If the cutoff falls among equal logits, the smaller indices are kept.
        top_p_among: The total probability mass that `top_p` is measured against, as for `sample`.
        keep_ties: Whether top-k also keeps every token whose logit equals the k-th largest.
        mask: The tokens that may be kept, as for `topk`. It applies first, and costs an extra pass over the logits.
        min_tokens_to_keep: The number of most likely tokens that survive every filter, unless they are masked, -inf or
            NaN. A smaller `k` is increased to this number, and `keep_ties` then uses the increased `k`. This option
            costs extra passes over the logits.
        out: The array to write the result to. It may be `logits` itself.
    """
    top_k = scalars.top_k_arguments(scalars.unwrap_integer(k), ks, max_k)
    filters = scalars.filter_arguments(temperature, min_p, top_p, top_p_among)
    arguments = {**top_k, "mask": mask, "out": out, "keep_ties": keep_ties, **filters}
    min_tokens = scalars.checked_min_tokens(min_tokens_to_keep)
    # Every filter keeps the most likely token, so a minimum of 1 needs no extra work.
    if guard_or_false(min_tokens <= 1):
        return run(FILTER_LOGITS, logits, arguments, None if out is None else (out,))

    # The result is the union of what the filters keep and the best `min_tokens` tokens.
    framework = get_framework("logits", logits)
    min_tokens = framework.minimum(min_tokens, scalars.MAX_K)
    arguments["out"] = None
    # Raising a smaller `k` to `min_tokens` changes the union only through the ties of the new k-th token.
    if keep_ties:
        arguments.update(_clamp_top_k(framework, logits, min_tokens, **top_k))
    kept = run(FILTER_LOGITS, logits, arguments)
    # Only `min_tokens` tokens are exempt from the filters. Further ties must pass top-p, so this call drops them.
    no_filters = scalars.filter_arguments(temperature=None, min_p=None, top_p=None, top_p_among="survivors")
    only_top_k = {**arguments, **no_filters, "k": min_tokens, "ks": None, "max_k": None, "keep_ties": False}
    best = run(FILTER_LOGITS, logits, only_top_k)
    with framework.device_context(logits):
        union = framework.module.where(best < kept, kept, best)
    if out is None:
        return union
    # A call without filters validates `out` and copies `union` into it.
    return filter_logits(union, out=out)


def _clamp_top_k(framework: Framework, logits: Any, min_k: int, k: Any, ks: Any, max_k: Any) -> dict[str, Any]:
    """Returns `k`, `ks` and `max_k` by name, raised to at least `min_k`, except where they turn top-k off."""
    if scalars.is_integer(k) and not guard_or_false(k <= 0):
        framework.assume(k > 0)
        k = framework.maximum(k, min_k)
    max_k = None if max_k is None else framework.maximum(max_k, min_k)
    if isinstance(ks, (list, tuple)):
        # Check the list before it becomes an array, whose values `run` cannot check on a GPU.
        if framework.is_on_gpu(logits):
            check_filters(framework, logits, {"ks": ks, "max_k": max_k})
        ks = framework.listed(logits, "ks", ks, "int64")
    if issubclass(type(ks), framework.array) and "int" in framework.dtype_name(ks.dtype):
        framework.expect_readable("ks", ks)
        with framework.device_context(ks):
            int64_ks = framework.converted(ks, "int64")
            ks = framework.module.where((int64_ks < 1) | (int64_ks >= min_k), int64_ks, min_k)
    return {"k": k, "ks": ks, "max_k": max_k}
