"""The operators `sample` and `filter_logits`, and the calls that go through them."""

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
from .batching import InDims, align_with_batch, batch_first, for_each_row, loop_over_batch, mask_for_each_row, stacked
from .definition import define
from .lean import register_lean
from .seeds import SEEDS, batch_seeds, in_every_vmap, pad_to_seeds

# With the largest value of each that compiled code passes as an array.
_FLOATS = {"temperature": 3e38, "min_p": 1.0, "top_p": 1.0}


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
) -> List[Tensor]:  # noqa: UP006  Older versions of torch make no schema of a `list`.
    return _native.sample(TORCH, logits, with_arrays({**locals()}, ROW_PARAMETERS))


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
    return _native.filter_logits(TORCH, logits, with_arrays({**locals(), "out": None}, _FLOATS))


def with_arrays(arguments: dict[str, Any], parameters: Iterable[str]) -> dict[str, Any]:
    """An operator's arguments by name, with the array of each parameter that has one in place of its number."""
    if arguments["k"] is not None and arguments.get("ks") is not None:
        arguments.update(_bounded_by_k(arguments["k"], arguments["ks"]))
    for name in parameters:
        if (numbers := arguments[name + "_array"]) is not None:
            arguments[name] = numbers.item() if _is_number_on_host(numbers, arguments["logits"]) else numbers
    return arguments


def _bounded_by_k(k: int, ks: Tensor) -> dict[str, Any]:
    """Programs that commit 9525bc86 has exported may have both. There `k` stands in for any of `ks` outside it."""
    if not 1 <= k <= MAX_K:
        return {"k": None}
    ks = ks.long()
    return {"k": None, "ks": ks.where((ks >= 1) & (ks <= k), k), "max_k": k}


def _is_number_on_host(numbers: Tensor, logits: Tensor) -> Any:
    """In this form compiled code passes a number of NumPy. As a number it is checked, which on a GPU no tensor is."""
    return logits.is_cuda and numbers.device.type == "cpu" and numbers.dim() == 0


def _fake_sample(logits: Tensor, k: int | None, *arrays: Any, survivors: bool = False, **options: Any) -> list[Tensor]:
    expect_rows(logits)
    rows = logits.shape[:-1]
    results = [logits.new_empty(rows, dtype=torch.int32)]
    if options.get("log_probabilities") is not None:
        results.append(logits.new_empty(rows, dtype=torch.float32))
    if survivors:
        k = options.get("max_k") if k is None else k
        is_off = k is None or guard_or_false(k <= 0) or guard_or_false(k > MAX_K)
        if k is not None and not is_off:
            # A `k` that depends on data cannot tell the shape otherwise.
            TORCH.assume(k > 0)
        results.extend(fake_items(logits, logits.shape[-1] if is_off else k))
    return results


def _fake_filter(logits: Tensor, k: int | None, *arrays: Any, **options: Any) -> Tensor:
    expect_rows(logits)
    return logits.new_empty(logits.shape)


def _sample_with_gradient(plain: Any, logits: Tensor, *arguments: Any, **options: Any) -> list[Tensor]:
    return [
        with_failing_backward("logits", logits, result, "the probabilities") if result.is_floating_point() else result
        for result in plain(logits, *arguments, **options)
    ]


def _check_derivatives_of_sample(*arguments: Any, **options: Any) -> None:
    """A traced program calls the operator without the checks of `sample`."""
    if options.get("survivors") or options.get("log_probabilities"):
        # The arrays of floats follow the positions. torch leaves out trailing arguments that have their default.
        for name, numbers in zip(_FLOATS, arguments[6:], strict=False):
            if numbers is not None:
                expect_no_derivative(name, numbers, "the probabilities")


def _filter_with_gradient(plain: Any, logits: Tensor, *arguments: Any, **options: Any) -> Tensor:
    # The filtered logits are freed before the result is made.
    return kept_logits(logits, plain(logits, *arguments, **options) > -torch.inf)


def _ids_for_each_row(ids: Tensor | None, logits: Tensor) -> Tensor | None:
    if ids is not None and ids.dim() == 1:
        # The call would take the batch for the ids of one row.
        raise ValueError(f"ids has the shape []: it must be [{logits.shape[-1]}], or that of logits")
    if ids is None or ids.dim() != 2:
        return ids
    return align_with_batch(ids, logits).expand(*logits.shape[:-1], -1)


