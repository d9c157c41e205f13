"""Tests what else a program could notice about the patched `torch.topk`: item order, memory, threads and contexts."""

import os

import pytest
import torch
from conftest import IS_CUDA_EMULATED
from test_torch import assert_equal
from test_torch_patch import DTYPES, by_sorting, forms, in_process, on_cpu, on_gpu, patched, with_interface
from test_views import ON_THE_CPU, VIEWS, whole

pytestmark = [pytest.mark.only("torch", "torch-cuda"), with_interface]


def random(*shape, dtype="float32"):
    return (torch.randn(shape, generator=torch.Generator().manual_seed(0)) * 20 + 100).to(getattr(torch, dtype))


def assert_kth_is_last(x, k, dim, largest):
    with patched(1):
        values, indices = x.topk(k, dim, largest, sorted=False)
    theirs = x.topk(k, dim, largest, sorted=False).values
    same = {"rtol": 0, "atol": 0, "equal_nan": True}
    torch.testing.assert_close(values.select(dim, -1), theirs.select(dim, -1), **same)
    torch.testing.assert_close(values, x.gather(dim, indices), **same)
    assert_equal([indices.sort(dim).values], [by_sorting(x, k, dim, largest)[1].sort(dim).values])


@on_cpu
@pytest.mark.parametrize("largest", [True, False])
@pytest.mark.parametrize("dtype", DTYPES)
def test_the_last_unsorted_item_is_the_kth(dtype, largest):
    x = random(3, 700, 5, dtype=dtype)
    for view, dim in [(x, 1), (x.mT.contiguous(), 2), (x[0].T.contiguous().T, 0), (x[:, :40].contiguous(), 1)]:
        length = view.shape[dim]
        for k in (1, 4, 11, length // 2, length - 1, length):
            assert_kth_is_last(view, k, dim, largest)


@on_cpu
@pytest.mark.parametrize("largest", [True, False])
@pytest.mark.parametrize("nan", [torch.nan, -torch.nan])
def test_the_last_unsorted_item_among_nans(nan, largest):
    x = random(8, 100)
    x[:, 3::4] = nan
    for k in (20, 25, 50, 76, 100):
        assert_kth_is_last(x, k, 1, largest)


@on_cpu
@pytest.mark.parametrize("largest", [True, False])
@pytest.mark.parametrize(("length", "k"), [(50_272, 4), (50_272, 785), (6400, 100)])
def test_few_unsorted_items_are_sorted_as_by_torch(length, k, largest):
    x = random(4, length)
    with patched(1):
        ours = x.topk(k, largest=largest, sorted=False)
    assert_equal([ours.values], [x.topk(k, largest=largest, sorted=False).values])


def allocated_by(call, device):
    """Its results, and a bound of the largest block that it has got from torch."""
    if device == "cuda":
        torch.cuda.reset_peak_memory_stats()
        before = torch.cuda.memory_allocated()
        return call(), torch.cuda.max_memory_allocated() - before
    with torch.profiler.profile(activities=[torch.profiler.ProfilerActivity.CPU], profile_memory=True) as profile:
        results = call()
    return results, max(event.nbytes() for event in profile.profiler.kineto_results.events())


def assert_is_not_copied(x, dim):
    with patched(1):
        ours, allocated = allocated_by(lambda: x.topk(3, dim), x.device.type)
    assert 0 < allocated < x.nbytes
    assert forms(ours) == forms(x.topk(3, dim))
    assert_equal(ours, by_sorting(x, 3, dim))


@pytest.mark.filterwarnings("ignore:.*Profiler clears events")
@pytest.mark.parametrize(("name", "dim"), [*((name, -1) for name in VIEWS), ("cropped", 0), ("a small part", 1)])
def test_a_view_is_not_copied(kind, name, dim):
    shape, view, _ = VIEWS[name]
    assert_is_not_copied(view(torch, kind.put(whole(shape))).movedim(-1, dim), dim)


@on_cpu
@pytest.mark.filterwarnings("ignore:.*Profiler clears events")
@pytest.mark.parametrize("name", ON_THE_CPU)
def test_a_view_is_not_copied_on_the_cpu(kind, name):
    shape, view, dim = ON_THE_CPU[name]
    x = view(torch, kind.put(whole(shape)))
    assert_is_not_copied(x, dim)
    assert_kth_is_last(x, 5, dim, largest=True)


@on_gpu
@pytest.mark.parametrize("name", [pytest.param("cropped", marks=pytest.mark.real_gpu("torch copies")), "a small part"])
def test_a_graph_holds_the_call_of_a_view(kind, name):
    shape, view, _ = VIEWS[name]
    keys, graph = kind.put(whole(shape)), torch.cuda.CUDAGraph()
    x = view(torch, keys)
    with patched(2):
        x.topk(3)
        with torch.cuda.graph(graph):
            results = x.topk(3)
    keys.neg_()
    graph.replay()
    assert_equal(results, by_sorting(x, 3))


@on_cpu
@pytest.mark.parametrize("threads", [2, 5])
@pytest.mark.parametrize(
    ("shape", "k", "dim", "dtype"),
    [
        ((2, 300_000), 9, 1, "float32"),
        ((2, 270_000), 30_000, 1, "float32"),
        ((2, 270_001), 70_001, 1, "float64"),
        ((300, 500), 9, 0, "int16"),
    ],
)
def test_threads_share_rows_and_parts_of_them(threads, shape, k, dim, dtype):
    x, before = random(*shape, dtype=dtype), torch.get_num_threads()
    torch.set_num_threads(threads)
    try:
        with patched(1):
            ours = x.topk(k, dim)
        assert_kth_is_last(x, k, dim, largest=True)
    finally:
        torch.set_num_threads(before)
    assert_equal(ours, by_sorting(x, k, dim))


@on_cpu
@pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="it needs two cores")
def test_it_works_on_the_bound_threads_of_torch(kind):
    """A thread of OpenMP that does not spin is switched to only for work."""
    program = """
        import os, time
        from pathlib import Path

        def switches():
            time.sleep(0.2)
            texts = {int(each.name): (each / "status").read_text() for each in Path("/proc/self/task").iterdir()}
            return {id: int(text.split("\\nvoluntary_ctxt_switches:")[1].split()[0]) for id, text in texts.items()}

        torch.set_num_threads(2)
        x = torch.rand(8, 2**16) + 1
        patch()
        before = switches()
        x.topk(3)
        after = switches()
        cores = [frozenset(os.sched_getaffinity(id)) for id in after if after[id] != before.get(id)]
        print(len(after) - len(before), len(set(cores)), counts().served)
    """
    variables = {"OMP_PROC_BIND": "true", "OMP_WAIT_POLICY": "passive", "OMP_NUM_THREADS": "2"}
    assert in_process(kind, program, **variables)[0] == ["0 2 1"]


