"""gpt2 with its output layer split over ranks, which exchange only their best logits.

Run it with `torchrun --standalone --nproc-per-node 2 split_vocabulary.py`. It uses a GPU for each rank if there are so
many, and else the CPU. Needs torch and transformers.
"""

import os
from collections.abc import Callable

import torch
from torch import Tensor, distributed
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.tensor import DTensor, Shard, distribute_tensor
from transformers import AutoModelForCausalLM, AutoTokenizer

from cluster_topk import sample

NAME = "openai-community/gpt2"


def main() -> None:
    torch.set_grad_enabled(False)
    device = "cuda" if torch.cuda.device_count() >= int(os.environ["LOCAL_WORLD_SIZE"]) else "cpu"
    distributed.init_process_group("nccl" if device == "cuda" else "gloo")
    mesh = init_device_mesh(device, (distributed.get_world_size(),))
    model, tokenizer = AutoModelForCausalLM.from_pretrained(NAME).to(device), AutoTokenizer.from_pretrained(NAME)
    split_weight = distribute_tensor(model.lm_head.weight, mesh, [Shard(0)])

    def draw(logits: Tensor, position: int) -> Tensor:
        tokens: Tensor = sample(logits, 50, seed=7, position=position, temperature=0.8, top_p=0.95).tokens
        return tokens

    def split(hidden: Tensor, position: int) -> Tensor:
        # Each rank computes the logits of its own tokens, and all get the one that is drawn.
        token: Tensor = draw(DTensor.from_local(hidden, mesh) @ split_weight.T, position).to_local()
        return token

    def generate(next_token: Callable[[Tensor, int], Tensor]) -> str:
        text = torch.tensor([tokenizer("Once upon a time").input_ids], device=device)
        for _ in range(16):
            hidden = model.transformer(text).last_hidden_state[:, -1]
            text = torch.cat([text, next_token(hidden, text.shape[1])[:, None]], 1)
        return str(tokenizer.decode(text[0]))

    text = generate(split)
    assert text == generate(lambda hidden, position: draw(model.lm_head(hidden), position))
    if mesh.get_rank() == 0:
        print(f"{text!r} on {mesh.size()} ranks, as on one.")
    distributed.destroy_process_group()


if __name__ == "__main__":
    main()
