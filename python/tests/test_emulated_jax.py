"""Tests the XLA handler for CUDA, on the emulated driver with `EMULATED_DEVICES=2`. `xla_runtime.py` replaces XLA."""

import itertools
import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from ctypes import c_void_p
from functools import cache
from pathlib import Path

import emulated
import jax
import numpy as np
import pytest
from launches import A100, seen_by, watching_driver
from oracle import assert_same, expected, keys
from process import run
from xla_runtime import COLUMN_HANDLER, EXECUTE, INITIALIZE, PREPARE, Xla, buffers

from cluster_topk import _native
from cluster_topk.jax import _workspace_sizes

pytestmark = pytest.mark.only("emulated")
NOT_READY = 600
# No block can sort so many items of 64 bits in its shared memory, so this call needs a workspace.
LARGE = {"shape": (1, 1, 24_576), "dtype": "float64", "k": 24_000}


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    path, source = tmp_path_factory.mktemp("xla") / "xla.so", Path(__file__).with_name("xla.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-I", jax.ffi.include_dir(), "-o", path, source], check=True)
    return str(path)


@pytest.fixture
def xla(library):
    with emulated.stream():
        yield Xla(library)


def wanted_of(x, k):
    values, indices = expected(x, k)
    return values, indices.astype(np.int32)


def problem(shape=(2, 3, 100), dtype="float32", k=5):
    """The buffers on the current device, as `top_k` asks XLA for them, and what the first two results must become."""
    x = keys(shape, dtype)
    return buffers(x, k, *_workspace_sizes(x.dtype.name, shape[:2], shape[2], k)), wanted_of(x, k)


def is_untouched(arrays):
    return all((result.get() == 77).all() for result in arrays[1:])


def has_work(stream):
    return emulated.driver.cuStreamQuery(c_void_p(stream)) == NOT_READY


@pytest.mark.parametrize("dtype", ["int8", "int32", "uint16", "float32", "float64"])
def test_the_stream_of_xla_gets_the_work_and_nothing_waits(kind, xla, dtype):
    arrays, wanted = problem(dtype=dtype)
    assert xla.call(EXECUTE, arrays) is None
    assert has_work(emulated.state.stream)
    assert_same(kind, arrays[1:], wanted)


@pytest.mark.parametrize(("shape", "k", "is_split"), [((3, 40, 9), 4, False), ((1, 40_000, 3), 2, True)])
def test_columns_in_a_graph(kind, xla, shape, k, is_split):
    x, item_shape = keys(shape), (shape[0], k, shape[2])
    workspace_bytes = _native.xla_column_workspace_bytes("float32", shape, k, is_on_gpu=True)
    assert (workspace_bytes > 0) == is_split
    arrays = [emulated.asarray(x), emulated.full(item_shape, 77, "float32"), emulated.full(item_shape, 77, "int32")]
    if is_split:
        arrays.append(emulated.empty((1, 1, workspace_bytes), "uint8"))
    assert xla.call(INITIALIZE, arrays, COLUMN_HANDLER) is None
    with emulated.graph() as replay:
        assert xla.call(EXECUTE, arrays, COLUMN_HANDLER) is None
    replay()
    values, indices = expected(x, k, dim=1)
    assert_same(kind, arrays[1:3], (values, indices.astype(np.int32)))


def test_the_third_result_is_the_workspace(kind, xla):
    arrays, wanted = problem(**LARGE)
    assert xla.call(EXECUTE, arrays) is None
    assert has_work(emulated.state.stream)
    assert_same(kind, arrays[1:3], wanted)
    assert (arrays[3].get() != 77).any()


@pytest.mark.parametrize("place", [3, 4])
def test_of_two_workspaces_the_larger_is_taken(xla, place):
    arrays, _ = problem(**LARGE)
    arrays.insert(place, emulated.full((1, 1, 64), 77, "uint8"))
    assert xla.call(INITIALIZE, arrays) is None
    # The graph is never launched. The smaller workspace would be refused, as below.
    with emulated.graph():
        assert xla.call(EXECUTE, arrays) is None


