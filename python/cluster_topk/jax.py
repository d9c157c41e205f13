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

# Check the version before importing names that an older JAX lacks.
_versions.require(jax, "cluster_topk.jax")

from jax.export import is_symbolic_dim  # noqa: E402
from jax.extend.core import Primitive  # noqa: E402
from jax.interpreters import ad, batching, mlir, xla  # noqa: E402

__all__ = ["top_k"]

# The custom calls that select along the last axis, and along the axis before it.
_ROW_TARGET = "cluster_topk_top_k"
_COLUMN_TARGET = "cluster_topk_top_k_of_columns"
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
        axis: The axis to select along. Any axis but the last can cost a transposed copy.
        is_stable: False allows equal elements in any order. The custom call is stable either way.

    Returns:
        A tuple of the values and their int32 indices. Both have the shape of `operand`, with `k` as the size of `axis`.

    Raises:
        ValueError, TypeError: `lax.top_k` would reject the arguments.
        jax.errors.JaxRuntimeError: The GPU or its driver failed or is not supported, such as a GPU older than sm_80.
    """
    if not is_symbolic_dim(k):
        k = operator.index(k)
    array_type = jax.typeof(operand)
    if not -array_type.ndim <= axis < array_type.ndim:
        raise ValueError(f"axis {axis} is out of bounds for an operand of {array_type.ndim} dimensions")
    # `lax.top_k` checks this too, but in older versions it sees only the transposed operand.
    if k > array_type.shape[axis]:
        raise ValueError(f"k must be no larger than the size of axis {axis} of the shape {array_type.shape}: it is {k}")
    # XLA would gather whole rows for the custom call. For `lax.top_k`, it gathers only each device's best elements.
    if _shard_count(array_type.sharding, axis) > 1:
        return _lax_top_k(operand, k=k, is_stable=is_stable, axis=axis)
    values, indices = _top_k_p.bind(operand, k=k, is_stable=is_stable, axis=axis % array_type.ndim)
    return values, indices


def _shard_count(sharding: Any, axis: int) -> int:
    """Returns the number of shards into which explicit mesh axes divide an `axis` of an array."""
    entry = sharding.spec[axis]
    names = () if entry is None else entry if isinstance(entry, tuple) else (entry,)
    return math.prod(int(sharding.mesh.shape[name]) for name in names)


def _with_axis_last(select: Callable[[Any], Any], operand: Any, axis: int) -> tuple[jax.Array, jax.Array]:
    """Applies `select`, which works along the last axis, along `axis`."""
    if axis in (-1, jax.numpy.ndim(operand) - 1):
        values, indices = select(operand)
        return values, indices
    values, indices = select(jax.numpy.moveaxis(operand, axis, -1))
    return jax.numpy.moveaxis(values, -1, axis), jax.numpy.moveaxis(indices, -1, axis)


def _lax_top_k(operand: Any, *, k: int, is_stable: bool, axis: int) -> tuple[jax.Array, jax.Array]:
    """Calls `lax.top_k`, which in older versions of JAX has neither `is_stable` nor `axis`."""
    select = partial(jax.lax.top_k, k=k, **({"is_stable": is_stable} if "is_stable" in _LAX_PARAMETERS else {}))
    if "axis" not in _LAX_PARAMETERS:
        return _with_axis_last(select, operand, axis)
    values, indices = select(operand, axis=axis)
    return values, indices


def _abstract_eval(operand: Any, **parameters: Any) -> Any:
    """Takes the result types and errors from `lax.top_k`, because sharding in types changes with each JAX version."""
    return jax.make_jaxpr(partial(_lax_top_k, **parameters))(operand).out_avals


def _jvp(primals: Any, tangents: Any, *, axis: int, **parameters: Any) -> Any:
    values, indices = _top_k_p.bind(*primals, axis=axis, **parameters)
    (tangent,) = tangents
    result_sharding = jax.typeof(values).sharding
    # The selected axis may be mapped to a mesh axis with one device. That divides nothing, but a gather rejects it.
    if jax.typeof(tangent).sharding.spec[axis] != result_sharding.spec[axis]:
        tangent = jax.sharding.reshard(tangent, result_sharding)
    selected = jax.numpy.take_along_axis(tangent, indices, axis=axis, mode="promise_in_bounds")
    return (values, indices), (selected, ad.Zero(jax.typeof(indices).to_tangent_aval()))


def _batching_rule(operands: Any, batch_axes: Any, *, axis: int, **parameters: Any) -> Any:
    """Treats the batch as one more dimension, wherever it is."""
    (operand,), (batch_axis,) = operands, batch_axes
    results = _top_k_p.bind(operand, axis=axis + (batch_axis <= axis), **parameters)
    return results, (batch_axis, batch_axis)


class _WorkspaceSizes(NamedTuple):
    """The sizes of a call's two workspaces, in bytes. Each device uses whichever of the two is larger there."""

    # This workspace is sharded among the devices like the rows.
    per_row: int
    # Every device gets all of this workspace, however few rows it has.
    per_device: int


