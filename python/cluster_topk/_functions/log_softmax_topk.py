"""`log_softmax_topk`: the largest log-probabilities of each row."""

from typing import Any

from .._arguments.scalars import expect_one_k
from .._jobs import LogSoftmaxTopK
from .._torch.probes import is_tensor
from .dispatch import LOG_SOFTMAX_TOPK, run


def log_softmax_topk(logits: Any, k: int, *, temperature: Any = 1.0, mask: Any = None) -> LogSoftmaxTopK:
    """Returns the `k` largest log-probabilities of each row, their indices, and the row's log-sum-exp.

    This is `log_softmax` followed by `topk`, without writing the full log-softmax to memory. The log-probability of any
    other allowed token is `logit / temperature - log_sum_exp`. Equal logits are ordered by index. In PyTorch, the
    log-probabilities and the log-sum-exps are differentiable with respect to the logits.

    >>> import numpy as np
    >>> best, indices, log_sum_exp = log_softmax_topk(np.log(np.array([1, 4, 2, 1], "float32")), 2)
    >>> indices.tolist(), np.exp(best).round(3).tolist(), round(float(np.exp(log_sum_exp)))
    ([1, 2], [0.5, 0.25], 8)

    Masked tokens, and tokens whose logit is -inf or NaN, are never returned, so a row may be padded with -inf and the
    index -1. An unmasked NaN makes all log-probabilities of its row, the log-sum-exp and the gradient NaN. An unmasked
    +inf makes the row's gradient NaN. `docs/python/sampling.md` gives the error bound and the other special cases.

    Args:
        logits: A float32, float16 or bfloat16 array of shape `(*rows, vocabulary)`. It may be a `DTensor`.
        k: The number of tokens to return for each row. It may be 0, or exceed the vocabulary size.
        temperature: The logits are divided by this value, which can range from 0 to inf. It is a scalar or one value
            per row, and must not require a gradient. To learn a temperature, divide the logits by it yourself.
        mask: The allowed tokens, as for `topk`. The softmax is taken over these tokens only.
    """
    expect_one_k(k)
    if temperature is None:
        temperature = 1.0
    elif type(temperature) is not float and is_tensor(logits):
        from .._torch.calls.derivative_errors import expect_constant

        expect_constant("temperature", temperature, "the log-probabilities")
    arguments = {"k": k, "temperature": temperature, "mask": mask}
    return LogSoftmaxTopK(*run(LOG_SOFTMAX_TOPK, logits, arguments))
