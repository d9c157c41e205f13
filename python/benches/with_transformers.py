"""Times transformers on the CPU with and without `patch`: each step that it replaces, and `generate` with distilgpt2.

The two versions alternate, and each figure is the best of its runs. It needs transformers, and the package built with
`--release`.
"""

import platform
import timeit
from collections.abc import Callable
from functools import partial
from typing import Any

import torch
import transformers
from transformers.models.deepseek_v32 import modeling_deepseek_v32

from cluster_topk.integrations import transformers as adapter

print(f"Python {platform.python_version()}, torch {torch.__version__}, transformers {transformers.__version__}")
print(f"{'':52}{'original':>10}{'patched':>10}  ms, with {torch.get_num_threads()} threads of torch")
torch.set_grad_enabled(False)
torch.manual_seed(0)


def compare(label: str, calls: list[Callable[[], Any]], turns: int = 30) -> None:
    times = [[timeit.timeit(call, number=1) * 1e3 for call in calls] for _ in range(turns)]
    print(f"{label:52}" + "".join(f"{min(each):10.3f}" for each in zip(*times, strict=True)), flush=True)


model = transformers.AutoModelForCausalLM.from_pretrained("distilbert/distilgpt2").eval()
prompt = torch.tensor([[464, 3139, 286, 4881, 318]])
logits = model(prompt).logits[:, -1]
for name, number in (("TopKLogitsWarper", 50), ("TopPLogitsWarper", 0.9), ("MinPLogitsWarper", 0.05)):
    warpers = [getattr(module, name)(number) for module in (transformers, adapter)]
    compare(f"{name}({number}), 1 x 50,257", [partial(warper, prompt, logits) for warper in warpers], 300)

original = modeling_deepseek_v32.select_topk_indices
ours = adapter.make_replacement("select_topk_indices", adapter._select_topk_indices, original)
for queries, keys in ((1, 32_768), (512, 8192)):
    scores = torch.randn(1, queries, keys).masked_fill(
        torch.ones(queries, keys).triu(keys - queries + 1) > 0, -torch.inf
    )
    compare(
        f"select_topk_indices, {queries} x {keys:,}, 2,048", [partial(each, scores, 2048) for each in (original, ours)]
    )


def generate(prepare: Callable[[Any], Any], **filters: Any) -> None:
    fixed = {"do_sample": True, "min_new_tokens": 100, "max_new_tokens": 100, "pad_token_id": 0}
    prepare(model).generate(prompt, attention_mask=torch.ones_like(prompt), **fixed, **filters)


for filters in ({"top_k": 50}, {"top_k": 0, "top_p": 0.9}):
    calls = [partial(generate, prepare, **filters) for prepare in (adapter.unpatch, adapter.patch)]
    compare(f"generate, 100 tokens, {filters}", calls, 3)