def _possible_row_counts(batch_shape: Sequence[int], devices: int) -> set[int]:
    """Returns the numbers of rows that one device can get. XLA pads each dimension to a multiple of its shard count."""
    # Each pair has a device's rows in the dimensions so far, and the devices that can still shard the other dimensions.
    partial_shardings = {(1, devices)}
    for size in batch_shape:
        partial_shardings = {
            (rows * -(-size // shards), remaining // shards)
            for rows, remaining in partial_shardings
            for shards in range(1, remaining + 1)
            if remaining % shards == 0
        }
    return {rows for rows, _ in partial_shardings}


def _workspace_sizes(dtype: str, batch_shape: Sequence[int], length: int, k: int, devices: int = 1) -> _WorkspaceSizes:
    """Returns sizes that suffice on every GPU, however XLA shards `batch_shape` among the `devices`.

    A few rows can need as much workspace as many rows. With only a size per row, a device that gets all rows would then
    reserve many times what it needs. With only a size per device, a device with few rows would waste as much whenever
    the need does grow with the rows.
    """
    total_rows, row_counts = math.prod(batch_shape), _possible_row_counts(batch_shape, devices)
    needed = {rows: _native.xla_workspace_bytes(dtype, rows, length, k) for rows in row_counts}

    def sufficient_sizes(per_row: int) -> _WorkspaceSizes:
        return _WorkspaceSizes(per_row, max(need if need > rows * per_row else 0 for rows, need in needed.items()))

    def reserved_bytes(sizes: _WorkspaceSizes, rows: int) -> int:
        return rows * sizes.per_row + sizes.per_device

    options = [sufficient_sizes(per_row) for per_row in (0, *(-(-needed[rows] // rows) for rows in sorted(row_counts)))]
    # The first option, which has no bytes per row, always stays within this limit.
    limit = max(2 * needed[total_rows], *needed.values())
    affordable = [sizes for sizes in options if reserved_bytes(sizes, total_rows) <= limit]
    return min(affordable, key=lambda sizes: reserved_bytes(sizes, min(row_counts)))


def _automatic_device_count(context: Any) -> int:
    """Returns the number of devices among which XLA may later shard a call: those that no `shard_map` has claimed."""
    axes = context.module_context.axis_context
    if hasattr(axes, "manual_axes"):
        return math.prod(int(size) for name, size in axes.mesh.shape.items() if name not in axes.manual_axes)
    # The context of `pmap` in older versions lacks this attribute, and XLA does not shard such a call further.
    return getattr(axes, "num_devices", 1)


def _sharding_rule(shapes: Sequence[Sequence[int]]) -> Any:
    """Tells Shardy, XLA's partitioner, which results share the batch dimensions of the operand, `shapes[0]`."""
    batch_shape = shapes[0][:-1]
    # In Shardy's terms, dimensions that are sharded alike have the same "factor".
    factor_sizes = list(batch_shape)
    factors_by_array = []
    for shape in shapes:
        shared = len(batch_shape) if shape[:-1] == batch_shape else 0
        factors_by_array.append([*range(shared), *range(len(factor_sizes), len(factor_sizes) + len(shape) - shared)])
        factor_sizes += shape[shared:]
    # Shardy calls its factors i to z, and then z_1, z_2 and so on.
    names = [*"ijklmnopqrstuvwxyz", *(f"z_{number}" for number in range(1, len(factor_sizes)))][: len(factor_sizes)]
    operand, *results = (f"[{', '.join(names[factor] for factor in factors)}]" for factors in factors_by_array)
    sizes = ", ".join(f"{name}={size}" for name, size in zip(names, factor_sizes, strict=True))
    rule = f"({operand})->({', '.join(results)}) {{{sizes}}}, custom"
    return mlir.ir.Attribute.parse(f"#sdy.op_sharding_rule<{rule}>")


_lower_to_lax = mlir.lower_fun(_lax_top_k, multiple_results=True)


def _lower(platform: str, context: Any, operand: Any, *, k: int, is_stable: bool, axis: int) -> Any:
    """Lowers the primitive to one of our custom calls, or to `lax.top_k` if neither supports the call."""
    shape, dtype = context.avals_in[0].shape, context.avals_in[0].dtype
    # JAX exports only custom calls that it knows to stay compatible.
    is_exported = context.module_context.lowering_parameters.for_export
    # A GPU program runs its offloaded parts on a separate XLA runtime, which lacks the CPU handler and would abort.
    is_offloaded = platform not in context.module_context.platforms
    is_symbolic_or_empty = any(is_symbolic_dim(size) or size == 0 for size in (*shape, k))
    if dtype.name not in _KEY_TYPES or is_exported or is_offloaded or is_symbolic_or_empty:
        return _lower_to_lax(context, operand, k=k, is_stable=is_stable, axis=axis)
    if axis == len(shape) - 1:
        return _lower_rows(platform, context, operand, k)

    # XLA can shard a custom call only along its leading dimensions, so a call that may be sharded is transposed.
    outer, length, inner = math.prod(shape[:axis]), shape[axis], math.prod(shape[axis + 1 :])
    is_on_gpu = platform == "cuda"
    workspace_bytes = _native.xla_column_workspace_bytes(dtype.name, (outer, length, inner), k, is_on_gpu=is_on_gpu)
    # JAX cannot merge the dimensions after `axis` if one has an explicit mesh axis, even with a single device.
    may_be_sharded = _automatic_device_count(context) > 1 or any(context.avals_in[0].sharding.spec[axis + 1 :])
    # On the CPU, transposing first is faster unless many short columns fill the SIMD lanes.
    is_faster_in_place = is_on_gpu or (inner >= 16 and length <= 64)
    select: Callable[[Any], Any]
    if workspace_bytes is not None and is_faster_in_place and not may_be_sharded:
        select = partial(_select_columns, k=k, axis=axis, workspace_bytes=workspace_bytes)
    else:
        select_rows = partial(_top_k_p.bind, k=k, is_stable=is_stable, axis=len(shape) - 1)
        select = partial(_with_axis_last, select_rows, axis=axis)
    return mlir.lower_fun(select, multiple_results=True)(context, operand)


def _select_columns(operand: Any, *, k: int, axis: int, workspace_bytes: int) -> tuple[jax.Array, jax.Array]:
    """Selects along an axis other than the last, without transposing `operand`."""
    before, length, after = operand.shape[:axis], operand.shape[axis], operand.shape[axis + 1 :]
    item_shape = (*before, k, math.prod(after))
    results = [jax.ShapeDtypeStruct(item_shape, operand.dtype), jax.ShapeDtypeStruct(item_shape, "int32")]
    if workspace_bytes:
        results.append(jax.ShapeDtypeStruct((workspace_bytes,), "uint8"))
    values, indices, *_ = jax.ffi.ffi_call(_COLUMN_TARGET, results)(operand.reshape(*before, length, -1))
    return values.reshape(*before, k, *after), indices.reshape(*before, k, *after)


def _lower_rows(platform: str, context: Any, operand: Any, k: int) -> Any:
    """Emits the custom call that selects along the last axis."""
    shape, dtype = context.avals_in[0].shape, context.avals_in[0].dtype
    *batch_shape, length = shape
    results = list(context.avals_out)
    if platform == "cuda":
        per_row, per_device = _workspace_sizes(dtype.name, batch_shape, length, k, _automatic_device_count(context))
        # XLA shards the batch dimensions of all results like the operand's. It rounds up, so a size of 1 stays 1.
        if per_row:
            results.append(results[1].update(shape=(*batch_shape, per_row), dtype=jax.numpy.dtype("uint8")))
        if per_device:
            results.append(jax.core.ShapedArray((*[1] * len(batch_shape), per_device), jax.numpy.dtype("uint8")))
    attributes = {
        "sdy.sharding_rule": _sharding_rule([shape, *(result.shape for result in results)]),
        # The pass that partitions the call among the devices reads this attribute.
        "mhlo.frontend_attributes": mlir.ir.Attribute.parse(f'{{num_batch_dims = "{len(batch_shape)}"}}'),
    }
    lower = jax.ffi.ffi_lowering(_ROW_TARGET, extra_attributes=attributes)
    values, indices, *_ = lower(context.replace(avals_out=results), operand)
    return values, indices


# A bare `ffi_call` would have no derivative, and XLA would gather its whole operand onto every device.
_top_k_p = Primitive("cluster_topk_top_k")
_top_k_p.multiple_results = True
_top_k_p.def_impl(partial(xla.apply_primitive, _top_k_p))
_top_k_p.def_abstract_eval(_abstract_eval)
ad.primitive_jvps[_top_k_p] = _jvp
batching.primitive_batchers[_top_k_p] = _batching_rule
mlir.register_lowering(_top_k_p, _lower_to_lax)
mlir.register_lowering(_top_k_p, partial(_lower, "cpu"), platform="cpu")
mlir.register_lowering(_top_k_p, partial(_lower, "cuda"), platform="cuda")

for _target in _ROW_TARGET, _COLUMN_TARGET:
    _cpu_handler, _cuda_handler = map(jax.ffi.pycapsule, _native.xla_handlers(for_columns=_target == _COLUMN_TARGET))
    jax.ffi.register_ffi_target(_target, _cpu_handler, platform="cpu")
    # JAX holds this registration until its CUDA plugin is loaded. The plugin's name must be in capitals here.
    jax.ffi.register_ffi_target(_target, {"initialize": _cuda_handler, "execute": _cuda_handler}, platform="CUDA")
jax.ffi.register_ffi_target_as_batch_partitionable(_ROW_TARGET)
