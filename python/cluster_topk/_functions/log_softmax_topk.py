"""The best log-probabilities of each row."""

from typing import Any

from .._arguments.scalars import expect_one_k
from .._jobs import LogSoftmaxTopK
from .._torch.probes import is_tensor
from .dispatch import run


def log_softmax_topk(logits: Any, k: int, *, temperature: Any = 1.0, mask: Any = None) -> LogSoftmaxTopK:
    """The `k` largest log-probabilities of each row, their indices, and the row's log-sum-exp.

    It gives what `log_softmax` followed by `topk` would, but writes no other log-probability. That of any other allowed
    token is `logit / temperature - log_sum_exp`. Equal logits are ordered by their index.

    >>> import numpy as np
    >>> best, indices, log_sum_exp = log_softmax_topk(np.log(np.array([1, 4, 2, 1], "float32")), 2)
    >>> indices.tolist(), np.exp(best).round(3).tolist(), round(float(np.exp(log_sum_exp)))
    ([1, 2], [0.5, 0.25], 8)

    For rows of up to 2**26 logits, each result is within 2e-6 of the exact value, plus its own rounding to float32. It
    does not depend on the batch or the number of threads. The last bit may differ between devices.

    Special values follow the rules of `sample`, so no result is NaN. Logits of -inf and NaNs have the probability 0,
    like masked tokens, and are never returned. A row with fewer than `k` other tokens is padded with -inf and the index
    -1, and a row without any has the log-sum-exp -inf. Logits of +inf share all probability, and make the log-sum-exp
    +inf.

    With torch, the log-probabilities and the log-sum-exps have gradients for the logits. The gradient is 0 for tokens
    of probability 0, for a row whose log-sum-exp is infinite, and at a temperature of 0 or inf.

    Args:
        logits: float32, float16 or bfloat16 of shape `(*rows, vocabulary)`. It may be a `DTensor`.
        k: How many tokens to return for each row. It may be 0, or exceed the vocabulary.
        temperature: What the logits are divided by, from 0 to inf: a scalar, or one for each row, as for `sample`. At 0
            the tokens with the largest logit share all probability. A tensor that requires a gradient is a TypeError;
            to learn a temperature, divide the logits by it yourself.
        mask: As for `topk`. The softmax is taken over the allowed tokens only.
    """
    expect_one_k(k)
    if temperature is None:
        temperature = 1.0
    elif type(temperature) is not float and is_tensor(logits):
        from .._torch.calls.refusals import expect_constant

        expect_constant("temperature", temperature, "the log-probabilities")
    arguments = {"k": k, "temperature": temperature, "mask": mask}
    return LogSoftmaxTopK(*run("log_softmax_topk", "logits", logits, arguments))
