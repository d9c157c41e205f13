"""The complete programs that `against_torch.py --programs` times. They use only torch, with random data and weights.

Each function creates a program's data on a device, and returns the program. Every `topk` call is sorted, and selects
along the last dimension.
"""

from collections.abc import Callable
from itertools import pairwise
from typing import Any, NamedTuple

import torch
from torch.nn import functional
from torch.nn.utils import prune

Run = Callable[[], Any]


def weights(device: str, *sizes: int) -> Any:
    """Of a layer with `sizes[0]` outputs, which are about as large as its inputs."""
    values = torch.randn(sizes, device=device)
    return values / values[0].numel() ** 0.5


def search(device: str, *, queries: int, vectors: int, batch: int) -> Run:
    """Finds the 10 vectors of 128 dimensions that are most similar to each query."""
    base = functional.normalize(torch.randn(vectors, 128, device=device))
    asked = torch.randn(queries, 128, device=device)
    # It is kept, since by chance the CPU's allocator would give a new one fresh pages, which take as long as `topk`.
    scores = torch.empty(batch, vectors, device=device)

    def run() -> Any:
        parts = functional.normalize(asked).split(batch)
        return torch.cat([torch.mm(part, base.T, out=scores).topk(10).indices for part in parts])

    return run


def recall(device: str, *, users: int, items: int, batch: int) -> Run:
    """Judges a recommender: how often a user's next item is among the best 20 that the user has not seen."""
    of_users, of_items = torch.randn(users, 64, device=device), torch.randn(items, 64, device=device)
    seen = torch.randint(items, (users, 30), device=device)
    wanted = torch.randint(items, (users, 1), device=device)
    # It is kept, as in `search`.
    scores = torch.empty(batch, items, device=device)

    def run() -> Any:
        hits = []
        for first in range(0, users, batch):
            rows = slice(first, first + batch)
            torch.mm(of_users[rows], of_items.T, out=scores).scatter_(1, seen[rows], -torch.inf)
            hits.append((scores.topk(20).indices == wanted[rows]).any(1))
        return torch.cat(hits).float().mean()

    return run


def pruning(device: str, *, layers: int, width: int) -> Run:
    """Zeroes the smallest 30 % of each layer's weights, by torch's own method."""
    matrices = [weights(device, width, width) for _ in range(layers)]
    method = prune.L1Unstructured(0.3)

    def run() -> Any:
        return [method.prune(matrix) for matrix in matrices]

    return run


def point_clouds(device: str, *, clouds: int, points: int) -> Run:
    """Classifies point clouds. In each of three layers a point takes the features of its 20 nearest neighbours."""
    positions = torch.randn(clouds, points, 3, device=device)
    layers = [weights(device, 64, inputs) for inputs in (3, 64, 64)]
    classes = weights(device, 40, 64)
    cloud = torch.arange(clouds, device=device)[:, None, None]

    def run() -> Any:
        x = positions
        for layer in layers:
            neighbours = torch.cdist(x, x).topk(20, largest=False).indices
            x = functional.linear(x, layer)
            x = (x[cloud, neighbours].amax(2) - x).relu()
        return functional.linear(x.amax(1), classes).argmax(1)

    return run


def detector(device: str, *, images: int, pixels: int) -> Run:
    """Finds the 100 likeliest objects of 80 classes in each image, as the peaks of a convolutional network's maps."""
    pictures = torch.randn(images, 3, pixels, pixels, device=device)
    stages = [
        (weights(device, outputs, inputs, 3, 3), [weights(device, outputs, outputs, 3, 3) for _ in range(2)])
        for inputs, outputs in pairwise((3, 32, 128, 256))
    ]
    head = weights(device, 80, 256, 1, 1)

    def run() -> Any:
        x = pictures
        for halving, residuals in stages:
            x = functional.conv2d(x, halving, stride=2, padding=1).relu()
            for residual in residuals:
                x = x + functional.conv2d(x, residual, padding=1).relu()
        maps = functional.conv2d(x, head).sigmoid()
        peaks = maps * (maps == functional.max_pool2d(maps, 3, stride=1, padding=1))
        return peaks.flatten(1).topk(100)

    return run


def language_model(device: str, *, sequences: int, tokens: int, layers: int, width: int, vocabulary: int) -> Run:
    """Generates text with a transformer that caches its keys and values. Each token is drawn from the likeliest 50."""
    embedding = weights(device, vocabulary, width)
    sizes = (3 * width, width), (width, width), (4 * width, width), (width, 4 * width)
    blocks = [[weights(device, *size) for size in sizes] for _ in range(layers)]
    heads = width // 64
    caches = torch.zeros(layers, 2, sequences, heads, tokens, 64, device=device)

    def normed(x: Any) -> Any:
        return functional.layer_norm(x, (width,))

    def logits(token: Any, position: int) -> Any:
        x = embedding[token]
        for (into_heads, from_heads, up, down), cache in zip(blocks, caches, strict=True):
            parts = functional.linear(normed(x), into_heads).view(sequences, 3, heads, 64).transpose(0, 1)
            cache[:, :, :, position] = parts[1:]
            keys, values = cache[:, :, :, : position + 1]
            attended = functional.scaled_dot_product_attention(parts[0][:, :, None], keys, values)
            x = x + functional.linear(attended.reshape(sequences, width), from_heads)
            x = x + functional.linear(functional.gelu(functional.linear(normed(x), up)), down)
        return functional.linear(normed(x), embedding)

    def run() -> Any:
        text = [torch.zeros(sequences, dtype=torch.int64, device=device)]
        for position in range(tokens):
            values, indices = logits(text[-1], position).topk(50)
            text.append(indices.gather(1, values.softmax(1).multinomial(1))[:, 0])
        return torch.stack(text, 1)

    return run


def tiny_calls(device: str, *, calls: int) -> Run:
    """Takes the best 4 of 64 floats again and again, which shows what a call itself costs."""
    x = torch.randn(64, device=device)

    def run() -> None:
        for _ in range(calls):
            torch.topk(x, 4)

    return run


class Program(NamedTuple):
    # What the manual's table calls it.
    name: str
    make: Callable[..., Run]
    # The keywords of `make`, for each device.
    cpu: dict[str, int]
    cuda: dict[str, int]


PROGRAMS = [
    Program(
        "vector search",
        search,
        cpu={"queries": 256, "vectors": 100_000, "batch": 64},
        cuda={"queries": 2048, "vectors": 1_000_000, "batch": 512},
    ),
    Program(
        "a recommender's recall",
        recall,
        cpu={"users": 1024, "items": 20_000, "batch": 256},
        cuda={"users": 16_384, "items": 100_000, "batch": 4096},
    ),
    Program("pruning", pruning, cpu={"layers": 2, "width": 1024}, cuda={"layers": 8, "width": 4096}),
    Program(
        "point-cloud network", point_clouds, cpu={"clouds": 4, "points": 1024}, cuda={"clouds": 64, "points": 2048}
    ),
    Program("object detector", detector, cpu={"images": 1, "pixels": 384}, cuda={"images": 32, "pixels": 640}),
    Program(
        "language model",
        language_model,
        cpu={"sequences": 1, "tokens": 8, "layers": 6, "width": 768, "vocabulary": 50_257},
        cuda={"sequences": 32, "tokens": 32, "layers": 12, "width": 2048, "vocabulary": 151_936},
    ),
    Program("1,000 tiny calls", tiny_calls, cpu={"calls": 1000}, cuda={"calls": 1000}),
]