@on_cpu
def test_the_children_of_a_fork_select_after_their_parent_has_used_its_threads(kind):
    program = """
        import os, signal

        def is_right(rows):
            return rows.topk(2).indices.tolist() == [[299_999, 299_998]] * len(rows)

        torch.set_num_threads(3)
        x = torch.arange(300_000.0).repeat(2, 1)
        patch()
        print(is_right(x), is_right(x[:1]), flush=True)
        # With several rows torch's own kernel, too, would wait for ever.
        if not os.fork():
            signal.alarm(60)
            os._exit(not is_right(x[:1]))
        print(os.wait()[1])
        work = lambda _: (is_right(x), is_right(x[:1]), counts().served)
        print(*torch.utils.data.DataLoader([0], num_workers=1, collate_fn=work, timeout=60))
    """
    assert in_process(kind, program)[0] == ["True True", "0", "(True, True, 4)"]


@on_cpu
def test_a_single_row_starts_no_threads_that_the_child_of_a_fork_would_wait_for(kind):
    program = """
        import os, signal

        torch.set_num_threads(2)
        # Unlike most others, this function shares no work.
        x = torch.rand(300_000)
        patch()
        x.topk(2)
        if not os.fork():
            signal.alarm(20)
            x.neg_()
            os._exit(0)
        print(os.wait()[1], counts().served)
    """
    assert in_process(kind, program)[0] == ["0 1"]


