"""Checks the ranges of the values in list arguments, before the lists become arrays on a GPU.

The CPU engine rejects a value that is out of range, but a kernel can only clamp it. This module describes the call to
the native `check_numbers`, which raises the CPU engine's error. An argument's *description* is its shape, and its
flattened values if the host can read them. The sharded path uses the same checks on the CPU, and passes the
descriptions of its tensors as `known`.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from .. import _native
from .._arguments.lists import Descriptions, flatten_list, nested_shape
from .._arguments.masks import has_words
from .._arguments.scalars import FLOAT_PARAMETERS, is_bool, is_integer, is_readable, unwrap_integer
from .._frameworks import Framework
from .._torch.probes import is_compiling, is_plain_tensor_on_cpu, is_symbol, is_tensor

_INTEGERS = ("k", "dim", "next_n", "max_length", "page_size", "size")
_ARRAYS = (
    *("lengths", "starts", "offsets", "begins", "ends", "ks"),
    *("mask", "mask_rows", "index_offsets", "page_table", "page_rows"),
)


def has_list(arguments: Mapping[str, Any]) -> bool:
    # `any` with a generator would be slower, and every GPU call with options runs this function.
    for name in arguments:  # noqa: SIM110
        if isinstance(arguments[name], (list, tuple)):
            return True
    return False


def _is_on_host(leaf: Any) -> bool:
    has_host_memory = is_plain_tensor_on_cpu(leaf) if is_tensor(leaf) else hasattr(leaf, "__array_interface__")
    return has_host_memory and is_readable(leaf)


def _flat_values(nested: Sequence[Any]) -> list[Any] | None:
    """Flattens a nested list, including any arrays in it, or returns None if the host cannot read every value.

    Compiled code cannot read the arrays, even if they are on the CPU.
    """
    leaves = flatten_list(nested)
    if all(isinstance(leaf, (int, float)) or is_symbol(leaf) for leaf in leaves):
        return leaves
    if is_compiling() or not all(isinstance(leaf, (int, float)) or _is_on_host(leaf) for leaf in leaves):
        return None
    return flatten_list([leaf if isinstance(leaf, (int, float)) else leaf.tolist() for leaf in leaves])


def _describe(framework: Framework, name: str, value: Any) -> tuple[list[int], list[Any] | None]:
    """Returns the shape of the argument `name`, and its flattened values if it is an integer or a readable list."""
    if not isinstance(value, (list, tuple)):
        # Do not read the framework's own zero-dimensional arrays, because they may be on the GPU.
        value = value if issubclass(type(value), framework.array) else unwrap_integer(value)
        return nested_shape(value), [value] if is_integer(value) else None
    # The check does not look at the bits of a mask.
    return nested_shape(value), None if name == "mask" else _flat_values(value)


def _run_check(framework: Framework, x: Any, shape: Sequence[int], index_dtype: str, described: Descriptions) -> None:
    """Runs `check_numbers`, in a form that torch can trace if necessary. `index_dtype` is "" for float arguments."""
    has_tensors = any(is_tensor(values) for _, values in described.values())
    if is_tensor(x) and (is_compiling() or has_tensors or framework.dispatch_path(x, None) == "operator"):
        from .._torch.operators.range_check import check_in_trace

        check_in_trace(list(shape), index_dtype, described)
    else:
        _native.check_numbers(list(shape), index_dtype, described)


def check_selection(
    framework: Framework, x: Any, arguments: Mapping[str, Any], known: Descriptions | None = None
) -> None:
    """Checks a call of `topk`, `select`, `sparsify` or `topk_packed`. `topk_packed` has no `dim`, so 0 is assumed."""
    arguments = {"dim": 0, **arguments}
    if arguments["dim"] is None:
        return
    described: Descriptions = {
        name: _describe(framework, name, arguments[name]) for name in _ARRAYS if arguments.get(name) is not None
    }
    for name in _INTEGERS:
        if arguments.get(name) is not None:
            described[name] = _describe(framework, name, unwrap_integer(arguments[name]))
    skip_negative_infinity = arguments.get("skip_negative_infinity")
    described["mask has words"] = [], [int(has_words(framework, arguments.get("mask")))]
    described["skip_negative_infinity"] = [], [int(is_bool(skip_negative_infinity) and bool(skip_negative_infinity))]
    try:
        dtype = "int64" if arguments.get("index_dtype") is None else framework.dtype_name(arguments["index_dtype"])
    except TypeError:
        # The call itself will reject this `index_dtype`.
        return
    _run_check(framework, x, x.shape, dtype, {**described, **(known or {})})


def check_filters(
    framework: Framework, logits: Any, arguments: Mapping[str, Any], known: Descriptions | None = None
) -> None:
    """Checks a call of `sample`, `filter_logits` or `log_softmax_topk`."""
    known = known or {}

    def has_values(name: str) -> bool:
        return name in known or isinstance(arguments.get(name), (list, tuple))

    def check(index_dtype: str, names: Sequence[str], shape: Sequence[int] = logits.shape) -> None:
        described = {
            name: known[name] if name in known else _describe(framework, name, arguments[name]) for name in names
        }
        _run_check(framework, logits, shape, index_dtype, described)

    # A scalar is checked as the argument of a single row.
    scalars = [name for name in FLOAT_PARAMETERS if name in known and not known[name][0]]
    if scalars:
        check("", scalars, logits.shape[-1:])
    floats = [name for name in FLOAT_PARAMETERS if has_values(name) and name not in scalars]
    if floats:
        check("", floats)
    if has_values("ks") and arguments.get("max_k") is not None:
        check("int32", ("ks", "max_k"))
    if has_values("ids"):
        check("int32", ("ids", "id_offset"))