@pytest.mark.parametrize("workspace", [[], [(1, 1, 64)]], ids=["none", "small"])
def test_a_workspace_that_does_not_suffice_is_refused(xla, workspace):
    arrays, _ = problem(**LARGE)
    arrays[3:] = (emulated.full(shape, 77, "uint8") for shape in workspace)
    error = xla.call(EXECUTE, arrays)
    assert error.startswith("9: cluster_topk.jax.top_k: ")
    assert "workspace" in error
    assert is_untouched(arrays)


def test_an_error_of_xla_goes_back_to_it(library):
    arrays, _ = problem()
    assert Xla(library).call(EXECUTE, arrays) == "5: XLA has no stream"
    assert is_untouched(arrays)


@pytest.mark.parametrize("case", [{"dtype": "uint16"}, LARGE], ids=["small", "large"])
def test_initialising_loads_all_kernels_and_does_nothing_else(xla, case, monkeypatch, capfd):
    monkeypatch.setenv("CLUSTER_TOPK_LOG_KERNELS", "1")
    # The other tests load these kernels only on the first device.
    with emulated.DEVICES[1], emulated.stream():
        arrays, _ = problem(**case)
        assert xla.call(INITIALIZE, arrays) is None
        assert "loading" in capfd.readouterr().err
        assert is_untouched(arrays)
        assert xla.call(EXECUTE, arrays) is None
        assert "loading" not in capfd.readouterr().err


def test_the_device_is_that_of_the_stream_and_the_thread_keeps_its_context(kind, xla):
    def call_and_context():
        return xla.call(EXECUTE, arrays), emulated.made("cuCtxGetCurrent")

    with emulated.DEVICES[1], emulated.stream(), ThreadPoolExecutor(1) as new_thread:
        arrays, wanted = problem(shape=(1, 2, 50), dtype="int8")
        with emulated.DEVICES[0]:
            assert call_and_context() == (None, emulated.DEVICES[0].context)
        assert new_thread.submit(call_and_context).result() == (None, 0)
        assert_same(kind, arrays[1:], wanted)


@pytest.mark.parametrize(("case", "count"), [({"k": 7}, 3), (LARGE, 4)], ids=["without a workspace", "with one"])
def test_a_call_is_recorded_on_a_new_stream_and_replayed(kind, xla, case, count):
    arrays, wanted = problem(**case)
    assert len(arrays) == count
    assert xla.call(INITIALIZE, arrays) is None
    with emulated.graph() as launch:
        assert xla.call(EXECUTE, arrays) is None
    assert is_untouched(arrays)
    launch()
    assert_same(kind, arrays[1:3], wanted)
    # This launch finds in the workspace what the first has left there.
    other = keys(arrays[0].shape, arrays[0].dtype, seed=1)
    arrays[0].set(other)
    launch()
    assert_same(kind, arrays[1:3], wanted_of(other, case["k"]))


def test_a_recording_that_would_load_a_kernel_is_refused(xla):
    # So many items of so long a row are sorted by a kernel of their own, which no other test has for these keys.
    arrays, _ = problem(shape=(1, 1, 100_000), dtype="int8", k=3000)
    with emulated.graph():
        error = xla.call(EXECUTE, arrays)
    assert error == "9: cluster_topk.jax.top_k: XLA records the call in a graph, but has not initialised it"


def test_each_shape_is_prepared_on_each_device(xla):
    """Each differs from an earlier one in one thing, and so much that it needs another kernel."""
    short, long = (1, 1, 20), (1, 1, 100_000)
    shapes = [(short, "int32", 2), (short, "int8", 2), (long, "int32", 2), (long, "int32", 3000)]
    for device, shape in itertools.product(emulated.DEVICES, shapes):
        with device, emulated.stream():
            arrays, _ = problem(*shape)
            assert xla.call(INITIALIZE, arrays) is None
            with emulated.graph():
                assert xla.call(EXECUTE, arrays) is None


