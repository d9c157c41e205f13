"""Compares calls on random views of a `DTensor`, in random placements, with torch's functions on the whole tensor."""

import math
import random

import torch
from torch.distributed.tensor import DTensor, Partial, Replicate, Shard, distribute_tensor
from torch.testing import assert_close

from cluster_topk import route, select, topk


def distinct(shape):
    count = math.prod(shape)
    return torch.randperm(count, generator=torch.manual_seed(0)).view(shape) * (4 / count) - 2


def ours(x, dim, lengths, padding):
    """Three results that have a gradient, and two that have none."""
    counted = select(x, 2, dim, lengths=lengths, fill_value=0.0, item_counts=True)
    weights = route(x, 2, activation="sigmoid", padding=padding).weights
    values, indices = topk(x, 2, dim)
    return values, counted.values, weights, indices, counted.item_counts


def theirs(x, dim, lengths, padding):
    places = torch.arange(x.shape[dim]).view([-1 if each == dim else 1 for each in range(x.dim())])
    counted = x.where(places < lengths.unsqueeze(dim), -torch.inf).topk(2, dim).values.nan_to_num(neginf=0)
    weights = x.topk(2).values.sigmoid() * ~padding[..., None]
    values, indices = x.topk(2, dim)
    return values, counted, weights, indices, lengths.clamp(max=2).int()


def loss(result):
    return (result * distinct(result.shape)).sum()


def distributed_as(whole, mesh, placements):
    x = distribute_tensor(whole, mesh, [Replicate() if each.is_partial() else each for each in placements])
    terms = math.prod(mesh.size(axis) for axis, each in enumerate(placements) if each.is_partial())
    return DTensor.from_local(x.to_local() / terms, mesh, placements, shape=x.shape, stride=x.stride())


def check_view(mesh, shape, placements, view, dim):
    """Compares results and gradients for one view. Returns False if torch rejects the view, as it does for many."""
    w = distributed_as(distinct(shape), mesh, placements)
    try:
        sharded = view(w).requires_grad_()
    except RuntimeError:
        return False
    x = view(distinct(shape)).requires_grad_()
    assert torch.equal(sharded.full_tensor(), x), "torch's own view is wrong"
    rows = x.shape[:dim] + x.shape[dim + 1 :]
    lengths = torch.arange(rows.numel()).view(rows) * 2 % 7 % (x.shape[dim] + 1)
    padding = distinct(x.shape[:-1]) > 1
    results, expected = ours(sharded, dim, lengths, padding), theirs(x, dim, lengths, padding)
    found = [each.full_tensor() for each in results]
    assert_close(found, list(expected))

    def compare_gradients(our_loss, their_loss):
        (gradient,) = torch.autograd.grad(our_loss, sharded, retain_graph=True)
        assert_close(gradient.full_tensor(), *torch.autograd.grad(their_loss, x, retain_graph=True))

    # One by one: torch takes seconds to plan even a sum of strided shards on three axes.
    for result, of_torch in zip(found[:3], expected[:3], strict=True):
        compare_gradients(loss(result), loss(of_torch))
    # As the experts of a model get their weights.
    compare_gradients(results[2].to_local().square().sum(), expected[2].square().sum())
    return True


def check_random_views(mesh, seeds):
    """Checks one random view per seed, and returns how many of them torch accepted."""
    compared = 0
    for seed in seeds:
        rng = random.Random(seed)
        shape = [rng.choice([2, 4, 4, 8, 8]) for _ in range(rng.choice([3, 4]))]
        choices = [Replicate(), Partial(), *map(Shard, [1, 1, *range(len(shape))])]
        placements = [rng.choice(choices) for _ in range(mesh.ndim)]
        first = rng.choice([0, 0, 1])
        last = min(first + rng.choice([1, 1, 2]), len(shape) - 2 + first)
        is_transposed = rng.random() < 0.3
        dims = len(shape) - (last - first)
        dim = rng.choice([dims - 1, rng.randrange(dims)])

        def view(w, first=first, last=last, is_transposed=is_transposed):
            flat = w.view(*w.shape[:first], -1, *w.shape[last + 1 :])
            return flat.transpose(0, -1) if is_transposed else flat

        try:
            compared += check_view(mesh, shape, placements, view, dim)
        except Exception as error:
            raise AssertionError(f"seed {seed}: {shape} in {placements}, flattened {first}..={last}") from error
    return compared
