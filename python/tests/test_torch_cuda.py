"""Tests calls with torch's streams, graphs and allocator, on a GPU."""

import gc
import io
import threading
from contextlib import contextmanager

import pytest
import torch
from conftest import IS_CUDA_EMULATED
from process import run
from test_torch import assert_equal, distinct
from torch.utils.checkpoint import checkpoint

from cluster_topk import _native, pack_mask, plan, select, topk, topk_packed

pytestmark = pytest.mark.only("torch-cuda")
# Either order of NaNs; the whole GPU for a row; a sort in the workspace.
CALLS = [
    ((64, 4096), 8, "by_sign_and_payload"),
    ((64, 4096), 8, None),
    ((1, 1 << 20), 50, None),
    ((4, 131_072), 5000, None),
]


@pytest.mark.parametrize("stream", [torch.cuda.default_stream, torch.cuda.Stream], ids=["default", "new"])
def test_the_current_stream_gets_the_work_and_nothing_waits(kind, stream):
    later, stream = distinct(kind, 8, 50_000), stream()
    x = torch.zeros_like(later)
    torch.cuda.synchronize()
    with torch.cuda.stream(stream):
        # To load a kernel or to fill the allocator's cache may wait.
        torch.cuda._sleep(1)
        topk(x, 20)
        torch.cuda._sleep(2_000_000_000)  # cycles
        x.copy_(later)
        results = topk(x, 20)
        assert not stream.query()
        assert_equal(results, torch.topk(later, 20))


@pytest.mark.parametrize(("shape", "k", "nans"), CALLS)
def test_graph(kind, shape, k, nans):
    x, graph = distinct(kind, *shape), torch.cuda.CUDAGraph()
    topk(x, k, nans=nans)
    with torch.cuda.graph(graph):
        results = topk(x, k, nans=nans)
    for _ in range(2):
        x.neg_()
        graph.replay()
        assert_equal(results, torch.topk(x, k))


@pytest.mark.real_gpu("the graph holds a kernel of torch")
def test_graph_with_copies_and_options(kind):
    x, ks, graph = distinct(kind, 3, 4, 100)[:, :2], kind.put([[1, 2]] * 3), torch.cuda.CUDAGraph()
    out = topk(x, 2, ks=ks)
    with torch.cuda.graph(graph):
        topk(x, 2, ks=ks, out=out)
    x.neg_()
    ks.copy_(3 - ks)
    graph.replay()
    values, indices = torch.topk(x, 2)
    values[:, 1, 1], indices[:, 1, 1] = -torch.inf, -1
    assert_equal(out, (values, indices))


@pytest.mark.real_gpu("the compiler makes kernels of Triton")
def test_compile_into_graphs(kind):
    compiled = torch.compile(lambda x: topk(x + 1, 10), fullgraph=True, mode="reduce-overhead")
    for factor in (1, -1, 2, -2):  # warm-up, capture, replays
        x = distinct(kind, 4, 30_000) * factor
        assert_equal(compiled(x), torch.topk(x + 1, 10))


def masked_topk(x, k, allowed, dim=-1):
    return torch.topk(x.masked_fill(~allowed, -torch.inf), k, dim)


def test_booleans_are_packed_on_the_current_stream(kind):
    x, stream = distinct(kind, 3, 100), torch.cuda.Stream()
    later = x % 3 == 0
    allowed = ~later
    torch.cuda.synchronize()
    with torch.cuda.stream(stream):
        # To load a kernel or to fill the allocator's cache may wait.
        torch.cuda._sleep(1)
        topk(x, 5, mask=allowed)
        torch.cuda._sleep(2_000_000_000)  # cycles
        allowed.copy_(later)
        results = topk(x, 5, mask=allowed)
        assert not stream.query()
        assert_equal(results, masked_topk(x, 5, later))


@pytest.mark.parametrize("dim", [0, 1])
def test_booleans_in_a_graph(kind, dim):
    x, graph = distinct(kind, 40, 70), torch.cuda.CUDAGraph()
    allowed = x % 2 == 0
    assert_equal(topk(x, 5, dim, mask=allowed), masked_topk(x, 5, allowed, dim))
    with torch.cuda.graph(graph):
        results = topk(x, 5, dim, mask=allowed)
    for _ in range(2):
        allowed.logical_not_()
        graph.replay()
        assert_equal(results, masked_topk(x, 5, allowed, dim))


COLD_CAPTURE = """
import os, torch
from cluster_topk import pack_mask
from cluster_topk._torch.framework import Torch

allowed, packed, calls = torch.tensor([True, False, True] + [False] * 29, device="cuda"), Torch.pack_bits, []
if "EMULATED_CUDA" in os.environ:
    from emulated_cuda import kernels_on_cpu

    kernels_on_cpu.install()
    # No graph can hold a kernel of torch there, so their result is made beforehand.
    known = packed(Torch(), allowed.view(1, 32))
    packed = lambda *_: known
Torch.pack_bits = lambda *arguments: calls.append(1) or packed(*arguments)
for _ in ("cold", "warm"):
    graph = torch.cuda.CUDAGraph()
    with torch.cuda.graph(graph):
        words = pack_mask(allowed)
    graph.replay()
    print(words.tolist(), pack_mask(allowed).tolist(), len(calls))
"""


