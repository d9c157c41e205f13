"""Trains a top-k autoencoder on the handwritten digits, and compares each step's loss and gradients with plain torch's.

Needs torch and NumPy.
"""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from cluster_topk import sparsify

DIGITS = Path(__file__).parents[2] / "host/examples/data/digits.npy"
FEATURES, K, STEPS = 256, 8, 200

torch.manual_seed(0)
device = "cuda" if torch.cuda.is_available() else "cpu"
images = torch.from_numpy(np.load(DIGITS)).reshape(-1, 64).to(device, torch.float32) / 16
encoder, decoder = torch.nn.Linear(64, FEATURES, device=device), torch.nn.Linear(FEATURES, 64, device=device)
parameters = [*encoder.parameters(), *decoder.parameters()]
optimizer = torch.optim.Adam(parameters, lr=0.003)


def by_torch(x: Tensor, k: int) -> Tensor:
    # `torch.topk` would break ties in any way.
    values, indices = x.sort(descending=True, stable=True)
    return torch.zeros_like(x).scatter(-1, indices[:, :k], values[:, :k])


def loss_and_gradients(activation: Callable[[Tensor, int], Tensor], batch: Tensor) -> tuple[Tensor, ...]:
    loss = (decoder(activation(encoder(batch), K)) - batch).square().mean()
    return loss, *torch.autograd.grad(loss, parameters)


for step in range(STEPS + 1):
    batch = images[torch.randint(len(images), (128,))]
    loss, *gradients = ours = loss_and_gradients(sparsify, batch)
    torch.testing.assert_close(ours, loss_and_gradients(by_torch, batch))
    for parameter, gradient in zip(parameters, gradients, strict=True):
        parameter.grad = gradient
    optimizer.step()
    if step % 50 == 0:
        print(f"step {step:3}: mean squared error {loss.item():.4f}")

variance = images.var(0).mean().item()
assert loss.item() < variance / 2
print(f"{K} of {FEATURES} features explain {1 - loss.item() / variance:.0%} of the variance; the gradients are torch's")
