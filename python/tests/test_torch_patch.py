"""Compares the patched `torch.topk` with torch's own kernel and with a stable sort."""

import logging
import os
import threading
import warnings
from contextlib import contextmanager
from textwrap import dedent

import pytest
import torch
from conftest import IS_CUDA_EMULATED
from process import python
from test_torch import assert_equal, distinct
from torch.utils.checkpoint import checkpoint

from cluster_topk._helpers.versions import is_before
from cluster_topk.integrations import _log
from cluster_topk.integrations import torch as adapter
from cluster_topk.integrations.torch import counts, patch, unpatch

pytestmark = pytest.mark.only("torch", "torch-cuda")
HAS_INTERFACE = not is_before(torch, (2, 10))
with_interface = pytest.mark.skipif(not HAS_INTERFACE, reason="torch lacks the interface before 2.10")
on_cpu = pytest.mark.only("torch")
on_gpu = pytest.mark.only("torch-cuda")
DTYPES = ["float32", "bfloat16", "float16", "float64", "int64", "int32", "int16", "int8", "uint8"]


@contextmanager
def patched(served, handed_back=0):
    """Patches `torch.topk`, and asserts on exit that the patch ran `served` calls and left `handed_back` to torch."""
    before = counts()
    with patch():
        yield
    assert (counts().served - before.served, counts().handed_back - before.handed_back) == (served, handed_back)


def by_sorting(x, k, dim=-1, largest=True):
    """Returns the expected values and indices, by a stable sort. Among equal keys, smaller indices come first."""
    results = x.detach().cpu().sort(dim=dim, descending=largest, stable=True)
    return [(each.narrow(dim, 0, k) if x.ndim else each).to(x.device) for each in results]


def tied(kind, *shape):
    return distinct(kind, *shape) % 7


def forms(results):
    """Returns the shape, strides, dtype, device and storage offset of each result."""
    return [(each.shape, each.stride(), each.dtype, each.device, each.storage_offset()) for each in results]


def in_process(kind, program, **variables):
    """Runs `program` in a child process, and returns its output lines and its standard error.

    The program can use `torch`, `device`, and the names in `cluster_topk.integrations.torch`.
    """
    start = f"import torch\nfrom cluster_topk.integrations.torch import *\ndevice = {kind.device!r}\n"
    if kind.device == "cuda" and IS_CUDA_EMULATED:
        start += "from emulated_cuda import kernels_on_cpu\nkernels_on_cpu.install()\n"
    done = python("-c", start + dedent(program), **variables)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines(), done.stderr


@pytest.fixture(scope="module")
def operator_info():
    """torch's description of `topk` for its own tests."""
    pytest.importorskip("expecttest", reason="torch's tests import it")
    # The import would forbid later tests to change the flags of `torch.backends`, and seeds the generator.
    with torch.backends.__allow_nonbracketed_mutation(), torch.random.fork_rng(devices=[]):
        from torch.testing._internal.common_methods_invocations import op_db
    return next(each for each in op_db if each.name == "topk")


@with_interface
@pytest.mark.parametrize("dtype", DTYPES)
def test_the_samples_of_torch(kind, dtype, operator_info):
    dtype = getattr(torch, dtype)
    assert {getattr(torch, each) for each in DTYPES} == set(operator_info.supported_dtypes(kind.device))
    samples = list(operator_info.sample_inputs("cpu", dtype, requires_grad=dtype.is_floating_point))
    assert len(samples) >= 14
    for sample in samples + [sample.noncontiguous() for sample in samples[:3]]:
        # `to` would close the gaps.
        on_host = sample.input.detach()
        x = torch.empty_strided(on_host.shape, on_host.stride(), dtype=dtype, device=kind.device).copy_(on_host)
        x.requires_grad_(dtype.is_floating_point)
        theirs = operator_info(x, *sample.args)
        with patched(1):
            ours = operator_info(x, *sample.args)
        assert forms(ours) == forms(theirs)
        assert_equal([ours.values], [theirs.values])
        assert_equal(ours, by_sorting(x, *sample.args[:3]))
        if dtype.is_floating_point:
            weights = distinct(kind, *ours.values.shape or [1]).view_as(ours.values).to(dtype) + 1
            dim = (*sample.args, -1)[1]
            (gradient,) = torch.autograd.grad(ours.values, x, weights)
            assert_equal([gradient], [torch.zeros_like(x).scatter(dim, ours.indices, weights)])
            # Narrow floats have ties, of which torch may take others.
            if dtype.itemsize >= 4:
                assert_equal([gradient], torch.autograd.grad(theirs.values, x, weights))