def test_only_a_capture_without_a_warm_up_has_torch_pack_booleans(kind):
    assert run(COLD_CAPTURE) == "[5] [5] 1\n" * 2


def test_booleans_in_a_compiled_function(kind):
    x = distinct(kind, 3, 100)
    allowed = x % 2 == 0
    compiled = torch.compile(lambda x, allowed: topk(x, 5, mask=allowed), fullgraph=True, backend="eager")
    assert_equal(compiled(x, allowed), masked_topk(x, 5, allowed))


def test_a_build_for_rocm_packs_booleans_itself(kind, monkeypatch):
    allowed = torch.tensor([True, False, True], device=kind.device)
    monkeypatch.setattr(torch.version, "hip", "6.4")
    monkeypatch.delattr(_native, "pack_mask_on_gpu")
    assert pack_mask(allowed).tolist() == [5]


def test_the_workspace_is_torchs(kind):
    x = distinct(kind, 4, 131_072)
    out = topk(x, 5000)
    before = torch.cuda.memory_allocated()
    torch.cuda.reset_peak_memory_stats()
    topk(x, 5000, out=out)
    assert torch.cuda.max_memory_allocated() > before == torch.cuda.memory_allocated()


def test_a_thread_that_has_not_used_cuda(kind):
    x = distinct(kind, 4, 1000)
    out = topk(-x, 5, nans="by_sign_and_payload")
    thread = threading.Thread(target=lambda: topk(x, 5, out=out, nans="by_sign_and_payload"))
    thread.start()
    thread.join()
    assert_equal(out, torch.topk(x, 5))


def test_host_tensors_beside_a_gpu(kind):
    x = distinct(kind, 2, 9)
    assert_equal(topk(x.cpu().pin_memory(), 3), torch.topk(x.cpu(), 3))
    with pytest.raises(ValueError, match="lengths is on the CPU: it must be on GPU 0"):
        topk(x, 3, lengths=torch.tensor([1, 1]))


@pytest.mark.skipif(torch.cuda.device_count() < 2, reason="it needs two GPUs")
def test_the_gpu_of_the_tensor_tells_whether_a_graph_is_captured(kind):
    x = distinct(kind, 2, 9)
    other, ks = x.to("cuda:1"), [3, 3]
    topk(x, 3, ks=ks)
    topk(other, 3, ks=ks)
    out = topk(-other, 3)
    stream, graph = torch.cuda.Stream(1), torch.cuda.CUDAGraph()
    with torch.cuda.device(1), torch.cuda.graph(graph, stream=stream, capture_error_mode="relaxed"):
        # GPU 0 is not being captured, so it may read a list.
        beside = topk(x, 3, ks=ks)
        with torch.cuda.device(0):
            topk(other, 3, out=out)
            with pytest.raises(RuntimeError, match="ks is a list, which a CUDA graph cannot read"):
                topk(other, 3, ks=ks)
    graph.replay()
    assert_equal(beside, torch.topk(x, 3))
    assert_equal(out, torch.topk(other, 3))


@pytest.mark.skipif(not IS_CUDA_EMULATED, reason="other processes take memory of a real GPU meanwhile")
def test_memory_is_after_1000_graphs_as_after_10(kind):
    # The graphs of earlier tests would otherwise give their memory back meanwhile.
    gc.collect()
    x, lengths, free = distinct(kind, 1, 8), kind.put([5]), []
    out = topk(x, 1, lengths=lengths)
    for _ in range(1000):
        graph = torch.cuda.CUDAGraph()
        with torch.cuda.stream(torch.cuda.Stream()):
            graph.capture_begin()
            topk(x, 1, lengths=lengths, out=out)
            graph.capture_end()
        del graph
        topk(x, 1, lengths=lengths, out=out)
        torch.cuda.synchronize()
        torch.cuda.empty_cache()
        free.append(torch.cuda.mem_get_info()[0])
    assert free[-1] == free[9]


ANY_TIES = {"determinism": "not_guaranteed", "order": "sorted"}
# For 2 x 4,096 keys: calls whose contract leaves the order open, or the choice among equal keys.
UNORDERED = {
    "topk": lambda x: topk(x, 64, sorted=False),
    "any ties": lambda x: topk(x, 64, **ANY_TIES),
    "with lengths": lambda x: topk(x, 64, order="unsorted", lengths=[4096, 4000]),
    "select": lambda x: select(x, 64, sorted=False),
    "operator": lambda x: torch.ops.cluster_topk.topk(x, 64, sorted=False),
    "topk_packed": lambda x: topk_packed(x.view(-1), 64, offsets=[0, 4096, 8192], sorted=False, size=128),
}


