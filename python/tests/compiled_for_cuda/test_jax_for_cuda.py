"""Tests how XLA compiles programs with `top_k` for CUDA. Nothing runs, so no GPU is needed.

The tests need the packages `jax-cuda13-plugin` and `jax-cuda13-pjrt`, ptxas on the path, `JAX_PLATFORMS=cpu` and
`JAX_SKIP_CUDA_CONSTRAINTS_CHECK=1`. `ci.sh --xla` sets all of that up.
"""

import math
import re
from functools import partial
from pathlib import Path

import jax
import numpy as np
import pytest
from jax import lax
from jax.experimental import topologies
from jax.experimental.compute_on import compute_on
from jax.sharding import AxisType, Mesh, NamedSharding
from jax.sharding import PartitionSpec as P
from jax_programs import IN_ONE_GRAPH, LAYERS, layers, loop, of_divided_rows

from cluster_topk import _native
from cluster_topk.jax import top_k

pytestmark = pytest.mark.only("jax")
COLLECTIVES = "all-gather|all-reduce|all-to-all|collective-permute"
TARGET = 'custom_call_target="cluster_topk_top_k"'


def h200s(count):
    # This loads the plugins.
    jax.devices()
    description = Path(__file__).with_name("h200.txtpb").read_text()
    return topologies.get_topology_desc(platform="cuda", target_config=description, topology=f"1x1x{count}").devices


@pytest.fixture(scope="module")
def gpus():
    return h200s(2)


def keys(devices, shape, spec=(), axis_type=AxisType.Auto):
    mesh = Mesh(np.array(devices), ("v",), axis_types=(axis_type,))
    return jax.ShapeDtypeStruct(shape, np.float32, sharding=NamedSharding(mesh, P(*spec)))


def compiled(program, x, **options):
    return jax.jit(program).lower(x).compile(options).as_text()


def launches(program, x, folder, **options):
    """The kinds of what the host launches, and of what lies within those: graphs and loops."""
    compiled(program, x, xla_dump_to=str(folder), **options)
    (listing,) = folder.glob("*thunk_sequence_after_thunk_passes.txt")
    found = re.findall(r"^( *)\d+: k(\w+)", listing.read_text(), re.MULTILINE)
    return [kind for indent, kind in found if not indent], [kind for indent, kind in found if indent]


def workspaces(text):
    """For each call, the bytes of each that a GPU has."""
    results = (line.partition(" custom-call(")[0] for line in text.splitlines() if TARGET in line)
    shapes = (re.findall(r"u8\[([\d,]+)\]", each) for each in results)
    return [[math.prod(map(int, shape.split(","))) for shape in of_call] for of_call in shapes]


def exchanged_bytes(text):
    """Of the results of all collectives, which here have elements of 32 bits."""
    results = re.findall(rf"= (.*) (?:{COLLECTIVES})(?:-done)?\(", text)
    return sum(4 * math.prod(map(int, shape.split(","))) for shape in re.findall(r"32\[([\d,]+)\]", " ".join(results)))


@pytest.mark.parametrize(("shape", "k", "has_workspace"), [((64, 64), 2, False), ((1, 151_936), 50, True)])
def test_six_layers_are_one_graph(gpus, tmp_path, shape, k, has_workspace):
    program, x = partial(layers, top_k, k=k), keys(gpus[:1], shape)
    by_the_host, within = launches(program, x, tmp_path)
    assert by_the_host == ["CommandBuffer"]
    assert within.count("CustomCall") == LAYERS == 6
    assert [bool(each) for each in workspaces(compiled(program, x))] == [has_workspace] * LAYERS


def test_a_loop_can_be_one_graph(gpus, tmp_path):
    """With the options of the test that runs it on a GPU."""
    by_the_host, within = launches(partial(loop, top_k, k=50), keys(gpus[:1], (1, 151_936)), tmp_path, **IN_ONE_GRAPH)
    assert by_the_host == ["CommandBuffer"]
    assert {"While", "CustomCall"} <= set(within)


@pytest.mark.parametrize("how", ["auto", "explicit", "shard_map"])
def test_each_gpu_gets_the_workspace_for_its_own_rows(gpus, how):
    """Several blocks may work on each of 100 rows, but not on each of 200, which thus need less workspace."""
    x = keys(gpus, (200, 131_072), ["v"], AxisType.Explicit if how == "explicit" else AxisType.Auto)
    program = partial(top_k, k=8)
    if how == "shard_map":
        program = jax.shard_map(program, mesh=x.sharding.mesh, in_specs=P("v"), out_specs=P("v"))
    text = compiled(program, x)
    (sizes,) = workspaces(text)
    assert "f32[100,8]" in text
    assert max(sizes) == _native.xla_workspace_bytes("float32", 100, 131_072, 8)
    assert not re.search(COLLECTIVES, text)