@with_interface
def test_the_error_samples_of_torch(kind, operator_info):
    """torch has none for `topk` yet, but those of `kthvalue` with a bad `k` or `dim` are as bad here."""
    from torch.testing._internal.common_methods_invocations import error_inputs_kthvalue

    errors = list(error_inputs_kthvalue(None, kind.device))
    errors += operator_info.error_inputs(kind.device) if operator_info.error_inputs_func else []
    samples = [each.sample_input for each in errors if "out" not in each.sample_input.kwargs]
    assert samples
    for sample in samples:
        assert_raises_as_torch(lambda sample=sample: torch.topk(sample.input, *sample.args, **sample.kwargs))


def assert_raises_as_torch(call):
    with pytest.raises(Exception) as theirs:  # noqa: PT011 (its class is what is compared)
        call()
    with patched(0, handed_back=1), pytest.raises(theirs.type) as ours:
        call()
    assert ours.type is theirs.type
    # In the emulation the unpatched call is one of the CPU's kernel, whose name may be in the message.
    first_lines = [str(each.value).splitlines()[0].replace("topk_out_cuda", "topk_cpu") for each in (ours, theirs)]
    assert first_lines[0] == first_lines[1]


@with_interface
@pytest.mark.parametrize(
    ("shape", "k", "dim"),
    [((2, 5), 6, 1), ((2, 5), -1, 1), ((2, 5), 1, 2), ((2, 5), 1, -3), ((), 2, 0), ((0, 3), 4, 1)],
)
def test_a_bad_k_or_dim_raises_as_in_torch(kind, shape, k, dim, capfd):
    x = torch.zeros(shape, device=kind.device)
    assert_raises_as_torch(lambda: x.topk(k, dim))
    assert not capfd.readouterr().err


@with_interface
@pytest.mark.parametrize("dtype", ["bool", "complex64", "uint16", "float8_e4m3fn"])
def test_a_bad_dtype_raises_as_in_torch(kind, dtype):
    x = torch.empty(2, 5, dtype=getattr(torch, dtype), device=kind.device)
    assert_raises_as_torch(lambda: x.topk(2))


@with_interface
def test_a_want_of_memory_raises_as_in_torch(kind):
    x = torch.zeros(1, device=kind.device).expand(2**25, 2**25)
    error, words = (torch.OutOfMemoryError, "out of memory") if x.is_cuda else (RuntimeError, "allocate")
    with patched(0, handed_back=1), pytest.raises(error, match=words):
        x.topk(2**24)


@with_interface
def test_a_bad_call_does_not_keep_its_keys(kind):
    x = torch.zeros(2, 5, device=kind.device)
    with patched(1, handed_back=1):
        x.topk(1)
        with pytest.raises(RuntimeError, match="k out of range"):
            x.topk(6)
    assert x._use_count() == 1


VIEWS = {
    "whole": lambda x: x,
    "transposed": lambda x: x.transpose(0, 2),
    "permuted": lambda x: x.permute(1, 2, 0),
    "front of each row": lambda x: x[..., 1:6],
    "every other": lambda x: x[..., ::2],
    "uneven rows": lambda x: x[:, :3, 1:],
    "repeated rows": lambda x: x[0, 0].expand(3, 4, 8),
    "repeated keys": lambda x: x[..., :1].expand(4, 6, 5),
    "overlapping": lambda x: x.view(-1).unfold(0, 9, 2),
    "matrix of columns": lambda x: x[0].T,
    "channels last": lambda x: x.view(2, 3, 4, 8).contiguous(memory_format=torch.channels_last),
    "sizes of one": lambda x: x[:1, :, None, 2:3],
    "six dimensions": lambda x: x.view(2, 2, 3, 2, 4, 2).transpose(1, 4),
    "negated": lambda x: x._neg_view(),
    "no rows": lambda x: x[:, :0],
    "scalar": lambda x: x[1, 2, 3],
}