def tied(kind):
    """Each key is there 48 times in all, so the k-th has ties."""
    return (distinct(kind, 2, 4096) / 48).floor()


@contextmanager
def deterministic_algorithms():
    torch.use_deterministic_algorithms(True)
    # On the emulated driver that fill allocates, and so would call itself.
    torch.utils.deterministic.fill_uninitialized_memory = False
    try:
        yield
    finally:
        torch.use_deterministic_algorithms(False)
        torch.utils.deterministic.fill_uninitialized_memory = True


@pytest.mark.parametrize("use_reentrant", [False, True])
@pytest.mark.parametrize("name", UNORDERED)
@pytest.mark.parametrize("is_detached", [False, True])
def test_a_checkpoint_has_the_gradient_of_its_first_pass(kind, name, use_reentrant, is_detached):
    import cluster_topk.ops  # noqa: F401

    x, weights = tied(kind).requires_grad_(), distinct(kind, 2, 64) + 1

    def of_detached_keys(x):
        with torch.no_grad():
            indices = UNORDERED[name](x.detach())[1]
        return x.gather(1, indices.view(2, 64)), indices

    function = of_detached_keys if is_detached else lambda x: tuple(UNORDERED[name](x)[:2])
    values, indices = checkpoint(function, x, use_reentrant=use_reentrant)
    (values.view(2, 64) * weights).sum().backward()
    assert_equal([x.grad], [torch.zeros_like(x).scatter(1, indices.view(2, 64), weights)])
    # Two passes in an open order may agree by chance.
    if name == "with lengths":
        assert (indices.diff() > 0).all()
    else:
        assert (values.detach().view(2, 64).diff() <= 0).all()


@pytest.mark.parametrize("cause", ["gradient", "deterministic algorithms"])
@pytest.mark.parametrize("form", ["lengths", "ends", "offsets"])
def test_rows_with_lengths_repeat_by_ascending_indices(kind, form, cause):
    x = distinct(kind, 2, 4096)
    expected = torch.stack([x[0, :4096].topk(2048).indices, x[1, :4000].topk(2048).indices]).sort().values
    keys, options = {
        "lengths": (x, {"lengths": [4096, 4000]}),
        "ends": (x, {"starts": [0, 0], "ends": [4096, 4000]}),
        "offsets": (x.view(-1), {"offsets": [0, 4096, 8096]}),
    }[form]
    arguments = {"x": keys.requires_grad_(cause == "gradient"), "k": 2048, "values": False, **options}
    with torch.enable_grad() if cause == "gradient" else deterministic_algorithms():
        found = select(sorted=False, **arguments).indices
        plans = [plan(order=order, file=io.StringIO(), **arguments) for order in ("unsorted", "sorted_by_index")]
    assert_equal([found], [expected])
    assert plans[0] == plans[1]


@pytest.mark.parametrize(("dtype", "k"), [(torch.float64, 64), (torch.float32, 4097)])
def test_both_passes_sort_by_value_where_ascending_indices_take_more_launches(kind, dtype, k):
    x = distinct(kind, 1, 4200).to(dtype)
    with deterministic_algorithms():
        first = topk(x, k, sorted=False, lengths=[4200]).indices
    second = topk(x.clone().requires_grad_(), k, sorted=False, lengths=[4200]).indices
    assert_equal([first, second], [x.topk(k).indices] * 2)


@pytest.mark.parametrize("k", [None, "3", 2.0])
@pytest.mark.parametrize("options", [{}, {"lengths": [8, 5]}, {"starts": [0, 1], "ends": [8, 5]}, {"offsets": [0, 5]}])
@pytest.mark.parametrize("function", [topk, select, plan])
def test_a_call_that_repeats_names_a_k_that_is_no_integer(kind, function, options, k):
    x = distinct(kind, 8) if "offsets" in options else distinct(kind, 2, 8)
    with pytest.raises(TypeError, match=r"^k is .*integer"):
        function(x.requires_grad_(), k, sorted=False, **options)


def test_the_plan_is_that_of_the_call_that_repeats(kind):
    def planned(x, **options):
        return plan(x, 64, file=io.StringIO(), **options)

    x = tied(kind)
    assert planned(x, sorted=False) != planned(x)
    assert planned(x.clone().requires_grad_(), sorted=False) == planned(x)
    with deterministic_algorithms():
        assert planned(x, sorted=False) == planned(x)
        assert planned(x, **ANY_TIES) == planned(x, determinism="run_to_run")
        assert planned(x, order="sorted_by_index") != planned(x)


def test_a_call_that_repeats_still_refuses_a_wrong_contract(kind):
    x = tied(kind).requires_grad_()
    with pytest.raises(ValueError, match="order is 'sorted', but sorted is False"):
        topk(x, 1, sorted=False, order="sorted")
    with pytest.raises(TypeError, match="sorted is of"):
        topk(x, 1, sorted=0)
