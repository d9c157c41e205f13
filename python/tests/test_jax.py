"""Compares `cluster_topk.jax.top_k` with `lax.top_k`. The latter always runs on the CPU."""

import inspect
import re
import subprocess
from functools import partial

import jax
import jax.numpy as jnp
import numpy as np
import pytest
from jax import export, lax
from jax.sharding import AxisType, NamedSharding
from jax.sharding import PartitionSpec as P
from jax_programs import IN_ONE_GRAPH, by_numpy, layers, loop, of_divided_rows
from process import python, run

import cluster_topk
from cluster_topk import _native
from cluster_topk.jax import top_k

pytestmark = pytest.mark.only("jax", "jax-cuda")
on_the_cpu, on_a_gpu = pytest.mark.only("jax"), pytest.mark.only("jax-cuda")
jax.config.update("jax_num_cpu_devices", 4)
jax.config.update("jax_enable_x64", True)

# In JAX 0.6 `lax.top_k` has no gradient with explicit sharding, and aborts in a `shard_map` over some of the axes.
IS_SHARDING_COMPLETE = jax.__version_info__ >= (0, 7)
TARGET = "cluster_topk_top_k"
INTEGERS = ["int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64"]
FLOATS = ["float16", "bfloat16", "float32", "float64"]


def devices(kind):
    return jax.devices(kind.device)


def keys(shape, dtype="float32"):
    """Keys with many ties, and without a negative zero."""
    return np.random.default_rng(0).integers(0 if dtype[0] == "u" else -50, 50, shape).astype(jnp.dtype(dtype))


def assert_same(results, wanted):
    """Bit for bit, and with the same types."""
    assert jax.tree.structure(results) == jax.tree.structure(wanted)
    for result, want in zip(jax.tree.leaves(results), jax.tree.leaves(wanted), strict=True):
        assert (result.shape, result.dtype) == (want.shape, want.dtype)
        bits = f"uint{8 * result.dtype.itemsize}"
        np.testing.assert_array_equal(np.asarray(result).view(bits), np.asarray(want).view(bits))


def by_lax(operand, k, axis=-1):
    """The oldest JAX has no `axis`."""
    values, indices = lax.top_k(jnp.moveaxis(operand, axis, -1), k)
    return jnp.moveaxis(values, -1, axis), jnp.moveaxis(indices, -1, axis)


def compare(kind, program, x, calls=1):
    """`program(top_k, x)` gives what it gives with `lax.top_k`, and under `jit` has so many custom calls."""
    wanted = jax.jit(partial(program, by_lax))(jax.device_put(x, jax.devices("cpu")[0]))
    x = jax.device_put(x, devices(kind)[0])
    lowered = jax.jit(partial(program, top_k)).lower(x)
    assert lowered.as_text().count(f"custom_call @{TARGET}") == calls
    assert_same(lowered.compile()(x), wanted)
    return x, wanted


@pytest.mark.parametrize("dtype", INTEGERS + FLOATS)
def test_key_types(kind, dtype):
    x = keys((3, 500), dtype)
    if dtype in FLOATS:
        x[:, ::50], x[:, 1::70], x[:, 2::90], x[:, 3::110] = np.nan, np.inf, -np.inf, -np.nan
    else:
        x[:, ::50], x[:, 1::70] = np.iinfo(dtype).max, np.iinfo(dtype).min
    compare(kind, lambda top_k, x: (top_k(x, 40), top_k(x, 500)), x, calls=2)


def test_key_types_nans_are_ordered_by_sign_and_payload(kind):
    bits = [0x7FC00000, 0xFFC00000, 0x7FC00001, 0xFFC00001, 0x7F800000, 0xFF800000, 1, 0, 3, 2, 0x80000001, 0x3F800000]
    x = np.array(bits, np.uint32).view(np.float32)
    _, (_, indices) = compare(kind, lambda top_k, x: top_k(x, 12), x)
    assert indices.tolist() == [2, 0, 4, 11, 8, 9, 6, 7, 10, 5, 1, 3]