@with_interface
@pytest.mark.parametrize("view", VIEWS)
def test_every_view_along_every_dimension(kind, view):
    x = VIEWS[view](tied(kind, 4, 6, 8))
    for dim in range(max(x.ndim, 1)):
        length = x.shape[dim] if x.ndim else 1
        for k, largest in {(min(2, length), True), (length, False), (0 if x.ndim else 1, True)}:
            with patched(1):
                ours = x.topk(k, dim, largest)
            assert forms(ours) == forms(x.topk(k, dim, largest))
            assert_equal(ours, by_sorting(x, k, dim, largest))


@with_interface
@on_cpu
def test_keys_that_are_not_aligned(kind):
    x = torch.frombuffer(bytearray(b"\0" + tied(kind, 20).numpy().tobytes()), dtype=torch.float32, offset=1)
    with patched(2):
        assert_equal(x.topk(5), by_sorting(tied(kind, 20), 5))
        assert_equal(x[3].topk(1), by_sorting(tied(kind, 20)[3], 1))


@with_interface
@pytest.mark.parametrize("largest", [True, False])
def test_nans_are_largest_and_zeros_tie(kind, largest):
    x = torch.tensor([0.0, -torch.inf, -0.0, torch.nan, 1.0, torch.inf, 0.0], device=kind.device)
    with patched(1):
        assert_equal(x.topk(5, largest=largest), by_sorting(x, 5, largest=largest))


@with_interface
def test_out_stays_torchs(kind):
    x = distinct(kind, 3, 9)
    out = x.new_empty(0), x.new_empty(0, dtype=torch.int64)
    with patched(0):
        torch.topk(x, 4, out=out)
    assert_equal(out, by_sorting(x, 4))


@with_interface
def test_a_lazy_clone_stays_shared(kind):
    x = tied(kind, 4, 6, 8)
    clone = x._lazy_clone()
    with patched(1):
        clone.topk(3)
    assert torch._C._is_cow_tensor(clone)


@with_interface
@pytest.mark.parametrize("use_reentrant", [False, True])
def test_an_unsorted_call_repeats_in_a_checkpoint(kind, use_reentrant):
    x, weights = tied(kind, 2, 4096).requires_grad_(), distinct(kind, 2, 64) + 1
    with patched(2):
        values, indices = checkpoint(lambda x: tuple(x.topk(64, sorted=False)), x, use_reentrant=use_reentrant)
        (values * weights).sum().backward()
    assert_equal([x.grad], [torch.zeros_like(x).scatter(1, indices, weights)])
    # On a GPU two passes in an open order might agree by chance. All selected keys are equal.
    assert_equal([indices if x.is_cuda else indices.sort().values], by_sorting(x, 64)[1:])


@with_interface
@on_cpu
def test_large_windows_that_overlap_are_not_copied(kind):
    keys = distinct(kind, 2, 10_000)
    repeated = keys[..., None].expand(2, 10_000, 1024)
    for windows, served in [(keys.unfold(1, 16, 1), 1), (keys.unfold(1, 1024, 1), 1), (repeated, 0)]:
        with patched(served, handed_back=1 - served):
            ours = windows.topk(2)
        assert_equal(ours, windows.topk(2))


@with_interface
@on_cpu
@pytest.mark.parametrize("dim", [0, 1, 2])
def test_many_rows_of_one_key_are_left_to_torch(kind, dim):
    x = tied(kind, 16, 8).unsqueeze(dim).requires_grad_()
    with patched(0, handed_back=1):
        ours = x.topk(1, dim)
    assert forms(ours) == forms(x.topk(1, dim))
    assert_equal([*ours, *torch.autograd.grad(ours.values, x, x)], [x, torch.zeros_like(x).long(), x])


@with_interface
@on_gpu
def test_a_large_share_in_any_order_is_left_to_torch(kind):
    x = distinct(kind, 1, 16_388)
    expected = x.topk(4097, sorted=False)
    with patched(0, handed_back=1):
        assert_equal(x.topk(4097, sorted=False), expected)
    with patched(1):
        assert_equal(x.topk(4096, sorted=False), by_sorting(x, 4096))


