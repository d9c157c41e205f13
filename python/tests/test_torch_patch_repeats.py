"""Tests that the patched `torch.topk` always gives the same bits, which the two passes of a checkpoint rely on."""

import math
import random
from contextlib import contextmanager

import pytest
import torch
from test_torch_patch import DTYPES, by_sorting, in_process, on_gpu, only_emulated, patched, with_interface
from torch.utils.checkpoint import checkpoint

from cluster_topk import set_cooperative_share

pytestmark = [pytest.mark.only("torch", "torch-cuda"), with_interface]


@contextmanager
def full_cache():
    """torch may get hardly more of the GPU, but has plenty in its cache. Other programs keep their room."""
    torch.cuda.empty_cache()
    torch.empty(2**27, dtype=torch.uint8, device="cuda")
    torch.cuda.set_per_process_memory_fraction((torch.cuda.memory_reserved() + 2**24) / torch.cuda.mem_get_info()[1])
    try:
        yield
    finally:
        torch.cuda.set_per_process_memory_fraction(1.0)


def with_a_full_cache(call):
    with full_cache():
        return call()


def with_share(share, call):
    before = set_cooperative_share(share)
    try:
        return call()
    finally:
        set_cooperative_share(before)


def on_another_stream(call):
    torch.cuda.synchronize()
    with torch.cuda.stream(torch.cuda.Stream()):
        results = call()
    torch.cuda.synchronize()
    return results


def in_a_graph(call):
    graph = torch.cuda.CUDAGraph()
    with torch.cuda.graph(graph):
        results = call()
    graph.replay()
    return [result.cpu() for result in results]


def with_threads(threads, call):
    before = torch.get_num_threads()
    torch.set_num_threads(threads)
    try:
        return call()
    finally:
        torch.set_num_threads(before)


# The rows, their length, and `k`: short rows, longer ones, a long one, a large sort, and MiBs of scratch memory.
SIZES = [(200, 30, 30), (20, 2000, 300), (1, 100_000, 1000), (2, 20_000, 4500), (600, 512, 20)]


def random_call(device, seed):
    draw, (rows, length, most_k) = random.Random(seed), SIZES[seed % len(SIZES)]
    length += draw.randrange(length // 8)
    k = draw.randint(math.ceil(0.92 * most_k), most_k)
    dim = 0 if rows * length > 2**18 else draw.randrange(2)
    shape = (length, rows) if dim == 0 else (rows, length)
    dtype = getattr(torch, draw.choice([name for name in DTYPES if rows * length < 2**18 or name[-2:] in ("32", "64")]))
    # Half of the calls have many ties.
    x = torch.randint(draw.choice([100, 2**20]), shape, generator=torch.Generator().manual_seed(seed))
    x = (x / 16 if dtype.is_floating_point else x).to(dtype)
    return x.to(device), k, dim, draw.random() < 0.5, draw.random() < 0.25


def bits(results):
    return [result.cpu().flatten().view(torch.uint8) for result in results]


@pytest.mark.parametrize("seed", range(10))
def test_a_call_gives_the_same_bits_in_all_circumstances(kind, seed):
    x, k, dim, largest, is_sorted = random_call(kind.device, seed)

    def call():
        with patched(1):
            return x.topk(k, dim, largest, is_sorted)

    first = call()
    assert first.indices.cpu().sort(dim).values.equal(by_sorting(x.cpu(), k, dim, largest)[1].sort(dim).values)
    if x.is_cuda:
        others = {f"share {share}": with_share(share, call) for share in (0, random.Random(seed).random())}
        others |= {how.__name__: how(call) for how in (with_a_full_cache, on_another_stream, in_a_graph)}
    else:
        others = {f"{threads} threads": with_threads(threads, call) for threads in (1, 2, 3, 7)}
    assert [name for name, other in others.items() if not all(map(torch.equal, bits(other), bits(first)))] == []


@on_gpu
def test_the_cache_fills_between_the_passes_of_a_checkpoint(kind):
    keys = torch.randperm(16_500 * 17, generator=torch.Generator().manual_seed(0)).float().view(16_500, 17) + 1
    x = keys.to(kind.device).requires_grad_()
    with patched(2):
        values = checkpoint(lambda x: x.topk(4097, 0, sorted=False).values, x, use_reentrant=False)
        with full_cache():
            (values * values / 2).sum().backward()
    assert x.grad.cpu().equal(keys.where(keys >= keys.sort(0).values[-4097], 0))


@on_gpu
@only_emulated
def test_shares_that_change_the_launches(kind):
    """Without clusters only a cooperative launch divides a row among blocks."""
    program = """
        import io
        from cluster_topk import plan
        from test_torch_patch_repeats import bits, random_call, with_share

        def launches_and_bits():
            lines = plan(x, k, dim, largest, file=io.StringIO()).splitlines()
            return [line for line in lines if line.startswith("launch")], bits(x.topk(k, dim, largest, is_sorted))

        patch()
        for seed in (2, 3):
            x, k, dim, largest, is_sorted = random_call(device, seed)
            usual = launches_and_bits()
            for share in (0, 0.4):
                launches, found = with_share(share, launches_and_bits)
                print(launches != usual[0], all(map(torch.equal, found, usual[1])))
        print(*counts())
    """
    *lines, calls = in_process(kind, program, EMULATED_CAPABILITY="80")[0]
    assert calls == "6 0"
    assert "True True" in lines
    assert set(lines) <= {"True True", "False True"}


@on_gpu
@only_emulated
def test_a_call_that_torch_cannot_sort_either_fails(kind):
    program = """
        def without_room_to_sort(x, k, dim=-1, largest=True, sorted=True, **out):
            if sorted:
                raise torch.OutOfMemoryError("no room")
            return kernels_on_cpu.on_cpu(torch.ops.aten.topk.values, x, k, dim, largest, sorted, **out)

        library = torch.library.Library("aten", "IMPL")
        library.m.impl("topk.values", "CUDA", without_room_to_sort, False)
        patch()
        x = torch.arange(9.0).to(device)
        try:
            print(x.topk(2, sorted=False))
        except RuntimeError as error:
            print("refused", *counts())
    """
    # With this share our call fails, as it would for want of memory.
    lines, _ = in_process(kind, program, CLUSTER_TOPK_COOPERATIVE_SHARE="half")
    assert lines == ["refused 0 1"]
