"""A drop-in replacement for `jax.lax.top_k`. It needs JAX 0.6.2 or newer."""

import inspect
import math
import operator
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

import jax

from . import _native
from ._helpers import versions as _versions

# Before the imports that an older JAX lacks.
_versions.require(jax, "cluster_topk.jax")

from jax.export import is_symbolic_dim  # noqa: E402
from jax.extend.core import Primitive  # noqa: E402
from jax.interpreters import ad, batching, mlir, xla  # noqa: E402

__all__ = ["top_k"]

_TARGET = "cluster_topk_top_k"
_KEY_TYPES = {
    *("int8", "int16", "int32", "int64"),
    *("uint8", "uint16", "uint32", "uint64"),
    *("float16", "bfloat16", "float32", "float64"),
}
_LAX_PARAMETERS = inspect.signature(jax.lax.top_k).parameters


def top_k(
    operand: jax.typing.ArrayLike, k: int, *, axis: int = -1, is_stable: bool = True
) -> tuple[jax.Array, jax.Array]:
    """Returns the `k` largest elements along an axis and their indices, like `jax.lax.top_k`.

    The largest element comes first, and ties go to the smaller index. **Unlike in `lax.top_k`, -0.0 and +0.0 count as
    equal.** The function works under `jit`, `vmap`, `grad`, `jvp`, `scan` and `shard_map`.

    >>> import jax.numpy as jnp
    >>> values, indices = top_k(jnp.array([3, 9, 4, 9]), 3)
    >>> values.tolist(), indices.tolist()
    ([9, 9, 4], [1, 3, 2])

    On the CPU and on CUDA, this is an XLA custom call. On other platforms it falls back to `lax.top_k`.
    `docs/python/jax.md` lists the other fallbacks, and explains how sharded arrays are handled.

    Args:
        operand: An array with at least one dimension. The custom call supports integers of 8 to 64 bits, float16,
            bfloat16, float32 and float64.
        k: The number of elements to select, from 0 to the size of the axis. It must be static.
        axis: The axis to select along. Any axis but the last costs a transposed copy.
        is_stable: False allows equal elements in any order. The custom call is stable either way.

    Returns:
        A tuple of the values and their int32 indices. Both have the shape of `operand`, with `k` as the size of `axis`.

    Raises:
        ValueError, TypeError: `lax.top_k` would reject the arguments.
        jax.errors.JaxRuntimeError: The GPU or its driver failed or is not supported, such as a GPU older than sm_80.
    """
    if not is_symbolic_dim(k):
        k = operator.index(k)
    given = jax.typeof(operand)
    if not -given.ndim <= axis < given.ndim:
        raise ValueError(f"axis {axis} is out of bounds for an operand of {given.ndim} dimensions")
    # `lax.top_k` checks this too, but only sees the transposed copy.
    if k > given.shape[axis]:
        raise ValueError(f"k must be no larger than the size of axis {axis} of the shape {given.shape}: it is {k}")
    # XLA would gather the whole rows for the custom call. For `lax.top_k` it gathers only each device's best.
    if _parts_along(axis, given.sharding) > 1:
        return _by_lax(operand, k=k, is_stable=is_stable, axis=axis)
    return _along(axis, partial(_top_k_p.bind, k=k, is_stable=is_stable), operand)


def _parts_along(axis: int, sharding: Any) -> int:
    """Into how many the explicit mesh axes of a type divide an array's axis."""
    entry = sharding.spec[axis]
    names = () if entry is None else entry if isinstance(entry, tuple) else (entry,)
    return math.prod(int(sharding.mesh.shape[name]) for name in names)


def _along(axis: int, select: Callable[[Any], Any], operand: Any) -> tuple[jax.Array, jax.Array]:
    """Calls `select`, which works along the last axis."""
    if axis in (-1, jax.numpy.ndim(operand) - 1):
        values, indices = select(operand)
        return values, indices
    values, indices = select(jax.numpy.moveaxis(operand, axis, -1))
    return jax.numpy.moveaxis(values, -1, axis), jax.numpy.moveaxis(indices, -1, axis)