PROBES = ("cuDeviceGetAttribute", "cuOccupancyMaxActiveClusters", "cuModuleLoadData")
WATCHED = (*PROBES, "cuCtxSetCurrent", "cuLaunchKernelEx")
# None of these functions has more than four parameters, and all are integers or pointers.
WATCHING = """int {name}(long a, long b, long c, long d) {{
    dprintf(1, "{name} ");
    return ((int (*)(long, long, long, long))dlsym(dlopen("{driver}", RTLD_NOW), "{name}"))(a, b, c, d);
}}
"""
STAGES = """
import os, threading, emulated, numpy as np
from xla_runtime import EXECUTE, INITIALIZE, Xla, buffers

xla, arrays = Xla(os.environ["XLA"]), buffers(np.zeros((1, 2, 100), "float32"), 5, 0)

def watch(stage):
    # A new thread has no context, so it shows when the handler goes to an engine.
    thread = threading.Thread(target=lambda: os.write(1, f"{xla.call(stage, arrays)} ".encode()))
    os.write(1, b"\\nstage ")
    thread.start()
    thread.join()
    os.write(1, b"\\n")

with emulated.stream():
    watch(INITIALIZE)
    watch(INITIALIZE)
    with emulated.graph():
        watch(EXECUTE)
"""


def test_only_the_first_initialisation_probes_and_loads(library, tmp_path):
    """By a driver that prints the names of some functions, and leaves all work to the emulated one."""
    folders = map(Path, os.environ["LD_LIBRARY_PATH"].split(os.pathsep))
    driver = next(folder / "libcuda.so" for folder in folders if (folder / "libcuda.so").exists()).absolute()
    functions = "".join(WATCHING.format(name=name, driver=driver) for name in WATCHED)
    command = ["cc", "-shared", "-fPIC", "-o", tmp_path / "libcuda.so", "-Wl,--no-as-needed", driver, "-x", "c", "-"]
    subprocess.run(command, input=f"#include <dlfcn.h>\n#include <stdio.h>\n{functions}", text=True, check=True)

    lines = run(STAGES, XLA=library, LD_LIBRARY_PATH=str(tmp_path)).splitlines()
    first, second, recording = (set(line.split()[1:]) for line in lines if line.startswith("stage"))
    assert first == {*PROBES, "cuCtxSetCurrent", "None"}
    assert second == {"None"}
    assert recording == {"cuCtxSetCurrent", "cuLaunchKernelEx", "None"}


PLANS = """
import itertools, json, os, re, emulated, numpy as np
from types import SimpleNamespace
from cluster_topk import plan

addresses = itertools.count(2**40, 2**40)

def pretend(size):
    # A plan accesses no array, so none needs memory.
    mirror = np.lib.stride_tricks.as_strided(np.zeros(8, np.uint8), (size,), (1,))
    return SimpleNamespace(block=SimpleNamespace(mirror=mirror, address=next(addresses), device=emulated.DEVICES[0]))

def workspace(dtype, rows, length, k):
    with emulated.using_allocator(pretend):
        found = re.search(r"^workspace (\\d+) bytes", plan(emulated.empty((rows, length), dtype), k), re.MULTILINE)
    return int(found[1]) if found else 0

print(json.dumps([workspace(*call) for call in json.loads(os.environ["CALLS"])]))
"""
CALLS = [
    (dtype, rows, length, k)
    for dtype in ("uint8", "float16", "int32", "float32", "float64")
    for rows in (1, 50, 128, 150, 700)
    for length in (4097, 20_000, 2**19, 3_000_000)
    for k in (1, 50, 2048, 4096, 9000)
    if k <= length
]
# One of each size of shared memory with and without clusters, a slice of a GPU, and the largest that a call can use.
GPUS = [{"EMULATED_GPU": name} for name in ("A100", "RTX-4090", "H200", "H100-MIG-1g", "RTX-5090")]
GPUS.append({"EMULATED_GPU": "B200", "EMULATED_MULTIPROCESSORS": "256"})
workspaces_of = cache(_workspace_sizes)


def usable(workspaces, rows):
    """The bytes of the larger one on a device with so many rows."""
    return max(rows * workspaces.per_row, workspaces.per_device)


def needs_on(gpu, calls):
    """The workspace in the plan of each call, by an engine that has probed the emulated GPU."""
    # The plans are printed, too.
    last_line = run(PLANS, CALLS=json.dumps(calls), **gpu).splitlines()[-1]
    needs = dict(zip(calls, json.loads(last_line), strict=True))
    assert sum(need > 0 for need in needs.values()) > len(needs) / 5
    return needs


