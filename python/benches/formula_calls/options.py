"""Benchmark cases for the options of `topk`, and for the functions that build on it."""

from collections.abc import Iterator
from random import Random
from typing import Any

import torch
from torch import Tensor

from cluster_topk import Accumulator, merge, pack_mask, select, sparsify, topk

from .case import DTYPES, Call, Case, between

PARTS, PAGE = 4, 16
# Each range of lengths has its column in the summary.
LENGTHS = {"rows of 12": (12, 12), "of 48": (48, 48), "of 200 to 300,000": (200, 300_000)}


def padded(results: Any, is_padding: Tensor) -> tuple[Tensor, Tensor]:
    values, indices = results
    return values.masked_fill_(is_padding, -torch.inf), indices.masked_fill_(is_padding, -1)


def without_negative_infinity(results: Any) -> tuple[Tensor, Tensor]:
    values, indices = results
    return values, indices.masked_fill_(values == -torch.inf, -1)


def at(x: Tensor, indices: Tensor) -> tuple[Tensor, Tensor]:
    return x.gather(-1, indices), indices


def joined(results: list[Any], offsets: list[int], k: int) -> tuple[Tensor, Tensor]:
    values, places = topk(torch.cat([result[0] for result in results], -1), k)
    ids = torch.cat([result[1] + offset for result, offset in zip(results, offsets, strict=True)], -1)
    return values, ids.gather(-1, places)


def leaving_out(x: Tensor, k: int) -> dict[str, tuple[Call, list[Call]]]:
    rows, length = x.shape
    shared, each = torch.randperm(length) < length * 0.6, torch.rand(rows, length) < 0.6
    words, added = pack_mask(shared), torch.zeros(length, dtype=x.dtype).masked_fill(~shared, -torch.inf)
    holed = x.masked_fill(torch.rand(rows, length) < 0.1, -torch.inf)
    lengths, ks = torch.randint(length // 2, length + 1, (rows,)), torch.randint(1, k + 1, (rows,))
    columns, ranks, first = torch.arange(length), torch.arange(k), torch.zeros(length, dtype=x.dtype)
    first[0] = torch.inf
    return {
        "a mask that all rows share": (lambda: topk(x, k, mask=words), [lambda: topk(x + added, k)]),
        "booleans for each row": (
            lambda: topk(x, k, mask=each),
            [lambda: without_negative_infinity(topk(x.where(each, -torch.inf), k))],
        ),
        "`skip_negative_infinity`": (
            lambda: topk(holed, k, skip_negative_infinity=True),
            [lambda: without_negative_infinity(topk(holed, k))],
        ),
        "`lengths`": (
            lambda: topk(x, k, lengths=lengths),
            [lambda: topk(x.where(columns < lengths[:, None], -torch.inf), k)],
        ),
        "`ks`": (lambda: topk(x, k, ks=ks), [lambda: padded(topk(x, k), ranks >= ks[:, None])]),
        "`always_first`": (lambda: topk(x, k, always_first=1), [lambda: at(x, topk(x + first, k).indices)]),
    }


def other_results(x: Tensor, k: int) -> dict[str, tuple[Call, list[Call]]]:
    rows, length = x.shape
    offsets, table = torch.arange(rows) * length, torch.randint(9999, (rows, -(-length // PAGE)))

    def shifted() -> tuple[Tensor, Tensor]:
        values, indices = topk(x, k)
        return values, indices.add_(offsets[:, None])

    def paged() -> tuple[Tensor, Tensor]:
        values, indices = topk(x, k)
        return values, (table.gather(-1, indices >> 4) << 4) + (indices & 15)

    def ties() -> tuple[Tensor]:
        return ((x == topk(x, k).values[:, -1:]).sum(-1, dtype=torch.int32),)

    return {
        "only `kth_values`": (
            lambda: [select(x, k, values=False, indices=False, kth_values=True).kth_values],
            [lambda: [topk(x, k).values[:, -1]], lambda: [select(x, k, indices=False).values[:, -1]]],
        ),
        "`tie_counts`": (lambda: [select(x, k, tie_counts=True).tie_counts], [ties]),
        "`by_magnitude`": (lambda: topk(x, k, by_magnitude=True), [lambda: at(x, topk(x.abs(), k).indices)]),
        '`order="sorted_by_index"`': (
            lambda: topk(x, k, order="sorted_by_index"),
            [lambda: at(x, topk(topk(x, k, sorted=False).indices, k, largest=False).values)],
        ),
        "`index_offsets`": (lambda: topk(x, k, index_offsets=offsets), [shifted]),
        "`page_table`": (lambda: topk(x, k, page_table=table, page_size=PAGE), [paged]),
    }


def built_on_it(x: Tensor, k: int) -> dict[str, tuple[Call, list[Call]]]:
    length = x.shape[-1] // PARTS
    chunks, own = [x[:, part * length :][:, :length].contiguous() for part in range(PARTS)], min(k, length)
    offsets, results = [part * length for part in range(PARTS)], [topk(chunk, own) for chunk in chunks]

    def scattered(values: Tensor, indices: Tensor) -> list[Tensor]:
        return [torch.zeros_like(x).scatter_(-1, indices, values)]

    def accumulated() -> Any:
        accumulator = Accumulator(k)
        return [accumulator.add(chunk) for chunk in chunks][-1]

    return {
        "`sparsify`": (lambda: [sparsify(x, k)], [lambda: scattered(*topk(x, k, sorted=False))]),
        "`sparsify` by magnitude": (
            lambda: [sparsify(x, k, by_magnitude=True)],
            [lambda: scattered(*at(x, topk(x.abs(), k, sorted=False).indices))],
        ),
        "`merge` of a list of 4 results": (
            lambda: merge(results, k, largest=True, id_offsets=offsets),
            [lambda: joined(results, offsets, k)],
        ),
        "`Accumulator` of 4 chunks": (
            accumulated,
            [lambda: joined([topk(chunk, own) for chunk in chunks], offsets, k)],
        ),
    }


def cases(random: Random, shapes: int) -> Iterator[Case]:
    for note, lengths in LENGTHS.items():
        for nth in range(shapes):
            length = between(random, *lengths)
            rows, k = max(between(random, 300_000, 3_000_000) // length, 1), between(random, 1, min(length // 3, 1000))
            x = torch.randn(rows, length).to(DTYPES[nth % 2])
            for kind, (ours, formulas) in (leaving_out(x, k) | other_results(x, k) | built_on_it(x, k)).items():
                yield Case(kind, x, k, ours, formulas, note=note)
