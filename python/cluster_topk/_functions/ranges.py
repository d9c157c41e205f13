"""Checks the ranges of the values in list arguments, before the lists become arrays on a GPU.

The CPU engine rejects a value that is out of range, but a kernel can only clamp it. This module describes the call to
the native `check_numbers`, which raises the CPU engine's error. The sharded path uses the same checks on the CPU, and
passes the values of its tensors as `known`.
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
    for name in arguments:  # noqa: SIM110  Every call with options passes here, and a generator shows in its time.
        if isinstance(arguments[name], (list, tuple)):
            return True
    return False


def _is_on_host(leaf: Any) -> bool:
    has_host_memory = is_plain_tensor_on_cpu(leaf) if is_tensor(leaf) else hasattr(leaf, "__array_interface__")
    return has_host_memory and is_readable(leaf)


def _numbers(given: Sequence[Any]) -> list[Any] | None:
    """The elements of a list, flat, and those of the arrays in it. Compiled code cannot read the latter."""
    leaves = flatten_list(given)
    if all(isinstance(leaf, (int, float)) or is_symbol(leaf) for leaf in leaves):
        return leaves
    if is_compiling() or not all(isinstance(leaf, (int, float)) or _is_on_host(leaf) for leaf in leaves):
        return None
    return flatten_list([leaf if isinstance(leaf, (int, float)) else leaf.tolist() for leaf in leaves])


def _array(framework: Framework, name: str, given: Any) -> tuple[list[int], list[Any] | None]:
    if not isinstance(given, (list, tuple)):
        # An array without dimensions may lie on the GPU.
        given = given if issubclass(type(given), framework.array) else unwrap_integer(given)
        return nested_shape(given), [given] if is_integer(given) else None
    # The check does not look at the bits of a mask.
    return nested_shape(given), None if name == "mask" else _numbers(given)


def _check(framework: Framework, x: Any, shape: Sequence[int], index_dtype: str, described: Descriptions) -> None:
    has_tensors = any(is_tensor(numbers) for _, numbers in described.values())
    if is_tensor(x) and (is_compiling() or has_tensors or framework.dispatch_path(x, None) == "operator"):
        from .._torch.operators.range_check import check_in_trace

        check_in_trace(list(shape), index_dtype, described)
    else:
        _native.check_numbers(list(shape), index_dtype, described)


def check_selection(
    framework: Framework, x: Any, arguments: Mapping[str, Any], known: Descriptions | None = None
) -> None:
    """Checks a call of `topk`, `select`, `sparsify` or `topk_packed`. Only the last lacks `dim` in its `arguments`."""
    arguments = {"dim": 0, **arguments}
    if arguments["dim"] is None:
        return
    described: Descriptions = {
        name: _array(framework, name, arguments[name]) for name in _ARRAYS if arguments.get(name) is not None
    }
    for name in _INTEGERS:
        if arguments.get(name) is not None:
            described[name] = _array(framework, name, unwrap_integer(arguments[name]))
    skips = arguments.get("skip_negative_infinity")
    described["mask has words"] = [], [int(has_words(framework, arguments.get("mask")))]
    described["skip_negative_infinity"] = [], [int(is_bool(skips) and bool(skips))]
    try:
        name = "int64" if arguments.get("index_dtype") is None else framework.dtype_name(arguments["index_dtype"])
    except TypeError:
        # The native module says what is wrong with it.
        return
    _check(framework, x, x.shape, name, {**described, **(known or {})})


def check_filters(
    framework: Framework, logits: Any, arguments: Mapping[str, Any], known: Descriptions | None = None
) -> None:
    """Checks a call of `sample`, `filter_logits` or `log_softmax_topk`."""
    known = known or {}

    def has_numbers(name: str) -> bool:
        return name in known or isinstance(arguments.get(name), (list, tuple))

    def check(index_dtype: str, names: Sequence[str], shape: Sequence[int] = logits.shape) -> None:
        described = {name: known[name] if name in known else _array(framework, name, arguments[name]) for name in names}
        _check(framework, logits, shape, index_dtype, described)

    # A scalar is checked as the argument of a single row.
    scalars = [name for name in FLOAT_PARAMETERS if name in known and not known[name][0]]
    if scalars:
        check("", scalars, logits.shape[-1:])
    floats = [name for name in FLOAT_PARAMETERS if has_numbers(name) and name not in scalars]
    if floats:
        check("", floats)
    if has_numbers("ks") and arguments.get("max_k") is not None:
        check("int32", ("ks", "max_k"))
    if has_numbers("ids"):
        check("int32", ("ids", "id_offset"))
