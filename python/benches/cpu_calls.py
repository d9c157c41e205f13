"""Calls of search, sparsity and graphs on one CPU thread, each beside what a program would write without the package.

Needs the package built with `--release`, NumPy and torch. Prints a table; each time is the least of 30 turns.
"""

import os
import timeit
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
import torch

from cluster_topk import merge, pack_mask, select, sparsify, token_mask, topk, topk_packed

Case = tuple[str, Callable[[], Any], str, Callable[[], Any]]


def merging(parts: int, k: int) -> Case:
    values, ids = torch.randn(parts, 1000, 2000).topk(k)

    def theirs() -> Any:
        best, places = torch.cat(tuple(values), -1).topk(k)
        return best, torch.cat(tuple(ids), -1).gather(-1, places)

    name = f"`merge` of {parts} x 1,000 x {k}"
    return name, lambda: merge(values, ids, k, largest=True)[0], "`cat`, `topk`, `gather`", lambda: theirs()[0]


def excluding(rows: int) -> Case:
    scores, seen = torch.randn(rows, 3000), torch.randint(3000, (rows, 50))
    return (
        f"10 of {rows} x 3,000 without 50 ids, by `token_mask`",
        lambda: topk(scores, 10, mask=token_mask(seen, 3000, allowed=False))[0],
        "`scatter`, `topk`",
        lambda: scores.scatter(-1, seen, -torch.inf).topk(10)[0],
    )


def pooling() -> Case:
    sizes = torch.tensor([30] * 1000 + [20_000])
    x, graphs, ks = torch.randn(50_000), torch.repeat_interleave(sizes), sizes // 2
    offsets = torch.cat([sizes.new_zeros(1), sizes.cumsum(0)])

    def theirs() -> Any:
        values, order = x.sort(descending=True)
        of_nodes, order = graphs[order].sort(stable=True)
        return values[order][torch.arange(len(x)) - offsets[of_nodes] < ks[of_nodes]]

    name = "`topk_packed`: half of 1,000 graphs of 30 nodes and one of 20,000"
    return name, lambda: topk_packed(x, offsets=offsets, ks=ks)[0], "two sorts", theirs


def pruning(share: float) -> Case:
    """Both copy the weights first, so that each turn finds them dense."""
    weights = np.random.default_rng(0).standard_normal(38_000_000, "float32")
    work, k = weights.copy(), int(share * weights.size)

    def ours() -> Any:
        np.copyto(work, weights)
        return sparsify(work, k, dim=None, by_magnitude=True, out=work)[:1000].copy()

    def theirs() -> Any:
        np.copyto(work, weights)
        magnitudes = np.abs(work)
        np.multiply(work, magnitudes >= np.partition(magnitudes, -k)[-k], out=work)
        return work[:1000].copy()

    return f"`sparsify` in place by magnitude: {100 * share:.0f} % of 38 million keys", ours, "`np.partition`", theirs


def cases() -> Iterator[Case]:
    yield from (merging(8, 100), merging(64, 10))
    keys, half = torch.randn(4_000_000).numpy(), 2_000_000
    yield (
        "only `kth_values`, the median of 4 million keys",
        lambda: select(keys, half, largest=False, values=False, indices=False, kth_values=True).kth_values,
        "`np.partition`",
        lambda: np.partition(keys, half - 1)[half - 1],
    )
    allowed = torch.rand(256, 20_000) < 0.5
    yield (
        "`pack_mask` of 256 x 20,000 in torch",
        lambda: pack_mask(allowed),
        "`np.packbits`",
        lambda: np.packbits(allowed.numpy(), -1, bitorder="little").view(np.int32),
    )
    yield from (excluding(1), excluding(256))
    x, ones = torch.randn(32, 1024, requires_grad=True), torch.ones(32, 8)
    name = "8 of 32 x 1,024 with a gradient"
    yield name, lambda: topk(x, 8)[0], "`topk`", lambda: x.topk(8)[0]
    yield (
        "the same, and its backward pass",
        lambda: torch.autograd.grad(topk(x, 8)[0], x, ones)[0],
        "`topk`",
        lambda: torch.autograd.grad(x.topk(8)[0], x, ones)[0],
    )
    yield pooling()
    weights = torch.from_numpy(keys)
    yield (
        "`sparsify` by magnitude: 1 % of 4 million keys",
        lambda: sparsify(weights, 40_000, by_magnitude=True),
        "`abs`, `topk`, `scatter`",
        lambda: torch.zeros_like(weights).scatter_(0, at := weights.abs().topk(40_000, sorted=False)[1], weights[at]),
    )
    yield from (pruning(0.5), pruning(0.9))


os.environ["RAYON_NUM_THREADS"] = "1"
torch.set_num_threads(1)
torch.manual_seed(0)
print(f"NumPy {np.__version__}, torch {torch.__version__}\n")
print("| call | beside | ours, µs | theirs, µs | our speed |\n| --- | --- | --- | --- | --- |")
for call, ours, peer, theirs in cases():
    assert (ours() == theirs()).all(), call
    count = max(1, int(0.005 / timeit.timeit(ours, number=1)))
    # In turns, so that a busy second of the machine spoils neither figure.
    turns = [[timeit.timeit(each, number=count) for each in (ours, theirs)] for _ in range(30)]
    own, other = np.min(turns, axis=0) / count * 1e6
    print(f"| {call} | {peer} | {own:,.0f} | {other:,.0f} | {other / own:.2f} |")