@with_interface
@on_gpu
@pytest.mark.real_gpu("it tests a kernel of torch")
@pytest.mark.parametrize("shape", [(1, 10_000), (300, 10_000), (2, 3_000_000)])
def test_what_is_left_to_torch_in_any_order_repeats_and_has_our_ties(kind, shape):
    x, k = tied(kind, *shape), shape[1] // 2
    with patched(0, handed_back=10):
        first, *others = (x.topk(k, sorted=False).indices for _ in range(10))
    assert_equal(others, [first] * 9)
    assert_equal([first.sort().values], [by_sorting(x, k)[1].sort().values])


@with_interface
@on_cpu
@pytest.mark.parametrize("shape", [(1, 200_000), (300, 500), (20_000, 8)])
def test_an_unsorted_call_repeats_with_any_number_of_threads(kind, shape):
    x, k, before, results = distinct(kind, *shape) % 1000, shape[1] // 4, torch.get_num_threads(), []
    try:
        for threads in (1, 2, 5):
            torch.set_num_threads(threads)
            with patched(1):
                results.append(tuple(x.topk(k, sorted=False)))
    finally:
        torch.set_num_threads(before)
    assert_equal(results, results[:1] * 3)
    assert_equal([results[0][1].sort().values], [by_sorting(x, k)[1].sort().values])


def in_inference_mode(function):
    return lambda x: torch.inference_mode()(function)(x.clone())


TRANSFORMS = {
    "vmap": torch.vmap,
    "jvp": lambda function: lambda x: torch.func.jvp(function, (x,), (x + 1,))[1],
    "grad": lambda function: torch.func.grad(lambda x: function(x).square().sum()),
    "inference mode": in_inference_mode,
    "compile": lambda function: torch.compile(function, fullgraph=True, backend="aot_eager"),
}


@with_interface
@pytest.mark.parametrize("name", TRANSFORMS)
def test_what_lies_above_the_kernel_reaches_it(kind, name):
    x, function = distinct(kind, 3, 40), TRANSFORMS[name](lambda x: x.topk(4).values)
    expected = function(x)
    with patched(1):
        assert_equal([function(x)], [expected])


@with_interface
@on_cpu
def test_the_code_of_inductor_reaches_it(kind):
    x, compiled = tied(kind, 3, 40), torch.compile(lambda x: torch.topk(x, 4), fullgraph=True)
    compiled(x)
    with patched(1):
        assert_equal(compiled(x), by_sorting(x, 4))


@with_interface
def test_threads_call_it_at_once(kind):
    x, results = tied(kind, 3, 40), []
    threads = [threading.Thread(target=lambda: results.append(x.topk(4))) for _ in range(4)]
    with patched(4):
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    assert_equal(results, [tuple(by_sorting(x, 4))] * 4)


@with_interface
def test_only_the_block_that_has_patched_unpatches(kind):
    x = distinct(kind, 9)
    with patched(2):
        with patch():
            x.topk(1)
        x.topk(1)
        unpatch()
        x.topk(1)
    unpatch()


@with_interface
def test_torch_does_not_warn_of_the_new_kernel(kind, capfd):
    torch.set_warn_always(True)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("error")
            patch()
            unpatch()
    finally:
        torch.set_warn_always(False)
    assert not capfd.readouterr().err


def test_a_torch_without_the_interface_keeps_its_kernel(kind, monkeypatch, caplog):
    if HAS_INTERFACE:
        monkeypatch.setattr(torch, "__version__", "2.9.1")
    monkeypatch.setattr(_log, "_logged", set())
    x = distinct(kind, 9)
    for _ in range(2):
        with patched(0):
            assert_equal(x.topk(3), by_sorting(x, 3))
    (warning,) = caplog.messages
    assert warning.endswith("the kernel needs torch 2.10 or newer")


@with_interface
@on_cpu
def test_an_operator_with_other_parameters_keeps_its_kernel(kind, monkeypatch, caplog):
    monkeypatch.setattr(adapter, "_SCHEMAS", ("aten::topk(Tensor self, int k)", adapter._SCHEMAS[1]))
    with patched(0):
        distinct(kind, 9).topk(3)
    assert "the operator has unknown parameters" in caplog.text


