"""Describes a call with lists to the library's check of numbers, before the lists become arrays on a GPU.

The CPU engine refuses a number outside its range. A kernel cannot, and clamps it. A call with a `DTensor` on the CPU
is checked, too: `known` then has the numbers of its tensors, from `_torch/sharded/numbers.py`.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from .. import _native
from .._arguments.lists import Described, leaves_of, shape_of
from .._arguments.masks import has_words
from .._arguments.parameters import FLOATS
from .._arguments.scalars import is_bool, is_integer, is_readable, plain_integer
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
    return (is_plain_tensor_on_cpu(leaf) if is_tensor(leaf) else hasattr(leaf, "__array_interface__")) and is_readable(
        leaf
    )


def _numbers(given: Sequence[Any]) -> list[Any] | None:
    """The elements of a list, flat, and those of the arrays in it. Compiled code cannot read the latter."""
    leaves = leaves_of(given)
    if all(isinstance(leaf, (int, float)) or is_symbol(leaf) for leaf in leaves):
        return leaves
    if is_compiling() or not all(isinstance(leaf, (int, float)) or _is_on_host(leaf) for leaf in leaves):
        return None
    return leaves_of([leaf if isinstance(leaf, (int, float)) else leaf.tolist() for leaf in leaves])


def _array(framework: Framework, name: str, given: Any) -> tuple[list[int], list[Any] | None]:
    if not isinstance(given, (list, tuple)):
        # An array without dimensions may lie on the GPU.
        given = given if issubclass(type(given), framework.array) else plain_integer(given)
        return shape_of(given), [given] if is_integer(given) else None
    # The check does not look at the bits of a mask.
    return shape_of(given), None if name == "mask" else _numbers(given)


def _check(framework: Framework, x: Any, shape: Sequence[int], index_dtype: str, described: Described) -> None:
    has_tensors = any(is_tensor(numbers) for _, numbers in described.values())
    if is_tensor(x) and (is_compiling() or has_tensors or framework.way(x, None) == "operator"):
        from .._torch.operators import check_in_trace

        check_in_trace(list(shape), index_dtype, described)
    else:
        _native.check_numbers(list(shape), index_dtype, described)


def check_selection(
    framework: Framework, x: Any, arguments: Mapping[str, Any], known: Described | None = None, index_dtype: Any = None
) -> None:
    """For a call with a list. The `arguments` have its `k` and `dim`."""
    described: Described = {
        name: _array(framework, name, arguments[name]) for name in _ARRAYS if arguments.get(name) is not None
    }
    for name in _INTEGERS:
        if arguments.get(name) is not None:
            described[name] = _array(framework, name, plain_integer(arguments[name]))
    skips = arguments.get("skip_negative_infinity")
    described["mask has words"] = [], [int(has_words(framework, arguments.get("mask")))]
    described["skip_negative_infinity"] = [], [int(is_bool(skips) and bool(skips))]
    try:
        name = "int64" if index_dtype is None else framework.dtype_name(index_dtype)
    except TypeError:
        # The native module says what is wrong with it.
        return
    _check(framework, x, x.shape, name, {**described, **(known or {})})


def check_filters(
    framework: Framework, logits: Any, arguments: Mapping[str, Any], known: Described | None = None
) -> None:
    of_tensors = known or {}

    def has_numbers(name: str) -> bool:
        return name in of_tensors or isinstance(arguments.get(name), (list, tuple))

    def check(index_dtype: str, names: Sequence[str], shape: Sequence[int] = logits.shape) -> None:
        described = {
            name: of_tensors[name] if name in of_tensors else _array(framework, name, arguments[name]) for name in names
        }
        _check(framework, logits, shape, index_dtype, described)

    # A scalar is checked as the argument of a single row.
    scalars = [name for name in FLOATS if name in of_tensors and not of_tensors[name][0]]
    if scalars:
        check("", scalars, logits.shape[-1:])
    floats = [name for name in FLOATS if has_numbers(name) and name not in scalars]
    if floats:
        check("", floats)
    if has_numbers("ks") and arguments.get("max_k") is not None:
        check("int32", ("ks", "max_k"))
    if has_numbers("ids"):
        check("int32", ("ids", "id_offset"))


def check_job(job: str, framework: Framework, first: Any, arguments: Mapping[str, Any]) -> None:
    """For a call with a list."""
    if job in ("sample", "filter_logits", "log_softmax_topk"):
        check_filters(framework, first, arguments)
    elif job == "topk_packed":
        check_selection(framework, first, {**arguments, "dim": 0})
    elif job == "sparsify" and arguments["dim"] is not None:
        check_selection(framework, first, arguments)