@pytest.mark.parametrize(("shape", "k"), [((300, 16), 2), ((4, 70_000), 1), ((4, 70_000), 50)])
def test_key_types_subnormals_differ_although_the_threads_of_xla_flush_them(kind, shape, k):
    bits = np.random.default_rng(0).integers(1, 2**23, shape, np.int32)
    values, indices = by_lax(jax.device_put(bits, jax.devices("cpu")[0]), k)
    x = jax.device_put(bits.view(np.float32), devices(kind)[0])
    assert_same(top_k(x, k), (np.asarray(values).view(np.float32), indices))


def test_the_two_zeros_tie_as_the_docstring_says(kind):
    x = np.array([-0.0, 0.0, -1, -0.0], np.float32)
    assert_same(top_k(jax.device_put(x, devices(kind)[0]), 3), (x[[0, 1, 3]], np.array([0, 1, 3], np.int32)))
    assert lax.top_k(jax.device_put(x, jax.devices("cpu")[0]), 3)[1].tolist() == [1, 0, 3]


@on_the_cpu
@pytest.mark.parametrize("dtype", ["bool", "float8_e4m3fn"])
def test_other_dtypes_go_to_lax(kind, dtype):
    compare(kind, lambda top_k, x: top_k(x, 3), np.abs(keys((2, 9))).astype(jnp.dtype(dtype)), calls=0)


@pytest.mark.parametrize(("shape", "k"), [((1,), 1), ((70,), 70), ((2, 3, 1, 33), 4), ((1,) * 19 + (5,), 2)])
def test_shapes(kind, shape, k):
    compare(kind, lambda top_k, x: top_k(x, k), keys(shape))


@pytest.mark.parametrize(("shape", "k"), [((0, 9), 2), ((2, 0, 9), 2), ((3, 9), 0), ((3, 0), 0)])
def test_empty_results(kind, shape, k):
    x, _ = compare(kind, lambda top_k, x: top_k(x, k), keys(shape), calls=0)
    # The oldest `lax.top_k` has no such gradient.
    assert_same(jax.grad(lambda x: top_k(x, k)[0].sum())(x), np.zeros(shape, np.float32))


@on_a_gpu
@pytest.mark.parametrize(
    ("shape", "k", "dtype"),
    [
        ((2048, 7168), 64, "float32"),
        ((32, 151_936), 50, "bfloat16"),
        ((16, 131_072), 2048, "float32"),
        ((1, 4_000_001), 1024, "float32"),
        ((4, 100_000), 50_000, "float64"),
    ],
)
def test_large_calls_some_of_which_need_a_workspace(kind, shape, k, dtype):
    x = np.random.default_rng(0).standard_normal(shape, np.float32).astype(jnp.dtype(dtype))
    x[x == 0] = 0
    # XLA may give both calls the same workspace.
    x, wanted = compare(kind, lambda top_k, x: (top_k(x, k), top_k(x[:, ::-1], k)), x, calls=2)
    for results in [top_k(x, k) for _ in range(5)]:
        assert_same(results, wanted[0])


@pytest.mark.parametrize("program", [layers, loop])
@pytest.mark.parametrize("options", [{}, pytest.param(IN_ONE_GRAPH, marks=on_a_gpu)], ids=["usual", "in one graph"])
@pytest.mark.parametrize(
    ("shape", "k", "dtype"),
    [
        pytest.param((64, 64), 2, "float32", id="warps"),
        pytest.param((1, 151_936), 50, "float32", id="a cluster", marks=on_a_gpu),
        pytest.param((1, 4_000_001), 1024, "float32", id="a divided launch", marks=on_a_gpu),
        pytest.param((1, 4_000_001), 1024, "int32", id="a cooperative launch", marks=on_a_gpu),
        pytest.param((2, 40_000), 6000, "float32", id="a cooperative sort", marks=on_a_gpu),
    ],
)
def test_programs_that_xla_records(kind, program, options, shape, k, dtype):
    """The names are those of an H200's launches, of which the last three use the workspace."""
    rng = np.random.default_rng(0)
    inputs = [rng.integers(1, 2**20, shape).astype(dtype) for _ in range(2)]
    wanted = [layers(by_numpy, x, k) for x in inputs]
    inputs = [jax.device_put(x, devices(kind)[0]) for x in inputs]
    ours = jax.jit(partial(program, top_k, k=k), compiler_options=options)
    # XLA records in the first or the second execution, and again for buffers at other addresses.
    for turn in (0, 0, 0, 1, 1, 0):
        assert_same(ours(inputs[turn]), wanted[turn])