@with_interface
def test_a_check_compares_and_gives_torchs_result(kind, monkeypatch, caplog):
    from cluster_topk.integrations import _comparison, _torch_check

    monkeypatch.setenv("CLUSTER_TOPK_CHECK", "1")
    monkeypatch.delitem(_comparison._tallies, "torch.topk", raising=False)
    caplog.set_level(logging.INFO, "cluster_topk")
    x = tied(kind, 3, 40, 2)
    calls = [(x, 9, 1, True, False), (x, 0), (x[0, 0, 0], 1)]
    expected = [tuple(torch.topk(*call)) for call in calls]
    # In the emulation the original is the CPU's kernel, and so is checked, too.
    with patch():
        assert_equal([tuple(torch.topk(*call)) for call in calls], expected)
        assert caplog.messages == ["cluster_topk: torch.topk: 0 of 1 checked calls have differed"]
        wrong = iter(range(100))
        monkeypatch.setattr(
            _torch_check, "_topk_keys", lambda *_: _comparison.ComparableKeys(torch.tensor([[next(wrong)]]))
        )
        x.topk(1)
    assert "torch.topk differs in 1 of 1 rows" in caplog.text
    before = counts()
    x.topk(1)
    assert counts() == before


@with_interface
@on_cpu
def test_the_variable_its_threads_and_a_fork(kind):
    program = """
        import logging, os, signal, sys, time
        logging.basicConfig(stream=sys.stdout, level="INFO", format="%(message)s")

        def threads():
            return len(os.listdir("/proc/self/task"))

        def is_right():
            return x.topk(3).indices.tolist() == [[99_999, 99_998, 99_997]]

        torch.set_num_threads(1)
        x, before = torch.arange(100_000.0)[None], threads()
        print(is_right(), threads() - before)
        torch.set_num_threads(3)
        before = threads()
        print(is_right(), threads() - before, flush=True)
        if not os.fork():
            signal.alarm(60)
            os._exit(not is_right())
        print(os.wait()[1])
        loader = torch.utils.data.DataLoader([0], num_workers=1, collate_fn=lambda _: (is_right(), counts().served))
        print(*loader)
    """
    lines, errors = in_process(kind, program, CLUSTER_TOPK="sampler, topk", PYTHONWARNINGS="ignore::DeprecationWarning")
    counted = "cluster_topk: torch.topk: 2 calls were served, and 0 handed back to torch"
    assert (lines, errors) == (["True 0", "True 0", "0", "(True, 3)", counted], "")


@on_cpu
@pytest.mark.parametrize(("variable", "warnings"), [("", 0), ("sampler,router", 0), ("topk", 1)])
def test_the_entry_point_imports_nothing_unasked_and_never_fails(variable, warnings):
    program = """
        import sys
        from importlib.metadata import entry_points
        sys.modules["cluster_topk"] = sys.modules["torch"] = None
        entry_points(group="torch.backends")["cluster_topk"].load()()
    """
    done = python("-c", dedent(program), CLUSTER_TOPK=variable)
    assert done.returncode == 0
    assert ["torch.topk is left as it is" in line for line in done.stderr.splitlines()] == [True] * warnings


@on_cpu
def test_the_servers_leave_the_part_to_torch(monkeypatch, caplog):
    from cluster_topk.integrations import sglang_plugin, vllm_plugin

    monkeypatch.setenv("CLUSTER_TOPK", "topk")
    sglang_plugin()
    vllm_plugin()
    assert not caplog.messages


@with_interface
@on_gpu
def test_the_current_stream_gets_the_work(kind):
    later, stream = distinct(kind, 4, 3000), torch.cuda.Stream()
    x = torch.zeros_like(later)
    torch.cuda.synchronize()
    with patched(2), torch.cuda.stream(stream):
        # To load a kernel or to fill the allocator's cache may wait.
        torch.cuda._sleep(1)
        x.topk(20)
        torch.cuda._sleep(2_000_000_000)  # cycles
        x.copy_(later)
        results = x.topk(20)
        assert not stream.query()
        assert_equal(results, by_sorting(later, 20))