def _by_lax(operand: Any, *, k: int, is_stable: bool, axis: int = -1) -> tuple[jax.Array, jax.Array]:
    """`lax.top_k`, which in older versions lacks both keywords."""
    select = partial(jax.lax.top_k, k=k, **({"is_stable": is_stable} if "is_stable" in _LAX_PARAMETERS else {}))
    if "axis" not in _LAX_PARAMETERS:
        return _along(axis, select, operand)
    values, indices = select(operand, axis=axis)
    return values, indices


def _result_types(operand: Any, **parameters: Any) -> Any:
    """Those of `lax.top_k`, and its errors. What a type says of sharding changes with every version of JAX."""
    return jax.make_jaxpr(partial(_by_lax, **parameters))(operand).out_avals


def _jvp(primals: Any, tangents: Any, **parameters: Any) -> Any:
    values, indices = _top_k_p.bind(*primals, **parameters)
    (tangent,), wanted = tangents, jax.typeof(values).sharding
    # The type may name a mesh axis of one device for the row. It divides nothing, but a gather refuses it.
    if jax.typeof(tangent).sharding.spec[-1] != wanted.spec[-1]:
        tangent = jax.sharding.reshard(tangent, wanted)
    selected = jax.numpy.take_along_axis(tangent, indices, axis=-1, mode="promise_in_bounds")
    return (values, indices), (selected, ad.Zero(jax.typeof(indices).to_tangent_aval()))


def _batched(operands: Any, batch_axes: Any, **parameters: Any) -> Any:
    """The batch becomes one more leading dimension."""
    (operand,), (batch_axis,) = operands, batch_axes
    if batch_axis == operand.ndim - 1:
        operand, batch_axis = jax.numpy.moveaxis(operand, batch_axis, 0), 0
    return _top_k_p.bind(operand, **parameters), (batch_axis, batch_axis)


class _Workspaces(NamedTuple):
    """The bytes of the two workspaces of a call. A device takes the larger one."""

    # This one is divided among the devices with the rows.
    per_row: int
    # Of this one each device has all, however few rows it has.
    per_device: int