@pytest.mark.parametrize("axis_type", [AxisType.Auto, AxisType.Explicit])
def test_eight_gpus_reserve_at_most_twice_the_workspace_of_one(axis_type):
    eight, program, shape = h200s(8), partial(top_k, k=2048), (8, 512, 131_072)
    ((alone,),) = workspaces(compiled(program, keys(eight[:1], shape)))
    for spec, rows in (([], 4096), (["v"], 512), ([None, "v"], 512)):
        text = compiled(program, keys(eight, shape, spec, axis_type))
        (sizes,) = workspaces(text)
        assert _native.xla_workspace_bytes("float32", rows, 131_072, 2048) <= max(sizes) <= sum(sizes) <= 2 * alone
        assert not re.search(COLLECTIVES, text)


@pytest.mark.parametrize(("dtype", "length", "k"), [("float32", 131_072, 2048), ("int32", 20_000, 9000)])
def test_a_padded_dimension_gets_its_workspace(dtype, length, k):
    x = keys(h200s(8), (3, 100, length))
    uneven = partial(jax.lax.with_sharding_constraint, shardings=NamedSharding(x.sharding.mesh, P("v")))
    text = compiled(lambda x: uneven(top_k(uneven(x.astype(dtype)), k)), x)
    (sizes,) = workspaces(text)
    assert f"32[1,100,{k}]" in text
    assert max(sizes) >= _native.xla_workspace_bytes(dtype, 100, length, k)


def test_of_two_workspaces_only_one_is_divided(monkeypatch):
    """For a need that grows with the rows, but only from 250 on."""
    monkeypatch.setattr(_native, "xla_workspace_bytes", lambda dtype, rows, length, k: 1000 * max(rows, 250))
    for spec, rows in (([], 800), (["v"], 100)):
        text = compiled(partial(top_k, k=8), keys(h200s(8), (800, 1000), spec))
        assert workspaces(text) == [[1000 * rows, 250_000]]
        assert not re.search(COLLECTIVES, text)


def test_many_rows_get_no_workspace(gpus):
    """Within a `shard_map` no further division of the rows is provided for."""
    assert workspaces(compiled(partial(top_k, k=8), keys(gpus[:1], (10_000, 131_072)))) == [[]]
    x = keys(gpus, (20_000, 131_072), ["v"])
    mapped = jax.shard_map(partial(top_k, k=8), mesh=x.sharding.mesh, in_specs=P("v"), out_specs=P("v"))
    assert workspaces(compiled(mapped, x)) == [[]]


@pytest.mark.skipif(jax.__version_info__ < (0, 12, 2), reason="this `lax.top_k` may refuse a divided row")
def test_of_a_row_that_an_explicit_axis_divides_only_the_best_are_gathered(gpus):
    x = keys(gpus, (64, 131_072), [None, "v"], AxisType.Explicit)
    ours, theirs = (exchanged_bytes(compiled(partial(each, k=8), x)) for each in (top_k, lax.top_k))
    assert ours == theirs == 8 << 10


def test_a_row_that_an_automatic_axis_divides_is_gathered_as_the_manual_says(gpus):
    x = keys(gpus, (64, 131_072), [None, "v"])
    assert exchanged_bytes(compiled(partial(top_k, k=8), x)) == 32 << 20
    assert 0 < exchanged_bytes(compiled(partial(of_divided_rows, top_k, x.sharding.mesh, k=8), x)) <= 8 << 10


def on_the_host(function):
    return compute_on(function, compute_type="device_host", out_memory_spaces=jax.memory.Space.Device)


def best(x):
    return top_k(x, 4)[0]


OFFLOADED = {
    "alone": (on_the_host(best), 0),
    "in a jit": (on_the_host(jax.jit(best)), 0),
    "with a gradient": (jax.grad(lambda x: on_the_host(best)(x).sum()), 0),
    "beside the same call on the GPU": (lambda x: best(x) + on_the_host(best)(x + 1) + best(x + 2), 2),
}


@pytest.mark.parametrize("name", OFFLOADED)
def test_a_call_on_the_host_compiles(gpus, name):
    program, calls_on_the_gpu = OFFLOADED[name]
    text = compiled(program, keys(gpus[:1], (8, 256)))
    assert 'execution_thread="host"' in text
    assert text.count(TARGET) == calls_on_the_gpu
