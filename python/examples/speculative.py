"""Speculative decoding: distilgpt2 drafts tokens, and gpt2 accepts or replaces them. The text has the distribution that
gpt2 alone would give it, and repeats from each request's seed.

The method is that of Leviathan et al., "Fast inference from transformers via speculative decoding" (2023).
Needs torch and transformers, and downloads the models from Hugging Face.
"""

from collections.abc import Callable

import torch
from torch import Tensor

from cluster_topk import sample

# From tokens of shape (requests, length) to the probabilities of the token behind each of them.
Model = Callable[[Tensor], Tensor]

DRAFTED = 4
# The three draws for one token must be independent, so each has a position of its own.
DRAFT, ACCEPTANCE, RESIDUAL = range(3)


def draw(weights: Tensor, seeds: Tensor, index: int | Tensor, purpose: int) -> Tensor:
    """One token for each row of `weights`, which is to stand at this `index` of its request's text."""
    return sample(weights.log(), seed=seeds, position=3 * index + purpose).tokens.long()


def step(draft: Model, target: Model, tokens: Tensor, seeds: Tensor) -> tuple[Tensor, Tensor]:
    """The `tokens` with `DRAFTED` + 1 more, and the length up to which each request's are valid."""
    requests, length = torch.arange(len(tokens), device=tokens.device), tokens.shape[1]
    proposals = []
    for index in range(length, length + DRAFTED):
        proposals.append(draft(tokens)[:, -1])
        tokens = torch.cat([tokens, draw(proposals[-1], seeds, index, DRAFT)[:, None]], 1)
    # Nothing is proposed behind the last drafted token, so the residual there is the target itself.
    proposed = torch.stack([*proposals, torch.zeros_like(proposals[0])], 1)
    wanted = target(tokens)[:, length - 1 :]

    # The test of acceptance is a draw from two tokens, of which 1 accepts.
    drafted = tokens[:, length:, None]
    chance = (wanted.gather(2, drafted) / proposed.gather(2, drafted)).clamp(max=1)
    indices = torch.arange(length, length + DRAFTED, device=tokens.device).expand(len(tokens), -1)
    accepts = draw(torch.cat([1 - chance, chance], 2), seeds[:, None].expand_as(indices), indices, ACCEPTANCE)
    accepted = accepts.cumprod(1).sum(1)

    wanted = wanted[requests, accepted]
    residual = (wanted - proposed[requests, accepted]).clamp(min=0)
    # If the two differ only by rounding, nothing may be left.
    residual = residual.where(residual.any(1, keepdim=True), wanted)
    tokens = torch.cat([tokens, tokens[:, -1:]], 1)
    tokens[requests, length + accepted] = draw(residual, seeds, length + accepted, RESIDUAL)
    return tokens, length + accepted + 1


def generate(draft: Model, target: Model, prompt: Tensor, seed: int, count: int) -> Tensor:
    """The tokens of one request's `prompt`, and `count` more."""
    tokens, seeds = prompt[None], torch.tensor([seed], device=prompt.device)
    while tokens.shape[1] < len(prompt) + count:
        tokens, valid = step(draft, target, tokens, seeds)
        tokens = tokens[:, : int(valid)]
    return tokens[0, : len(prompt) + count]


@torch.inference_mode()
def main() -> None:
    from transformers import AutoModelForCausalLM, AutoTokenizer

    device = "cuda" if torch.cuda.is_available() else "cpu"

    def load(name: str) -> Model:
        model = AutoModelForCausalLM.from_pretrained(name).to(device)
        return lambda tokens: (model(tokens).logits / 0.7).softmax(-1)

    draft, target = load("distilbert/distilgpt2"), load("openai-community/gpt2")
    tokenizer = AutoTokenizer.from_pretrained("openai-community/gpt2")
    prompt = torch.tensor(tokenizer("The largest city of France is").input_ids, device=device)
    seeds = 1, 2, 1
    texts = [tokenizer.decode(generate(draft, target, prompt, seed, 16)) for seed in seeds]
    for seed, text in zip(seeds, texts, strict=True):
        print(f"seed {seed}: {text!r}")
    assert texts[0] == texts[2] != texts[1]


if __name__ == "__main__":
    main()