@pytest.mark.parametrize("axis", [0, 1, 2, -2])
def test_axis(kind, axis):
    compare(kind, lambda top_k, x: top_k(x, 3, axis=axis), keys((4, 5, 6)))


@pytest.mark.parametrize("dtype", ["int8", "bfloat16", "float32", "float64"])
@pytest.mark.parametrize(("shape", "k", "axis"), [((3, 40, 9, 2), 4, 1), ((64, 33), 2, 0), ((2, 18, 7700), 16, -2)])
def test_a_small_k_along_an_inner_axis_is_not_transposed(kind, dtype, shape, k, axis):
    x, wanted = compare(kind, lambda top_k, x: top_k(x, k, axis=axis), keys(shape, dtype))
    text = jax.jit(partial(top_k, k=k, axis=axis)).lower(x).as_text()
    assert f"{TARGET}_of_columns" in text
    assert "transpose" not in text
    assert_same(top_k(x, k, axis=axis), wanted)


@pytest.mark.parametrize("shape", [(40, 3), (9000, 3), (9000, 16)])
def test_few_or_long_columns_are_transposed_only_on_the_cpu(kind, shape):
    x, _ = compare(kind, lambda top_k, x: top_k(x, 2, axis=0), keys(shape))
    text = jax.jit(partial(top_k, k=2, axis=0)).lower(x).as_text()
    assert ("transpose" in text) == (kind.device == "cpu")


@pytest.mark.parametrize("dtype", ["float32", "float64"])
def test_long_lists_for_a_few_hundred_columns_are_transposed_only_on_a_gpu(kind, dtype):
    x, _ = compare(kind, lambda top_k, x: top_k(x, 16, axis=1), keys((2, 30, 200), dtype))
    text = jax.jit(partial(top_k, k=16, axis=1)).lower(x).as_text()
    assert ("transpose" in text) == (kind.device != "cpu")


def test_a_large_k_along_an_inner_axis_is_transposed(kind):
    x, _ = compare(kind, lambda top_k, x: top_k(x, 17, axis=1), keys((3, 40, 5)))
    assert "transpose" in jax.jit(partial(top_k, k=17, axis=1)).lower(x).as_text()


@on_the_cpu
def test_sharded_columns_stay_where_they_are(kind):
    plain = keys((2, 30, 32))
    mesh, x = sharded(kind, plain, P("a", None, "b"), AxisType.Auto)
    select, spec = partial(top_k, k=3, axis=1), x.sharding.spec
    for program in select, jax.shard_map(select, mesh=mesh, in_specs=spec, out_specs=spec):
        compiled = jax.jit(program).lower(x).compile()
        assert "all-gather" not in compiled.as_text()
        assert ("_of_columns" in compiled.as_text()) == (program is not select)
        assert_same(compiled(x), by_lax(plain, 3, axis=1))


@pytest.mark.parametrize("named_dim", [0, 2, 3])
def test_columns_on_an_explicit_mesh_of_one_device(kind, named_dim):
    plain = keys((4, 20, 8, 2))
    mesh = jax.make_mesh((1,), ("a",), axis_types=(AxisType.Explicit,), devices=devices(kind)[:1])
    x = jax.device_put(plain, NamedSharding(mesh, P(*[None] * named_dim, "a")))
    with using(mesh):
        results = top_k(x, 3, axis=1)
    assert_same(results, by_lax(plain, 3, axis=1))