@pytest.mark.parametrize("gpu", GPUS, ids=lambda gpu: " ".join(gpu.values()))
def test_the_workspace_suffices_for_what_the_planner_likes_best(gpu):
    for (dtype, rows, length, k), need in needs_on(gpu, CALLS).items():
        assert need <= usable(workspaces_of(dtype, (rows,), length, k), rows), (dtype, rows, length, k)


@pytest.mark.parametrize("share", ["0", "0.03", "0.5", "0.9"])
@pytest.mark.parametrize("gpu", [GPUS[0], GPUS[2], GPUS[-1]], ids=lambda gpu: " ".join(gpu.values()))
def test_the_workspace_suffices_under_any_limit(gpu, share):
    calls = [(dtype, rows, length, k) for dtype, rows, length, k in CALLS if dtype in ("uint8", "float32", "float64")]
    # A sort of so many items may take two launches.
    calls += [("float32", rows, 2**19, 2**18) for rows in (1, 2, 3, 5, 20, 30, 40, 60, 70, 100, 130, 200)]
    for (dtype, rows, length, k), need in needs_on({**gpu, "CLUSTER_TOPK_COOPERATIVE_SHARE": share}, calls).items():
        assert need <= usable(workspaces_of(dtype, (rows,), length, k), rows), (dtype, rows, length, k)


