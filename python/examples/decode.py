"""Decodes greedily with distilgpt2, prints the top logprobs of each step, and compares all of it with torch's.

Needs torch and transformers, and downloads the model from Hugging Face.
"""

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer

from cluster_topk import topk

MODEL, STEPS = "distilbert/distilgpt2", 12

device = "cuda" if torch.cuda.is_available() else "cpu"
tokenizer = AutoTokenizer.from_pretrained(MODEL)
model = AutoModelForCausalLM.from_pretrained(MODEL).to(device)
tokens = prompt = tokenizer("The largest city of France is", return_tensors="pt").input_ids.to(device)

with torch.inference_mode():
    for _ in range(STEPS):
        logprobs = model(tokens).logits.log_softmax(-1)[:, -1]
        best = topk(logprobs, 5)
        torch.testing.assert_close(tuple(best), tuple(torch.topk(logprobs, 5)), rtol=0, atol=0)
        for value, token in zip(best.values[0], best.indices[0], strict=True):
            print(f"{tokenizer.decode(token)!r:>14} {value:6.2f}", end="")
        print()
        tokens = torch.cat([tokens, best.indices[:, :1]], dim=1)
    theirs = model.generate(prompt, attention_mask=torch.ones_like(prompt), max_new_tokens=STEPS, do_sample=False)

torch.testing.assert_close(tokens, theirs)
print(f"{tokenizer.decode(tokens[0])!r}: logprobs and tokens are equal to torch's")