def test_eager_calls(kind):
    x, wanted = compare(kind, lambda top_k, x: top_k(x, 5), keys((3, 40)))
    assert {device for result in top_k(x, 5) for device in result.devices()} == {devices(kind)[0]}
    assert_same(top_k(x, 5), wanted)
    assert_same(top_k(operand=np.asarray(x), k=np.int64(5), is_stable=False), wanted)
    with jax.disable_jit():
        assert_same(top_k(x, 5), wanted)


def loss(top_k, x):
    """Its derivatives are exact, and differ for each rank."""
    return (top_k(x, 4)[0] ** 3 * jnp.arange(1, 5)).sum()


TRANSFORMS = {
    "vmap": lambda top_k, x: jax.vmap(partial(top_k, k=2))(x),
    "vmap of the middle": lambda top_k, x: jax.vmap(partial(top_k, k=2), in_axes=1)(x),
    "vmap of the last": lambda top_k, x: jax.vmap(partial(top_k, k=2), in_axes=2)(x),
    "vmap twice": lambda top_k, x: jax.vmap(jax.vmap(partial(top_k, k=2), in_axes=1), in_axes=2)(x),
    "grad": lambda top_k, x: jax.grad(partial(loss, top_k))(x),
    "grad along an axis": lambda top_k, x: jax.grad(partial(loss, lambda x, k: top_k(x, 2, axis=0)))(x[..., :4]),
    "grad of indices alone": lambda top_k, x: jax.grad(lambda x: (top_k(x, 6)[1] * x).sum())(x),
    "vmap of grad": lambda top_k, x: jax.vmap(jax.grad(partial(loss, top_k)))(x),
    "jvp": lambda top_k, x: jax.jvp(lambda x: top_k(x, 4)[0], (x,), (x[::-1] + 1,)),
    # The signs of its zeros may depend on the platform.
    "hessian": lambda top_k, x: jax.hessian(partial(loss, top_k))(x[0, 0]) + 1,
    "checkpoint": lambda top_k, x: jax.grad(jax.checkpoint(partial(loss, top_k)))(x),
    "scan": lambda top_k, x: lax.scan(lambda best, rows: top_k(jnp.hstack([best, rows]), 6), x[0], x),
    "scan of slices": lambda top_k, x: lax.map(partial(top_k, k=3), x),
    "grad of scan": lambda top_k, x: jax.grad(lambda x: lax.map(partial(loss, top_k), x).sum())(x),
}


@pytest.mark.parametrize("name", TRANSFORMS)
def test_transforms_make_one_call(kind, name):
    x, wanted = compare(kind, TRANSFORMS[name], keys((3, 5, 6)))
    if name in ("vmap", "grad", "jvp"):
        assert_same(TRANSFORMS[name](top_k, x), wanted)


def test_transforms_take_an_empty_batch(kind):
    compare(kind, TRANSFORMS["vmap"], keys((0, 5)), calls=0)


def with_gradient(top_k, x):
    return top_k(x, 4), jax.grad(partial(loss, top_k))(x)


def sharded(kind, x, spec, axis_type):
    """On a mesh of 2 by 2 CPUs, or of one GPU."""
    shape = (2, 2) if kind.device == "cpu" else (1, 1)
    mesh = jax.make_mesh(shape, ("a", "b"), axis_types=(axis_type,) * 2, devices=devices(kind)[: np.prod(shape)])
    return mesh, jax.device_put(x, NamedSharding(mesh, spec))


def using(mesh):
    return jax.set_mesh(mesh) if hasattr(jax, "set_mesh") else jax.sharding.use_mesh(mesh)


def collectives(text):
    return re.findall(r"all-gather|all-reduce|all-to-all|collective-permute", text)