def test_the_workspace_suffices_however_the_rows_are_divided_among_devices():
    cases = [("float32", 2**19, 50), ("int32", 3_000_000, 2048), ("float64", 20_000, 9000)]
    calls = [(dtype, 300 // parts, length, k) for dtype, length, k in cases for parts in (1, 2, 3, 6)]
    for (dtype, share, length, k), need in needs_on({"EMULATED_GPU": "H200"}, calls).items():
        assert need <= usable(workspaces_of(dtype, (300,), length, k, devices=6), share)


def test_the_workspace_suffices_if_xla_pads_a_dimension():
    """Eight devices divide 3 x 100 rows as 8 x 1, 4 x 2, 2 x 4 or 1 x 8, or fewer of them do."""
    shares = 1 * 100, 1 * 50, 2 * 25, 3 * 13, 2 * 100, 2 * 50, 3 * 25, 3 * 50, 3 * 100
    cases = [("float32", 131_072, 2048), ("float64", 20_000, 9000)]
    calls = [(dtype, share, length, k) for dtype, length, k in cases for share in shares]
    for (dtype, share, length, k), need in needs_on({"EMULATED_GPU": "H200"}, calls).items():
        on_any_gpu = _native.xla_workspace_bytes(dtype, share, length, k)
        assert need <= on_any_gpu <= usable(workspaces_of(dtype, (3, 100), length, k, devices=8), share)


@pytest.mark.parametrize("leading", [(4096,), (8, 512), (3, 1365)], ids=str)
@pytest.mark.parametrize("devices", [2, 8, 64])
@pytest.mark.parametrize(("dtype", "length", "k"), [("float32", 131_072, 2048), ("float64", 20_000, 9000)])
def test_no_device_reserves_much_more_than_its_own_rows_need(dtype, length, k, devices, leading):
    """Whether it has all rows or its share. The second call needs more for each further row, the first does not."""
    per_row, per_device = workspaces_of(dtype, leading, length, k, devices)
    alone = usable(workspaces_of(dtype, (4096,), length, k), 4096)
    assert 4096 * per_row + per_device <= 2 * alone
    assert 4096 // devices * per_row + per_device <= 2 * alone / devices + (100 << 20)


# With several multiprocessors for each row, blocks would sort together, and exchange histograms in the workspace.
# No block holds such a row, so there is no launch that does without. The graph is never launched.
ON_A_LARGER_GPU = """
import os, emulated
from cluster_topk.jax import _workspace_sizes
from xla_runtime import EXECUTE, INITIALIZE, Xla

xla, rows, length, k = Xla(os.environ["XLA"]), 129, 17_000, 4200
sizes = [(length, "uint8"), (k, "uint8"), (k, "int32")]
with emulated.stream():
    arrays = [emulated.empty((1, rows, last), dtype) for last, dtype in sizes]
    arrays.append(emulated.empty((1, 1, _workspace_sizes("uint8", [rows], length, k).per_device), "uint8"))
    assert xla.call(INITIALIZE, arrays) is None
    with emulated.graph():
        print(xla.call(EXECUTE, arrays))
"""


def test_the_workspace_suffices_on_a_gpu_that_is_larger_than_any_today(library):
    assert run(ON_A_LARGER_GPU, XLA=library, EMULATED_MULTIPROCESSORS="400") == "None\n"


# The workspace is that of the lowering, which knows of no limit. No graph is launched.
UNDER_LIMITS = """
import os, emulated, jax
from cluster_topk import set_cooperative_share
from cluster_topk.jax import _workspace_sizes, top_k
from xla_runtime import EXECUTE, INITIALIZE, Xla

xla, length, k = Xla(os.environ["XLA"]), int(os.environ.get("LENGTH", LENGTH)), K
traced = jax.jit(lambda x: top_k(x, k)).trace(jax.ShapeDtypeStruct((1, length), "float32"))
traced.lower(lowering_platforms=("cuda",))
sizes = [(length, "float32"), (k, "float32"), (k, "int32"), (max(_workspace_sizes("float32", [1], length, k)), "uint8")]
arrays, seen = [emulated.empty((1, 1, last), dtype) for last, dtype in sizes], []
for share in (None, 1, 0.25, 0):
    set_cooperative_share(share)
    with emulated.stream():
        errors = [xla.call(INITIALIZE, arrays)]
    with emulated.graph():
        blocks = cooperating_blocks(lambda: errors.append(xla.call(EXECUTE, arrays)))
    seen.append(errors[0] or errors[1] or blocks)
"""


@pytest.fixture(scope="module")
def a100(library, tmp_path_factory):
    return {**A100, "XLA": library, "LD_LIBRARY_PATH": watching_driver(tmp_path_factory.mktemp("driver"))}


def test_with_several_devices_a_long_row_gets_the_whole_gpu_unless_a_share_is_set(a100):
    assert seen_by(UNDER_LIMITS, **a100, JAX_NUM_CPU_DEVICES="2") == [108, 108, 27, 0]


def test_a_call_is_initialised_again_under_a_new_limit(a100):
    """Under the share 0 a cluster takes the row, which needs another kernel."""
    seen = seen_by(UNDER_LIMITS, **{**a100, "EMULATED_GPU": "H200"}, LENGTH=str(2**25))
    assert (seen[1], seen[3]) == (132, 0)


def test_a_bad_share_in_the_variable_is_named(a100):
    error, *blocks = seen_by(UNDER_LIMITS, **a100, CLUSTER_TOPK_COOPERATIVE_SHARE="half")
    assert error.endswith("CLUSTER_TOPK_COOPERATIVE_SHARE is 'half': it must be a number from 0 to 1")
    assert blocks == [108, 27, 0]


def test_an_error_of_the_library_has_its_message(xla):
    (x, values, _), _ = problem(dtype="int32")
    error = xla.call(EXECUTE, (x, values, values))
    assert error == "9: cluster_topk.jax.top_k: the key output and the index output share memory"


def test_other_stages_are_refused(xla):
    arrays, _ = problem()
    assert "does not serve the stage 1" in xla.call(PREPARE, arrays)
    assert is_untouched(arrays)


@pytest.mark.parametrize(("version", "is_served"), [((0, 0), False), ((1, 1), False), ((0, 99), True)])
def test_the_version_is_checked(xla, version, is_served):
    arrays, _ = problem()
    xla.version = version
    error = xla.call(EXECUTE, arrays)
    assert is_untouched(arrays) != is_served
    assert error is None if is_served else f"has the version {version[0]}.{version[1]}: it must be 0.1" in error


def test_the_handler_claims_a_version_that_xla_takes_and_the_trait_for_command_buffers(xla):
    for minor in (1, 4):
        xla.version = (0, minor)
        assert xla.metadata() == [0, minor, 1]
    xla.version = (0, 99)
    assert 4 < xla.metadata()[1] < 99