@with_interface
@on_gpu
@pytest.mark.skipif(torch.cuda.device_count() < 2, reason="it needs two GPUs")
def test_it_follows_the_device_of_the_tensor(kind):
    x = tied(kind, 3, 40).to("cuda:1")
    with patched(1):
        results = x.topk(4)
    assert torch.cuda.current_device() == 0
    assert_equal(results, by_sorting(x, 4))


@with_interface
@on_gpu
@pytest.mark.parametrize(("shape", "k"), [((3, 400), 8), ((1, 12_000), 5000)], ids=["plain", "with a workspace"])
def test_a_graph_holds_it_after_a_warm_up(kind, shape, k):
    x, graph = tied(kind, *shape), torch.cuda.CUDAGraph()
    with patched(2):
        x.topk(k)
        with torch.cuda.graph(graph):
            results = x.topk(k)
    x.add_(1).reciprocal_()
    graph.replay()
    assert_equal(results, by_sorting(x, k))


@with_interface
@on_gpu
@pytest.mark.real_gpu("the graph holds a kernel of torch")
def test_a_capture_without_a_warm_up_gets_torchs_kernel(kind):
    program = """
        x, graph = torch.arange(50.0, device=device), torch.cuda.CUDAGraph()
        x.topk(2)
        with patch(), torch.cuda.graph(graph):
            indices = x.topk(2, sorted=False).indices
        graph.replay()
        print(indices.tolist(), *counts())
    """
    assert in_process(kind, program)[0] == ["[49, 48] 0 1"]


only_emulated = pytest.mark.skipif(not IS_CUDA_EMULATED, reason="it sets the emulated driver up")


@with_interface
@on_gpu
@only_emulated
def test_a_gpu_that_is_refused_keeps_torchs_kernel(kind):
    """With these keys the call that is handed back also passes autograd, and so a kernel that takes no stack."""
    program = """
        import warnings
        warnings.simplefilter("always", UserWarning)
        with torch.inference_mode():
            x = torch.arange(50.0).to(device).requires_grad_()
        patch()
        print([x.topk(2).indices.tolist() for _ in range(3)], *counts())
    """
    lines, errors = in_process(kind, program, EMULATED_JIT_FAILS=".entry")
    assert lines == ["[[49, 48], [49, 48], [49, 48]] 0 3"]
    assert errors.count("UserWarning: cluster_topk: torch.topk stays torch's on GPU 0") == 1


@with_interface
@on_gpu
@only_emulated
def test_calls_end_beside_a_kernel_that_holds_all_other_sms(kind):
    program = """
        import warnings
        warnings.simplefilter("error", UserWarning)
        patch()
        x = torch.arange(100_000).to(device)
        print(x.topk(2).indices.tolist(), *counts())
        print(x.topk(40_000).indices[:2].tolist(), *counts())
    """
    machine = {"EMULATED_CAPABILITY": "80", "EMULATED_MULTIPROCESSORS": "4", "EMULATED_FREE_MULTIPROCESSORS": "1"}
    assert in_process(kind, program, **machine)[0] == ["[99999, 99998] 1 0", "[99999, 99998] 2 0"]


@with_interface
@on_gpu
def test_a_bad_share_in_the_variable_leaves_calls_to_torch(kind):
    program = "patch(); print(torch.arange(9.0).to(device).topk(2).indices.tolist(), *counts())"
    lines, errors = in_process(kind, program, CLUSTER_TOPK_COOPERATIVE_SHARE="half")
    assert lines == ["[8, 7] 0 1"]
    assert "CLUSTER_TOPK_COOPERATIVE_SHARE is 'half': it must be a number from 0 to 1" in errors


@with_interface
@on_gpu
@only_emulated
def test_it_follows_the_tuning_table(kind, tmp_path):
    table = tmp_path / "table.json"
    tuned = python("-c", f"import tables; tables.tune_for_a_rival({str(table)!r})")
    assert tuned.returncode == 0, tuned.stderr
    program = "patch(); torch.zeros(1, 600).to(device).topk(50)"
    _, log = in_process(kind, program, CLUSTER_TOPK_TUNING=os.fspath(table), CLUSTER_TOPK_LOG_KERNELS="1")
    assert f"loading {tuned.stdout.strip()} " in log