@on_the_cpu
@pytest.mark.parametrize("axis_type", [AxisType.Auto, AxisType.Explicit])
@pytest.mark.parametrize(("spec", "shard"), [(P("a", "b"), "2,3"), (P(("a", "b")), "1,6"), (P(None, "b"), "4,3")])
def test_sharded_rows_stay_where_they_are(kind, axis_type, spec, shard):
    plain = keys((4, 6, 32))
    mesh, x = sharded(kind, plain, spec, axis_type)
    program = with_gradient if IS_SHARDING_COMPLETE or axis_type == AxisType.Auto else lambda top_k, x: top_k(x, 4)
    with using(mesh):
        compiled = jax.jit(partial(program, top_k)).lower(x).compile()
        results, eager = compiled(x), top_k(x, 4)
    assert not collectives(compiled.as_text())
    assert re.search(rf"f32\[{shard},4\].*custom-call.*{TARGET}", compiled.as_text())
    assert all(each.sharding.is_equivalent_to(x.sharding, 3) for each in jax.tree.leaves((results, eager)))
    assert_same(results, program(by_lax, plain))
    assert_same(eager, by_lax(plain, 4))


@on_the_cpu
def test_sharded_rows_stay_where_they_are_under_vmap(kind):
    plain = keys((4, 6, 32))
    _, x = sharded(kind, plain, P("a", "b"), AxisType.Auto)
    compiled = jax.jit(partial(TRANSFORMS["vmap"], top_k)).lower(x).compile()
    assert not collectives(compiled.as_text())
    assert_same(compiled(x), by_lax(plain, 2))


@on_the_cpu
@pytest.mark.parametrize(("shape", "spec"), [((4, 32), P("a", "b")), ((32,), P("a"))])
def test_a_divided_row_is_gathered(kind, shape, spec):
    _, x = sharded(kind, keys(shape), spec, AxisType.Auto)
    compiled = jax.jit(partial(top_k, k=4)).lower(x).compile()
    assert collectives(compiled.as_text())
    assert_same(compiled(x), by_lax(keys(shape), 4))


@on_the_cpu
def test_the_remedy_for_a_divided_row_keeps_the_order_of_ties(kind):
    mesh = jax.make_mesh((4,), ("v",), axis_types=(AxisType.Auto,))
    x = jax.device_put(keys((6, 800)), NamedSharding(mesh, P(None, "v")))
    assert_same(jax.jit(partial(of_divided_rows, top_k, mesh, k=8))(x), by_lax(keys((6, 800)), 8))


def outcome(function, *arguments):
    """What it returns, or its error."""
    try:
        return jax.tree.map(
            lambda array: (str(jax.typeof(array)), array.tolist()), jax.tree.leaves(function(*arguments))
        )
    except Exception as error:
        return type(error), str(error)


@on_the_cpu
@pytest.mark.parametrize(("shape", "spec"), [((8,), P("a")), ((4, 32), P("a", "b")), ((4, 32), P(None, ("a", "b")))])
@pytest.mark.parametrize("name", ["call", "jit", "grad", "vmap"])
def test_a_row_that_an_explicit_axis_divides_is_left_to_lax(kind, shape, spec, name):
    """With its errors: JAX 0.11 refuses such a row."""
    program = {
        "call": lambda top_k, x: top_k(x, 2),
        "jit": lambda top_k, x: jax.jit(lambda x: top_k(x, 2))(x),
        "grad": lambda top_k, x: jax.grad(lambda x: top_k(x, 2)[0].sum())(x),
        "vmap": lambda top_k, x: jax.vmap(lambda x: top_k(x, 2))(x[None]),
    }[name]
    mesh, x = sharded(kind, keys(shape), spec, AxisType.Explicit)
    with using(mesh):
        assert outcome(program, top_k, x) == outcome(program, lax.top_k, x)


