"""`top_k`, which replaces `jax.lax.top_k`. It needs JAX 0.6.2 or newer."""

import inspect
import operator
from functools import partial
from typing import Any

import jax

from . import _native, _versions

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
_LAX_HAS_IS_STABLE = "is_stable" in inspect.signature(jax.lax.top_k).parameters


def top_k(
    operand: jax.typing.ArrayLike, k: int, *, axis: int = -1, is_stable: bool = True
) -> tuple[jax.Array, jax.Array]:
    """The `k` largest elements along an axis, and their indices, as `jax.lax.top_k` returns them.

    The largest come first, and of equal elements those with the smaller indices. A NaN is above +inf, or below -inf if
    its sign bit is set. **One thing differs: here -0.0 and +0.0 are equal**, so their indices decide, while `lax.top_k`
    puts +0.0 first.

    On the CPU and on CUDA it is a custom call of XLA. On a GPU that runs on XLA's stream, waits for nothing, and takes
    its workspace from XLA's allocator. XLA does not record it in a CUDA graph, and no tuning table applies. On other
    platforms it is `lax.top_k`, as it is for other dtypes than those below, and in a program of `jax.export`.

    It works under `jit`, `vmap` (as one call), `grad`, `jvp`, `scan` and `shard_map`. Rows that are sharded among
    devices stay where they are; a row that is itself divided among devices is gathered first.

    Args:
        operand: An array with at least one dimension. The custom call takes integers of 8 to 64 bits, float16,
            bfloat16, float32 and float64.
        k: How many elements to select, from 0 to the size of the axis. It must be static.
        axis: The axis to select along. Any but the last costs a transposed copy.
        is_stable: False allows equal elements in any order. The custom call is stable in either case.

    Returns:
        The values, and their indices as int32. Both have the shape of `operand`, with `k` as the size of `axis`.

    Raises:
        ValueError, TypeError: For the arguments that `lax.top_k` refuses.
        jax.errors.JaxRuntimeError: For a failure or a limit of the GPU or its driver, such as a GPU before sm_80.
    """
    if not is_symbolic_dim(k):
        k = operator.index(k)
    ndim = jax.numpy.ndim(operand)
    if not -ndim <= axis < ndim:
        raise ValueError(f"axis {axis} is out of bounds for an operand of {ndim} dimensions")
    if axis in (-1, ndim - 1):
        values, indices = _top_k_p.bind(operand, k=k, is_stable=is_stable)
        return values, indices
    values, indices = _top_k_p.bind(jax.numpy.moveaxis(operand, axis, -1), k=k, is_stable=is_stable)
    return jax.numpy.moveaxis(values, -1, axis), jax.numpy.moveaxis(indices, -1, axis)


def _by_lax(operand: Any, *, k: int, is_stable: bool) -> Any:
    return jax.lax.top_k(operand, k, is_stable=is_stable) if _LAX_HAS_IS_STABLE else jax.lax.top_k(operand, k)


def _result_types(operand: Any, **parameters: Any) -> Any:
    """Those of `lax.top_k`, and its errors. What a type says of sharding changes with every version of JAX."""
    return jax.make_jaxpr(partial(_by_lax, **parameters))(operand).out_avals


def _jvp(primals: Any, tangents: Any, **parameters: Any) -> Any:
    values, indices = _top_k_p.bind(*primals, **parameters)
    selected = jax.numpy.take_along_axis(tangents[0], indices, axis=-1, mode="promise_in_bounds")
    return (values, indices), (selected, ad.Zero(jax.typeof(indices).to_tangent_aval()))


def _batched(operands: Any, batch_axes: Any, **parameters: Any) -> Any:
    """The batch becomes one more leading dimension."""
    (operand,), (batch_axis,) = operands, batch_axes
    if batch_axis == operand.ndim - 1:
        operand, batch_axis = jax.numpy.moveaxis(operand, batch_axis, 0), 0
    return _top_k_p.bind(operand, **parameters), (batch_axis, batch_axis)


def _sharding_rule(shape: tuple[int, ...], k: int) -> Any:
    """Tells Shardy, XLA's partitioner, that the operand and the results share their leading dimensions."""
    *leading, length = shape
    # Shardy calls its factors i to z, and then z_1, z_2 and so on.
    names = [*"ijklmnopqrstuvwxyz", *(f"z_{number}" for number in range(1, len(shape) + 2))][: len(shape) + 2]
    *shared, of_keys, of_values, of_indices = names
    keys, values, indices = (", ".join([*shared, last]) for last in (of_keys, of_values, of_indices))
    sizes = ", ".join(f"{name}={size}" for name, size in zip(names, [*leading, length, k, k], strict=True))
    rule = f"([{keys}])->([{values}], [{indices}]) {{{sizes}}}, custom"
    return mlir.ir.Attribute.parse(f"#sdy.op_sharding_rule<{rule}>")


_lower_to_lax = mlir.lower_fun(_by_lax, multiple_results=True)


def _lower_to_custom_call(context: Any, operand: Any, *, k: int, is_stable: bool) -> Any:
    shape, dtype = context.avals_in[0].shape, context.avals_in[0].dtype
    # JAX exports only custom calls that it knows to stay compatible.
    is_exported = context.module_context.lowering_parameters.for_export
    # Without results there is nothing to call for.
    has_fixed_results = not any(is_symbolic_dim(size) or size == 0 for size in (*shape, k))
    if dtype.name not in _KEY_TYPES or is_exported or not has_fixed_results:
        return _lower_to_lax(context, operand, k=k, is_stable=is_stable)
    attributes = {
        "sdy.sharding_rule": _sharding_rule(shape, k),
        # For the pass that divides the call among the devices.
        "mhlo.frontend_attributes": mlir.ir.Attribute.parse(f'{{num_batch_dims = "{len(shape) - 1}"}}'),
    }
    return jax.ffi.ffi_lowering(_TARGET, extra_attributes=attributes)(context, operand)


# A selection along the last axis. `ffi_call` would not do: it has no derivative, and XLA would gather its operand.
_top_k_p = Primitive("cluster_topk_top_k")
_top_k_p.multiple_results = True
_top_k_p.def_impl(partial(xla.apply_primitive, _top_k_p))
_top_k_p.def_abstract_eval(_result_types)
ad.primitive_jvps[_top_k_p] = _jvp
batching.primitive_batchers[_top_k_p] = _batched
mlir.register_lowering(_top_k_p, _lower_to_lax)
mlir.register_lowering(_top_k_p, _lower_to_custom_call, platform="cpu")
mlir.register_lowering(_top_k_p, _lower_to_custom_call, platform="cuda")

_on_cpu, _on_cuda = map(jax.ffi.pycapsule, _native.xla_handlers())
jax.ffi.register_ffi_target(_TARGET, _on_cpu, platform="cpu")
# JAX keeps this until a plugin of that name is loaded, which here must be in capitals.
jax.ffi.register_ffi_target(_TARGET, {"initialize": _on_cuda, "execute": _on_cuda}, platform="CUDA")
jax.ffi.register_ffi_target_as_batch_partitionable(_TARGET)