def _shares(leading: Sequence[int], devices: int) -> set[int]:
    """The numbers of rows that a device can get. XLA pads each of the leading dimensions to a multiple of its parts."""
    # Each pair has the rows of a device in the dimensions so far, and the devices that are left to divide the others.
    divisions = {(1, devices)}
    for size in leading:
        divisions = {
            (rows * -(-size // parts), left // parts)
            for rows, left in divisions
            for parts in range(1, left + 1)
            if left % parts == 0
        }
    return {rows for rows, _ in divisions}


def _workspaces(dtype: str, leading: Sequence[int], length: int, k: int, devices: int = 1) -> _Workspaces:
    """Workspaces that suffice on every GPU, however XLA divides the `leading` dimensions among the `devices`.

    Few rows can need as much as many. Bytes for each row alone would then have a device with all rows reserve that
    many times over. Bytes for each device alone would waste as much on a device with few rows if the need does grow.
    """
    rows, shares = math.prod(leading), _shares(leading, devices)
    needs = {share: _native.xla_workspace_bytes(dtype, share, length, k) for share in shares}

    def completed(per_row: int) -> _Workspaces:
        return _Workspaces(per_row, max(need if need > share * per_row else 0 for share, need in needs.items()))

    def reserved(workspaces: _Workspaces, share: int) -> int:
        return share * workspaces.per_row + workspaces.per_device

    choices = [completed(per_row) for per_row in (0, *(-(-needs[share] // share) for share in sorted(shares)))]
    # The first choice is always among these.
    modest = [each for each in choices if reserved(each, rows) <= max(2 * needs[rows], *needs.values())]
    return min(modest, key=lambda each: reserved(each, min(shares)))


def _dividing_devices(context: Any) -> int:
    """XLA divides the rows only later, among any of the devices that no `shard_map` has taken."""
    axes = context.module_context.axis_context
    if hasattr(axes, "manual_axes"):
        return math.prod(int(size) for name, size in axes.mesh.shape.items() if name not in axes.manual_axes)
    # The `pmap` of older versions has no such number, and divides nothing further.
    return getattr(axes, "num_devices", 1)


def _sharding_rule(shapes: Sequence[Sequence[int]]) -> Any:
    """Tells Shardy, XLA's partitioner, which of the results share the leading dimensions of the operand, the first."""
    leading = shapes[0][:-1]
    # A factor is the size of dimensions that are divided alike.
    sizes = list(leading)
    factors_by_array = []
    for shape in shapes:
        shared = len(leading) if shape[:-1] == leading else 0
        factors_by_array.append([*range(shared), *range(len(sizes), len(sizes) + len(shape) - shared)])
        sizes += shape[shared:]
    # Shardy calls its factors i to z, and then z_1, z_2 and so on.
    names = [*"ijklmnopqrstuvwxyz", *(f"z_{number}" for number in range(1, len(sizes)))][: len(sizes)]
    operand, *results = (f"[{', '.join(names[factor] for factor in each)}]" for each in factors_by_array)
    factors = ", ".join(f"{name}={size}" for name, size in zip(names, sizes, strict=True))
    rule = f"({operand})->({', '.join(results)}) {{{factors}}}, custom"
    return mlir.ir.Attribute.parse(f"#sdy.op_sharding_rule<{rule}>")


_lower_to_lax = mlir.lower_fun(_by_lax, multiple_results=True)


def _lower_to_custom_call(platform: str, context: Any, operand: Any, *, k: int, is_stable: bool) -> Any:
    shape, dtype = context.avals_in[0].shape, context.avals_in[0].dtype
    # JAX exports only custom calls that it knows to stay compatible.
    is_exported = context.module_context.lowering_parameters.for_export
    # A GPU's program runs its parts for the host by an XLA of its own, which lacks the CPU's handler and would abort.
    is_offloaded = platform not in context.module_context.platforms
    # Without results there is nothing to call for.
    has_fixed_results = not any(is_symbolic_dim(size) or size == 0 for size in (*shape, k))
    if dtype.name not in _KEY_TYPES or is_exported or is_offloaded or not has_fixed_results:
        return _lower_to_lax(context, operand, k=k, is_stable=is_stable)
    *leading, length = shape
    results = list(context.avals_out)
    if platform == "cuda":
        per_row, per_device = _workspaces(dtype.name, leading, length, k, _dividing_devices(context))
        # XLA divides the leading dimensions of all results as it does those of the operand. It rounds up, so a 1 stays.
        if per_row:
            results.append(results[1].update(shape=(*leading, per_row), dtype=jax.numpy.dtype("uint8")))
        if per_device:
            results.append(jax.core.ShapedArray((*[1] * len(leading), per_device), jax.numpy.dtype("uint8")))
    attributes = {
        "sdy.sharding_rule": _sharding_rule([shape, *(result.shape for result in results)]),
        # For the pass that divides the call among the devices.
        "mhlo.frontend_attributes": mlir.ir.Attribute.parse(f'{{num_batch_dims = "{len(leading)}"}}'),
    }
    lower = jax.ffi.ffi_lowering(_TARGET, extra_attributes=attributes)
    values, indices, *_ = lower(context.replace(avals_out=results), operand)
    return values, indices


# A selection along the last axis. `ffi_call` would not do: it has no derivative, and XLA would gather its operand.
_top_k_p = Primitive("cluster_topk_top_k")
_top_k_p.multiple_results = True
_top_k_p.def_impl(partial(xla.apply_primitive, _top_k_p))
_top_k_p.def_abstract_eval(_result_types)
ad.primitive_jvps[_top_k_p] = _jvp
batching.primitive_batchers[_top_k_p] = _batched
mlir.register_lowering(_top_k_p, _lower_to_lax)
mlir.register_lowering(_top_k_p, partial(_lower_to_custom_call, "cpu"), platform="cpu")
mlir.register_lowering(_top_k_p, partial(_lower_to_custom_call, "cuda"), platform="cuda")

_on_cpu, _on_cuda = map(jax.ffi.pycapsule, _native.xla_handlers())
jax.ffi.register_ffi_target(_TARGET, _on_cpu, platform="cpu")
# JAX keeps this until a plugin of that name is loaded, which here must be in capitals.
jax.ffi.register_ffi_target(_TARGET, {"initialize": _on_cuda, "execute": _on_cuda}, platform="CUDA")
jax.ffi.register_ffi_target_as_batch_partitionable(_TARGET)