def _for_all_rows(operator: Any, batched: list[Any]) -> list[Any]:
    """The arguments of one call for the whole batch, which is their first dimension."""
    logits, arguments = batched[0], batched.copy()
    for place, parameter in enumerate(getattr(operator, private.SCHEMA.name).arguments[: len(batched)]):
        if parameter.name == "mask":
            arguments[place] = mask_for_each_row(batched[place], logits, logits.dim() - 1)
        elif parameter.name == "ids":
            arguments[place] = _ids_for_each_row(batched[place], logits)
        elif parameter.name.endswith("_array"):
            arguments[place] = for_each_row(batched[place], logits, logits.dim() - 1)
    return arguments


def batched_rows(operator: Any, info: Any, in_dims: InDims, *arguments: Any, **options: Any) -> Any:
    batched = batch_first(info.batch_size, in_dims, arguments)
    if batched[0].dim() < 2:
        return stacked(loop_over_batch(operator, info.batch_size, batched, options)), 0
    return operator(*_for_all_rows(operator, batched), **options), 0


def _batched_sample(operator: Any, info: Any, in_dims: InDims, *arguments: Any, **options: Any) -> Any:
    """The items draw as in a loop. `in_every_vmap` has given those with different randomness their own seeds."""
    batched = pad_to_seeds(batch_first(info.batch_size, in_dims, arguments))
    logits = batched[0]
    batched[SEEDS] = seeds = batch_seeds(logits, batched[SEEDS], options.get("seed", 0))
    # The rows of an item that has one seed count from 0, and those of a call can do so only once.
    if logits.dim() < 2 or (seeds.dim() == 1 and logits.dim() > 2 and info.batch_size > 0):
        return stacked(loop_over_batch(operator, info.batch_size, batched, options)), 0
    return operator(*_for_all_rows(operator, batched), **options), 0


define(
    "sample",
    _sample,
    _fake_sample,
    _batched_sample,
    _sample_with_gradient,
    check_others=_check_derivatives_of_sample,
    in_every_vmap=in_every_vmap,
)
define("filter_logits", _filter_logits, _fake_filter, batched_rows, _filter_with_gradient)
register_lean("sample", _sample)
register_lean("filter_logits", _filter_logits)


def arrays_and_numbers(logits: Tensor, given: dict[str, Any]) -> tuple[list[Any], dict[str, Any]]:
    """Sorts the parameters of sampling: a list with the array or None of each, and the numbers of the others."""
    arrays = []
    numbers = {}
    for name in ROW_PARAMETERS:
        if name not in given:
            continue
        value = given[name]
        if isinstance(value, Tensor) and _is_number_on_host(value, logits):
            raise ValueError(f"{name} is on the CPU: it must be on GPU {logits.device.index}")
        if is_traced_numpy_number(value):
            arrays.append(torch.as_tensor(value))
        elif is_array(value):
            arrays.append(to_operand(name, value, logits, "float32" if name in _FLOATS else "int64"))
        # A number out of range stays a number, so that it is refused: a GPU does not check a tensor.
        elif name in _FLOATS and is_dynamic(value) and 0 <= value <= _FLOATS[name]:
            arrays.append(float_tensor(name, value, logits))
        else:
            arrays.append(None)
            numbers[name] = value
    return arrays, numbers


def sample(logits: Tensor, **call: Any) -> Any:
    ks, mask = to_operand("ks", call["ks"], logits), to_operand("mask", call["mask"], logits)
    arrays, numbers = arrays_and_numbers(logits, call)
    if call["survivors"] or call["log_probabilities"]:
        expect_no_gradient("logits", logits, "the probabilities")
    options = {name: call[name] for name in ("max_k", "survivors", "log_probabilities", "top_p_among", "id_offset")}
    arrays.append(to_operand("ids", call["ids"], logits))
    return torch.ops.cluster_topk.sample.default(logits, call["k"], ks, mask, *arrays, **options, **numbers)


def filter_logits(logits: Tensor, k: int | None, ks: Any, mask: Any, out: Any, **call: Any) -> Any:
    arrays, numbers = arrays_and_numbers(logits, call)
    mask, ks = to_operand("mask", mask, logits), to_operand("ks", ks, logits)
    options = {name: call[name] for name in ("keep_ties", "top_p_among", "max_k")}
    kept = torch.ops.cluster_topk.filter_logits.default(logits, k, ks, *arrays, mask, **options, **numbers)
    if out is not None:
        expect_tensor("out", out)
    return copy_out([kept], {"out": out})[0]
