"""`route`: chooses the experts of each token in a mixture-of-experts layer."""

from functools import partial
from typing import Any, Literal

from .._arguments.scalars import checked_best_groups, expect_one_k
from .._jobs import Routed
from .._torch.probes import is_tensor
from .dispatch import ROUTE, run

Activation = Literal["softmax", "sigmoid", "sqrt_softplus", "identity"]


def route(
    logits: Any,
    k: int,
    *,
    activation: Activation,
    groups: int = 1,
    best_groups: int | None = None,
    group_score: Literal["best_two", "best"] = "best_two",
    bias: Any = None,
    weight_sum: Any = None,
    weight_factor: Any = None,
    unpadded_tokens: Any = None,
    select_by_logits: bool = False,
    padding: Any = None,
    out: tuple[Any, Any] | None = None,
) -> Routed:
    """Chooses `k` experts for each token of a mixture-of-experts layer, and computes their weights.

    The activation turns the logits into scores. If there are several groups of experts, the best groups are selected
    first, and then the best `k` experts within them. An expert's weight is its score without the bias. NaN logits rank
    last. In PyTorch, the weights are differentiable with respect to the logits, `weight_sum` and `weight_factor`.

    >>> import numpy as np
    >>> experts, weights = route(np.array([[1, 6, 0, 2]], "float32"), 2, activation="identity", weight_sum=1.0)
    >>> experts.tolist(), weights.tolist()
    ([[1, 3]], [[0.75, 0.25]])

    Args:
        logits: A float32, float16 or bfloat16 array of shape `(*tokens, experts)`, with at most 1,024 experts. It may
            be a `DTensor`.
        k: The number of experts per token, at most 32.
        activation: "softmax", "sigmoid" or "sqrt_softplus", or "identity" if the logits are already scores.
        groups: The number of expert groups, at most 32. It must divide the number of experts.
        best_groups: The number of groups to select for each token. It is required if there are several groups.
        group_score: How groups are ranked: "best_two" by the sum of their two best biased scores, or "best" by their
            best biased score.
        bias: An array of shape `(experts,)`. It is added to the scores in float32, but only for the selection.
        weight_sum: Normalizes the weights of each token to this sum.
        weight_factor: Multiplies the weights by this factor. It cannot be combined with `weight_sum`.
        unpadded_tokens: The number of real tokens, as a zero-dimensional integer array. Later tokens are padding, and
            get the expert -1 and the weight 0.
        select_by_logits: Whether to select by the logits plus the bias, and apply the activation only to the selected
            experts. A softmax is then taken over those `k` experts.
        padding: Booleans of shape `tokens`, true for tokens that are padding. This applies in addition to
            `unpadded_tokens`.
        out: A pair of arrays for the experts and the weights. The array for the experts may be int32, uint32 or int64,
            but int64 costs a copy.

    Returns:
        The experts as int32 and their weights as float32, both of shape `(*tokens, k)`.
    """
    expect_one_k(k)
    best_groups = checked_best_groups(groups, best_groups)
    arguments = {
        "k": k,
        "activation": activation,
        "groups": groups,
        "best_groups": best_groups,
        "group_score": group_score,
        "bias": bias,
        "weight_sum": weight_sum,
        "weight_factor": weight_factor,
        "unpadded_tokens": unpadded_tokens,
        "select_by_logits": select_by_logits,
        "padding": padding,
        "out": out,
    }
    if is_tensor(logits) and (is_tensor(weight_sum) or is_tensor(weight_factor)):
        from .._torch.calls.routing import route_with_tensor_as_scale

        return Routed(*route_with_tensor_as_scale(partial(run, ROUTE), logits, arguments))
    # `run` checks only the first output for a gradient.
    weights_first = out[::-1] if isinstance(out, tuple) else None
    return Routed(*run(ROUTE, logits, arguments, weights_first))
