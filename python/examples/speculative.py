"""Speculative decoding by comparison: distilgpt2 drafts tokens, and gpt2 accepts those that it would have drawn itself.

Both draw with the same seed and position, and so with the same random number for each token, which makes them agree
often. That takes an array of seeds. The text is that of gpt2 alone, whatever the drafts were. Needs torch and
transformers, and downloads the models from Hugging Face.
"""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from cluster_topk import sample

# From tokens of shape (requests, length) to the logits of the token behind each of them. No token affects the logits
# before it, so shorter texts may be padded with anything.
Model = Callable[[Tensor], Tensor]

DRAFTED = 4


def draw(model: Model, texts: Tensor, places: Tensor, rule: dict[str, Any]) -> Tensor:
    """The tokens that a model puts at these `places` of each text.

    The `rule` has arguments of `sample`. Each is a number, or a tensor with one for each request.
    """
    logits = model(texts[:, : int(places.max())])
    requests = torch.arange(len(texts), device=texts.device)[:, None]
    of_places = {
        name: value[:, None].expand_as(places) if isinstance(value, Tensor) else value for name, value in rule.items()
    }
    return sample(logits[requests, places - 1], position=places, **of_places).tokens.long()


def step(draft: Model, target: Model, texts: Tensor, lengths: Tensor, rule: dict[str, Any], drafted: int) -> Tensor:
    """Writes from 1 to `drafted` + 1 further tokens of each text, and returns the new lengths."""
    places = lengths[:, None] + torch.arange(drafted + 1, device=texts.device)
    for nth in range(drafted):
        texts.scatter_(1, places[:, nth, None], draw(draft, texts, places[:, nth, None], rule))
    wanted = draw(target, texts, places, rule)
    # The target's tokens count up to the first that differs from its draft, since only correct ones precede these.
    accepted = (wanted == texts.gather(1, places))[:, :-1].cumprod(1).sum(1)
    texts.scatter_(1, places, wanted)
    return lengths + accepted + 1


def generate(
    draft: Model, target: Model, prompts: list[Tensor], count: int, rule: dict[str, Any], drafted: int = DRAFTED
) -> tuple[Tensor, int]:
    """The `count` tokens that follow each of the `prompts`, and the number of the target's passes."""
    texts = torch.nn.utils.rnn.pad_sequence(prompts, batch_first=True)
    texts = torch.nn.functional.pad(texts, (0, count + drafted + 1))
    starts = torch.tensor([len(prompt) for prompt in prompts], device=texts.device)
    # One seed would be the batch's, and give each row other numbers: a draft would not share those of its target.
    seed = rule["seed"]
    seeds = seed if isinstance(seed, Tensor) else torch.tensor(seed, dtype=torch.uint64, device=texts.device)
    rule = {**rule, "seed": seeds.expand(len(prompts))}
    lengths, passes = starts, 0
    while (lengths < starts + count).any():
        # A request that has ended stays in the batch, and writes behind its text.
        lengths = step(draft, target, texts, lengths, rule, drafted).minimum(starts + count)
        passes += 1
    return texts.gather(1, starts[:, None] + torch.arange(count, device=texts.device)), passes


@torch.inference_mode()
def main() -> None:
    from transformers import AutoModelForCausalLM, AutoTokenizer

    device = "cuda" if torch.cuda.is_available() else "cpu"

    def load(name: str) -> Model:
        model = AutoModelForCausalLM.from_pretrained(name).to(device)
        return lambda texts: model(texts).logits

    draft, target = load("distilbert/distilgpt2"), load("openai-community/gpt2")
    tokenizer = AutoTokenizer.from_pretrained("openai-community/gpt2")
    requests = ["The largest city of France is", "Once upon a time"]
    prompts = [torch.tensor(tokenizer(request).input_ids, device=device) for request in requests]
    rule = {
        "seed": torch.tensor([1, 2], device=device),
        "temperature": torch.tensor([0.7, 1.0], device=device),
        "k": 50,
        "top_p": 0.9,
    }
    tokens, passes = generate(draft, target, prompts, 16, rule)
    for request, own in zip(requests, tokens, strict=True):
        print(repr(request + tokenizer.decode(own)))
    alone, passes_alone = generate(draft, target, prompts, 16, rule, drafted=0)
    print(f"{passes} passes of gpt2. Without drafts it takes {passes_alone} for the same text.")
    assert tokens.equal(alone)


if __name__ == "__main__":
    main()