@on_the_cpu
@pytest.mark.skipif(jax.__version_info__ < (0, 12, 2), reason="this `lax.top_k` may refuse a divided row")
def test_a_row_that_an_explicit_axis_divides_has_a_gradient(kind):
    mesh, x = sharded(kind, np.arange(8, dtype="float32"), P("a"), AxisType.Explicit)
    with using(mesh):
        assert jax.grad(lambda x: top_k(x, 2)[0].sum())(x).tolist() == [0, 0, 0, 0, 0, 0, 1, 1]
    mesh, x = sharded(kind, keys((8, 6)), P("a"), AxisType.Explicit)
    with using(mesh):
        results = top_k(x, 2, axis=0)
        calls = [jax.jit(partial(top_k, k=2, axis=axis)).lower(x).as_text().count(TARGET) > 0 for axis in (0, 1)]
    assert_same(results, by_lax(keys((8, 6)), 2, axis=0))
    assert calls == [False, True]


@pytest.mark.skipif(jax.__version_info__ < (0, 12, 2), reason="this `lax.top_k` may refuse such a type")
def test_an_explicit_axis_of_one_device_divides_no_row(kind):
    mesh = jax.make_mesh((1,), ("v",), axis_types=(AxisType.Explicit,), devices=devices(kind)[:1])
    x = jax.device_put(np.arange(8, dtype="float32"), NamedSharding(mesh, P("v")))
    gradient = jax.jit(jax.grad(lambda x: top_k(x, 2)[0].sum()))
    with using(mesh):
        assert TARGET in gradient.lower(x).as_text()
        assert gradient(x).tolist() == [0, 0, 0, 0, 0, 0, 1, 1]


@pytest.mark.parametrize("axis_names", [{"a", "b"}, {"a"}], ids=["whole", "partial"])
def test_shard_map(kind, axis_names):
    if len(axis_names) == 1 and not IS_SHARDING_COMPLETE:
        pytest.skip("this JAX cannot keep the rows in place")
    plain = keys((4, 6, 32))
    mesh, x = sharded(kind, plain, P("a", "b"), AxisType.Auto)
    spec = P(*sorted(axis_names))
    mapped = jax.shard_map(
        partial(with_gradient, top_k), mesh=mesh, in_specs=spec, out_specs=spec, axis_names=axis_names
    )
    compiled = jax.jit(mapped).lower(x).compile()
    assert TARGET in compiled.as_text()
    assert not collectives(compiled.as_text())
    wanted = with_gradient(by_lax, jax.device_put(plain, jax.devices("cpu")[0]))
    assert_same(compiled(x), wanted)
    if len(axis_names) == 2:
        assert_same(jax.shard_map(partial(top_k, k=4), mesh=mesh, in_specs=spec, out_specs=spec)(x), wanted[0])


@pytest.mark.parametrize(("platform", "is_ours"), [("cpu", True), ("cuda", True), ("rocm", False), ("tpu", False)])
def test_other_platforms_get_lax(platform, is_ours):
    text = jax.jit(partial(top_k, k=2)).trace(keys((3, 9))).lower(lowering_platforms=(platform,)).as_text()
    assert (TARGET in text, "chlo.top_k" in text) == (is_ours, not is_ours)


@pytest.mark.parametrize(("platform", "length", "count"), [("cuda", 40_000, 3), ("cuda", 9, 2), ("cpu", 40_000, 2)])
def test_only_a_call_that_may_use_a_workspace_has_a_third_result(platform, length, count):
    text = jax.jit(partial(top_k, k=2)).trace(keys((3, length))).lower(lowering_platforms=(platform,)).as_text()
    assert re.findall(rf":(\d) = stablehlo.custom_call @{TARGET}", text) == [str(count)]


@on_the_cpu
@pytest.mark.parametrize("dimensions", ["rows, 9", "3, 9"])
def test_exported_programs_get_lax(dimensions):
    shape = jax.ShapeDtypeStruct(export.symbolic_shape(dimensions), np.float32)
    exported = export.export(jax.jit(partial(top_k, k=2)))(shape)
    assert_same(exported.call(keys((3, 9))), by_lax(keys((3, 9)), 2))


