"""The operators `sample` and `filter_logits`, and the functions that call them.

A *row parameter*, such as `temperature`, is either a scalar or one value per row. A schema cannot express that choice,
so the operators take it as two arguments: the scalar `temperature` and the optional tensor `temperature_array`.
"""

from collections.abc import Iterable
from typing import Any, List  # noqa: UP035

import torch
from torch import Tensor

from ... import _native
from ..._arguments.scalars import MAX_K, ROW_PARAMETERS
from .. import private
from ..calls.derivative_errors import expect_no_derivative, expect_no_gradient, with_failing_backward
from ..calls.operands import (
    copy_out,
    expect_rows,
    expect_tensor,
    fake_items,
    float_tensor,
    is_array,
    is_dynamic,
    to_operand,
)
from ..derivatives.kept import kept_logits
from ..framework import TORCH
from ..probes import guard_or_false, is_traced_numpy_number
from .batching import (
    InDims,
    align_with_batch,
    batch_first,
    expand_mask_to_rows,
    expand_to_rows,
    loop_over_batch,
    stack_results,
)
from .definition import define
from .lean import register_lean
from .seeds import SEED_ARRAY_INDEX, batch_seeds, pad_to_seeds, vmap_mode_kernel

# The float row parameters, in schema order, each with the largest dynamic scalar that is passed as a tensor.
_FLOAT_LIMITS = {"temperature": 3e38, "min_p": 1.0, "top_p": 1.0}


def _sample(
    logits: Tensor,
    k: int | None,
    ks: Tensor | None = None,
    mask: Tensor | None = None,
    seed_array: Tensor | None = None,
    position_array: Tensor | None = None,
    temperature_array: Tensor | None = None,
    min_p_array: Tensor | None = None,
    top_p_array: Tensor | None = None,
    ids: Tensor | None = None,
    *,
    seed: int = 0,
    position: int = 0,
    temperature: float = 1.0,
    min_p: float = 0.0,
    top_p: float = 1.0,
    survivors: bool = False,
    log_probabilities: str | None = None,
    top_p_among: str = "survivors",
    max_k: int | None = None,
    id_offset: int = 0,
) -> List[Tensor]:  # noqa: UP006  Older torch versions cannot infer a schema from `list`.
    return _native.sample(TORCH, logits, resolve_arrays({**locals()}, ROW_PARAMETERS))


def _filter_logits(
    logits: Tensor,
    k: int | None,
    ks: Tensor | None = None,
    temperature_array: Tensor | None = None,
    min_p_array: Tensor | None = None,
    top_p_array: Tensor | None = None,
    mask: Tensor | None = None,
    *,
    temperature: float = 1.0,
    min_p: float = 0.0,
    top_p: float = 1.0,
    keep_ties: bool = False,
    top_p_among: str = "survivors",
    max_k: int | None = None,
) -> Tensor:
    return _native.filter_logits(TORCH, logits, resolve_arrays({**locals(), "out": None}, _FLOAT_LIMITS))


def resolve_arrays(arguments: dict[str, Any], parameters: Iterable[str]) -> dict[str, Any]:
    """Converts an operator's `arguments` in place to the form that the native module takes, and returns them.

    For each name in `parameters`, the tensor `<name>_array` replaces the scalar `<name>` unless it is None.
    """
    if arguments["k"] is not None and arguments.get("ks") is not None:
        arguments.update(_bound_ks_by_k(arguments["k"], arguments["ks"]))
    for name in parameters:
        if (array := arguments[name + "_array"]) is not None:
            arguments[name] = array.item() if _is_host_scalar(array, arguments["logits"]) else array
    return arguments


def _bound_ks_by_k(k: int, ks: Tensor) -> dict[str, Any]:
    """Returns the argument overrides for a call with both `k` and `ks`, as exported by commit 9525bc86.

    In such a call, `k` replaces every entry of `ks` outside `1..k`. A `k` outside `1..MAX_K` is ignored.
    """
    if not 1 <= k <= MAX_K:
        return {"k": None}
    ks = ks.long()
    return {"k": None, "ks": ks.where((ks >= 1) & (ks <= k), k), "max_k": k}


