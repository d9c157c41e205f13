#!/usr/bin/env python3
"""Benchmarks vLLM's sampler without FlashInfer: its Triton top-k/top-p filter, followed by Gumbel-max sampling.

The script accepts the same arguments as the other benchmark programs, and times the shapes that follow `--job sample`.
It uses the same temperature and top-p as `gpu-bench --job sample`.

The filter overwrites its input, so each call copies the logits. Here one division both makes the copy and applies the
temperature, whereas vLLM launches two kernels for these steps.
"""

import argparse
import sys
from unittest import mock

TEMPERATURE, TOP_P = 0.8, 0.95

parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
parser.add_argument("--job", nargs="+", action="append", default=[], help="the name of a job, and its shapes")
parser.add_argument("--distribution", action="append")
parser.add_argument("--dependent-launches", action="store_true")
arguments, _of_other_programs = parser.parse_known_args()
shapes = [shape for job, *of_job in arguments.job if job == "sample" for shape in of_job]
print("# version: VERSION")
# torch takes seconds to load.
if not shapes or arguments.dependent_launches:
    sys.exit()

import triton  # noqa: E402

from lib.torch_rows import microseconds, print_row, torch  # noqa: E402

# Mock the vLLM modules that `gumbel` and `topk_topp_triton` import. Only a draft model needs `draft_logits_row`.
rest = mock.MagicMock(triton=triton, tl=triton.language, draft_logits_row=None)
rest.current_platform.is_rocm.return_value = False
for name in (
    *("triton_utils", "platforms", "model_executor.warmup.jit_warmup_triton_helper"),
    "v1.worker.gpu.spec_decode.draft_logits",
):
    sys.modules[f"vllm.{name}"] = rest

from lib.gumbel import gumbel_sample  # noqa: E402
from lib.topk_topp_triton import apply_top_k_top_p_triton  # noqa: E402


def check(logits: torch.Tensor, k: int, kept: torch.Tensor, tokens: torch.Tensor) -> None:
    """Raises unless the filter kept the top-p nucleus of the top k, up to rounding, and each token is in it.

    `kept` holds the filtered logits, and `tokens` the token sampled from each row.
    """
    best = logits.topk(k).values
    weights = (best.double() / TEMPERATURE).softmax(1)
    least, most = ((weights.cumsum(1) - weights < TOP_P + slack).sum(1) for slack in (-1e-3, 1e-3))
    counts, last = kept.isfinite().sum(1), best.gather(1, most[:, None] - 1)
    if not ((least <= counts) & (counts <= most)).all() or (kept.isfinite() & (logits < last)).any():
        raise ValueError("wrong: other logits than the nucleus")
    if not kept.gather(1, tokens[:, None]).isfinite().all():
        raise ValueError("wrong: a token that does not survive")


def measure(inputs: torch.Tensor, k: int) -> float:
    _, rows, length = inputs.shape
    requests = torch.arange(rows, device=inputs.device)
    mapping, ones = requests.int(), torch.ones(rows, device=inputs.device)
    top_k, top_p = torch.full_like(mapping, k) if k < length else None, ones * TOP_P

    def call(i: int) -> tuple[torch.Tensor, torch.Tensor]:
        kept = apply_top_k_top_p_triton(inputs[i].float() / TEMPERATURE, top_k, top_p)
        return kept, gumbel_sample(kept, mapping, ones, requests, requests, apply_temperature=False, is_drafting=False)

    check(inputs[0], k, *call(0))
    return microseconds(call, len(inputs))


for distribution in arguments.distribution or ["normal"]:
    for shape in shapes:
        print_row("vllm-sample", shape, distribution, measure)