def test_the_signature_and_the_types_are_those_of_lax():
    def described(function):
        return [(each.name, each.kind, each.default) for each in inspect.signature(function).parameters.values()]

    # An older JAX has fewer keywords.
    assert described(top_k)[: len(described(lax.top_k))] == described(lax.top_k)
    weak = jnp.broadcast_to(1.0, (5,))
    assert list(map(jax.typeof, top_k(weak, 2))) == list(map(jax.typeof, lax.top_k(weak, 2)))


@pytest.mark.parametrize(
    ("x", "k", "axis", "error", "text"),
    [
        (keys((2, 5)), 6, -1, ValueError, "no larger than"),
        (keys((4, 50)), 5, 0, ValueError, r"axis 0 of the shape \(4, 50\): it is 5"),
        (keys((2, 5)), -1, -1, ValueError, "nonnegative"),
        (keys((2, 5)), 1, 2, ValueError, "axis 2 is out of bounds"),
        (keys((2, 5)), 1.5, -1, TypeError, "integer"),
        (np.float32(1), 1, -1, ValueError, "0 dimensions"),
        (keys((2, 5), "complex64"), 1, -1, ValueError, "complex"),
    ],
)
def test_wrong_arguments(x, k, axis, error, text):
    with pytest.raises(error, match=text):
        top_k(x, k, axis=axis)


@pytest.mark.parametrize(
    ("dtype", "results", "text"),
    [
        ("float32", [((2, 3), "float32")], "takes one array, and returns two"),
        ("float32", [((2, 3), "float32"), ((2, 3), "int32"), ((2, 8), "int32")], "workspace must be an array of uint8"),
        ("float32", [((2, 3), "float32"), ((2, 3), "int32"), *[((2, 8), "uint8")] * 3], "at most two workspaces"),
        ("bool", [((2, 3), "bool"), ((2, 3), "int32")], "a dtype that the library lacks"),
        ("float32", [((), "float32"), ((), "int32")], "has no dimension"),
        ("float32", [((2, 3), "float32"), ((2, 3), "int8")], "and the indices int32"),
        ("float32", [((1, 3), "float32"), ((2, 3), "int32")], "must have the shape of the operand"),
        ("float32", [((2, 6), "float32"), ((2, 6), "int32")], "k is 6: it must be at most 5"),
    ],
)
def test_an_error_of_the_handler_reaches_python(kind, dtype, results, text):
    call = jax.ffi.ffi_call(TARGET, [jax.ShapeDtypeStruct(*result) for result in results])
    # JAX raises a `ValueError` for XLA's invalid arguments on some of its paths.
    with pytest.raises((jax.errors.JaxRuntimeError, ValueError), match=rf"cluster_topk\.jax\.top_k: .*{text}"):
        jax.block_until_ready(call(jax.device_put(keys((2, 5), dtype), devices(kind)[0])))


def test_topk_names_this_function():
    for call in (cluster_topk.topk, jax.jit(cluster_topk.topk, static_argnums=1)):
        with pytest.raises(TypeError, match=r"cluster_topk\.jax\.top_k"):
            call(jnp.arange(5), 2)


@on_the_cpu
def test_the_layout_is_that_of_the_header():
    layout = _native.xla_layout()
    assert ("offsetof(XLA_FFI_CallFrame, api)", 16) in layout
    lines = [
        '#include "xla/ffi/api/c_api.h"',
        "typedef __typeof__(*((XLA_FFI_CallFrame*)0)->extension_start) Extension;",
        *(f'_Static_assert({expression} == {value}, "{expression}");' for expression, value in layout),
    ]
    command = ["cc", "-fsyntax-only", "-I", jax.ffi.include_dir(), "-x", "c", "-"]
    done = subprocess.run(command, input="\n".join(lines), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@on_the_cpu
def test_the_package_does_not_import_jax():
    assert run("import sys, cluster_topk; print('jax' in sys.modules)") == "False\n"


@on_the_cpu
def test_an_old_jax_is_refused():
    done = python("-c", "import jax; jax.__version__ = '0.6.1'; import cluster_topk.jax")
    assert "cluster_topk.jax needs jax 0.6.2 or newer: this is 0.6.1" in done.stderr