def _is_host_scalar(array: Tensor, logits: Tensor) -> Any:
    """Returns whether `array` is a 0-D CPU tensor in a GPU call, which is how compiled code passes a NumPy scalar.

    As a Python scalar its value gets a range check, which a tensor in a GPU call does not.
    """
    return logits.is_cuda and array.device.type == "cpu" and array.dim() == 0


def _fake_sample(logits: Tensor, k: int | None, *arrays: Any, survivors: bool = False, **options: Any) -> list[Tensor]:
    expect_rows(logits)
    row_shape = logits.shape[:-1]
    results = [logits.new_empty(row_shape, dtype=torch.int32)]
    if options.get("log_probabilities") is not None:
        results.append(logits.new_empty(row_shape, dtype=torch.float32))
    if survivors:
        k = options.get("max_k") if k is None else k
        is_top_k_off = k is None or guard_or_false(k <= 0) or guard_or_false(k > MAX_K)
        if k is not None and not is_top_k_off:
            # Without this assumption, a data-dependent `k` would leave the shape undecided.
            TORCH.assume(k > 0)
        results.extend(fake_items(logits, logits.shape[-1] if is_top_k_off else k))
    return results


def _fake_filter(logits: Tensor, k: int | None, *arrays: Any, **options: Any) -> Tensor:
    expect_rows(logits)
    return logits.new_empty(logits.shape)


def _sample_with_gradient(no_grad_op: Any, logits: Tensor, *arguments: Any, **options: Any) -> list[Tensor]:
    return [
        with_failing_backward("logits", logits, result, "the probabilities") if result.is_floating_point() else result
        for result in no_grad_op(logits, *arguments, **options)
    ]


def _check_sample_derivatives(*arguments: Any, **options: Any) -> None:
    """Rejects parameters that need a derivative of the probabilities. Traced programs bypass the public check."""
    if options.get("survivors") or options.get("log_probabilities"):
        # `temperature_array` is argument 6, and the other float arrays follow it. torch omits trailing arguments that
        # equal their default.
        for name, array in zip(_FLOAT_LIMITS, arguments[6:], strict=False):
            if array is not None:
                expect_no_derivative(name, array, "the probabilities")


def _filter_with_gradient(no_grad_op: Any, logits: Tensor, *arguments: Any, **options: Any) -> Tensor:
    # Keeping only the comparison frees the filtered logits before the result is allocated.
    return kept_logits(logits, no_grad_op(logits, *arguments, **options) > -torch.inf)


def _expand_ids_to_rows(ids: Tensor | None, logits: Tensor) -> Tensor | None:
    """Expands `ids` from one row per example of a `vmap` to one row for each row of `logits`."""
    if ids is not None and ids.dim() == 1:
        # The operator would mistake the batch dimension for the ids of one row.
        raise ValueError(f"ids has the shape []: it must be [{logits.shape[-1]}], or that of logits")
    if ids is None or ids.dim() != 2:
        return ids
    return align_with_batch(ids, logits).expand(*logits.shape[:-1], -1)


def _expand_arguments_to_rows(operator: Any, batched: list[Any]) -> list[Any]:
    """Adapts the arguments from `batch_first` for a single call on the whole batch."""
    logits, arguments = batched[0], batched.copy()
    for index, parameter in enumerate(getattr(operator, private.SCHEMA.name).arguments[: len(batched)]):
        if parameter.name == "mask":
            arguments[index] = expand_mask_to_rows(batched[index], logits, logits.dim() - 1)
        elif parameter.name == "ids":
            arguments[index] = _expand_ids_to_rows(batched[index], logits)
        elif parameter.name.endswith("_array"):
            arguments[index] = expand_to_rows(batched[index], logits, logits.dim() - 1)
    return arguments


def vmap_over_rows(operator: Any, info: Any, in_dims: InDims, *arguments: Any, **options: Any) -> Any:
    """Implements `vmap` for a deterministic operator that works along the last dimension of its logits."""
    batched = batch_first(info.batch_size, in_dims, arguments)
    if batched[0].dim() < 2:
        return stack_results(loop_over_batch(operator, info.batch_size, batched, options)), 0
    return operator(*_expand_arguments_to_rows(operator, batched), **options), 0