@on_cpu
def test_it_starts_threads_only_in_calls_for_which_torchs_kernel_does(kind):
    """Each call runs in a child of a process that has started none."""
    program = """
        import os
        import numpy as np

        def keys(*shape, first_byte=0):
            memory = bytearray(first_byte) + np.random.default_rng(0).random(shape, "float32").tobytes()
            return torch.frombuffer(memory, dtype=torch.float32, offset=first_byte).view(shape)

        def starts_threads(x, *arguments):
            if not os.fork():
                before = len(os.listdir("/proc/self/task"))
                x.topk(*arguments)
                os._exit(10 * counts().served + (len(os.listdir("/proc/self/task")) > before))
            return divmod(os.waitstatus_to_exitcode(os.wait()[1]), 10)

        torch.set_num_threads(2)
        views = {
            "transposed": (keys(1000, 20).T, 0),
            "one broadcast row": (keys(1).expand(50_000), 0),
            "one unaligned row": (keys(50_000, first_byte=1), 0),
            "unaligned columns": (keys(300, 100, first_byte=1), 0),
            "permuted": (keys(20, 30, 50).permute(2, 0, 1), 1),
            "the most that torch does not share": (keys(32, 1024), 1),
            "likewise, transposed": (keys(1024, 32).T, 0),
            "one more key in each row": (keys(32, 1025), 1),
        }
        for name, (x, dim) in views.items():
            for k, is_sorted in [(5, True), (x.shape[dim] - 1, False)]:
                _, theirs = starts_threads(x, k, dim, True, is_sorted)
                with patch():
                    served, ours = starts_threads(x, k, dim, True, is_sorted)
                print(served, theirs, ours, name)
    """
    lines, _ = in_process(kind, program, PYTHONWARNINGS="ignore::DeprecationWarning")
    assert [line for line in lines[:-2] if not line.startswith("1 0 0")] == []
    assert lines[-2:] == ["1 1 1 one more key in each row"] * 2


SHARE = 104 * 2**20
# Each leaves torch less room than the 64 MiB of the keys.
LIMITS = {
    "a share": f"torch.cuda.set_per_process_memory_fraction({SHARE} / torch.cuda.mem_get_info()[1])",
    "full memory": "rest = torch.empty(torch.cuda.mem_get_info()[0] - 2**23, dtype=torch.uint8, device=device)",
}


@on_gpu
@pytest.mark.parametrize(("limit", "scratch"), [*((limit, "workspace") for limit in LIMITS), ("a share", "copy")])
def test_a_call_whose_scratch_memory_does_not_fit_is_handed_back_sorted(kind, limit, scratch):
    if limit == "full memory" and not IS_CUDA_EMULATED:
        pytest.skip("other tests use the GPU meanwhile")
    if scratch == "copy" and not IS_CUDA_EMULATED:
        pytest.skip("torch's kernel copies these keys, too")
    view = "x, 300, 0" if scratch == "workspace" else "x.view(4, 2**12, -1)[:, 1:], 300, 1"
    program = f"""
        x = torch.randperm(2**24, generator=torch.Generator().manual_seed(0)).float().view(2**14, -1).to(device)
        expected = torch.topk({view}).indices.cpu()
        patch()
        {LIMITS[limit]}
        print([torch.topk({view}, sorted=False).indices.cpu().equal(expected) for _ in range(2)], *counts())
    """
    assert in_process(kind, program)[0] == ["[True, True] 0 2"]


@on_gpu
def test_scratch_memory_that_fits_is_used(kind):
    x = random(600, 512).to(kind.device)
    with patched(1):
        assert_equal(x.topk(2, 0), by_sorting(x, 2, 0))


@on_gpu
def test_a_new_thread_is_left_with_the_context_and_the_device_of_torch(kind):
    program = """
        import ctypes, cluster_topk
        from concurrent.futures import ThreadPoolExecutor

        def context():
            current = ctypes.c_void_p()
            assert ctypes.CDLL("libcuda.so.1").cuCtxGetCurrent(ctypes.byref(current)) == 0
            return current.value

        def after(function, x):
            function(x, 2)
            return context(), torch.cuda.current_device()

        keys = [torch.arange(9.0).to(f"cuda:{index}") for index in range(min(torch.cuda.device_count(), 2))]
        patch()
        for function in (torch.topk, cluster_topk.topk):
            for x in keys:
                # With memory in its cache, torch's allocator makes no context current.
                function(x, 2)
                with ThreadPoolExecutor(1) as new_thread:
                    print(new_thread.submit(after, function, x).result() == (context(), 0))
    """
    assert set(in_process(kind, program)[0]) == {"True"}