def _vmap_sample(operator: Any, info: Any, in_dims: InDims, *arguments: Any, **options: Any) -> Any:
    """Implements `vmap` for `sample`, so that each example gets the tokens that a separate call would give it.

    With `randomness="different"`, `vmap_mode_kernel` has already given each example its own seeds.
    """
    batched = pad_to_seeds(batch_first(info.batch_size, in_dims, arguments))
    logits = batched[0]
    batched[SEED_ARRAY_INDEX] = seeds = batch_seeds(logits, batched[SEED_ARRAY_INDEX], options.get("seed", 0))
    # A scalar seed is combined with the row index. That index must restart at 0 in each example, which takes a loop.
    if logits.dim() < 2 or (seeds.dim() == 1 and logits.dim() > 2 and info.batch_size > 0):
        return stack_results(loop_over_batch(operator, info.batch_size, batched, options)), 0
    return operator(*_expand_arguments_to_rows(operator, batched), **options), 0


define(
    "sample",
    _sample,
    _fake_sample,
    _vmap_sample,
    _sample_with_gradient,
    check_derivatives=_check_sample_derivatives,
    vmap_mode_kernel=vmap_mode_kernel,
)
define("filter_logits", _filter_logits, _fake_filter, vmap_over_rows, _filter_with_gradient)
register_lean("sample", _sample)
register_lean("filter_logits", _filter_logits)


def split_row_parameters(logits: Tensor, arguments: dict[str, Any]) -> tuple[list[Any], dict[str, Any]]:
    """Splits the row parameters in `arguments` into an operator's tensor arguments and scalar keywords.

    The list has a tensor or None for each parameter, in schema order. The dict has the scalar for each None.
    """
    arrays = []
    scalars = {}
    for name in ROW_PARAMETERS:
        if name not in arguments:
            continue
        value = arguments[name]
        if isinstance(value, Tensor) and _is_host_scalar(value, logits):
            raise ValueError(f"{name} is on the CPU: it must be on GPU {logits.device.index}")
        if is_traced_numpy_number(value):
            arrays.append(torch.as_tensor(value))
        elif is_array(value):
            arrays.append(to_operand(name, value, logits, "float32" if name in _FLOAT_LIMITS else "int64"))
        # An out-of-range scalar stays a scalar so that it is rejected: a GPU call does not check a tensor's values.
        elif name in _FLOAT_LIMITS and is_dynamic(value) and 0 <= value <= _FLOAT_LIMITS[name]:
            arrays.append(float_tensor(name, value, logits))
        else:
            arrays.append(None)
            scalars[name] = value
    return arrays, scalars


def sample(logits: Tensor, **arguments: Any) -> Any:
    ks, mask = to_operand("ks", arguments["ks"], logits), to_operand("mask", arguments["mask"], logits)
    arrays, scalars = split_row_parameters(logits, arguments)
    if arguments["survivors"] or arguments["log_probabilities"]:
        expect_no_gradient("logits", logits, "the probabilities")
    options = {
        name: arguments[name] for name in ("max_k", "survivors", "log_probabilities", "top_p_among", "id_offset")
    }
    arrays.append(to_operand("ids", arguments["ids"], logits))
    return torch.ops.cluster_topk.sample.default(logits, arguments["k"], ks, mask, *arrays, **options, **scalars)


def filter_logits(logits: Tensor, k: int | None, ks: Any, mask: Any, out: Any, **arguments: Any) -> Any:
    arrays, scalars = split_row_parameters(logits, arguments)
    mask, ks = to_operand("mask", mask, logits), to_operand("ks", ks, logits)
    options = {name: arguments[name] for name in ("keep_ties", "top_p_among", "max_k")}
    kept = torch.ops.cluster_topk.filter_logits.default(logits, k, ks, *arrays, mask, **options, **scalars)
    if out is not None:
        expect_tensor("out", out)
    return copy_out([kept], {"out": out})[0]
