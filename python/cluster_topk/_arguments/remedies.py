"""Adds to the refusal of an input what the program can write in its place. For `out` a copy would not serve."""

from __future__ import annotations

from collections.abc import Sequence
from numbers import Integral
from typing import TYPE_CHECKING, Any

from .._torch.probes import is_tensor
from .scalars import wrong_class
from .shapes import readings

if TYPE_CHECKING:
    from .._frameworks import Framework

# Behind the dimensions of the rows these have one more.
TABLES = ("mask", "page_table", "ids")


def _advised(error: Exception, *sources: str) -> Exception:
    return type(error)(f"{error}. Pass {' or '.join(sources)}") if sources else error


def _numbers_of(name: str, value: Any) -> str | None:
    """Source code for the numbers in a value: its name if the frameworks make arrays of it, or an array of NumPy."""
    # Those of pandas and the like, and SciPy's sparse arrays.
    for method in ("to_numpy", "toarray"):
        if hasattr(value, method):
            return f"{name}.{method}()"
    is_sequence = isinstance(value, Sequence) and not isinstance(value, (str, bytes))
    if is_sequence or isinstance(value, (int, float)) or hasattr(value, "__array__"):
        return name
    return None


def not_an_array(name: str, value: Any) -> Exception:
    """For the first array of a call, which may be of any framework."""
    error = wrong_class(name, value, "an array of torch, NumPy or CuPy")
    numbers = _numbers_of(name, value)
    if numbers is None:
        return error
    # NumPy's default dtype would be refused next.
    if name == "logits":
        return _advised(error, f'numpy.asarray({numbers}, "float32")')
    return _advised(error, f"numpy.asarray({name})" if numbers == name else numbers)


def _only_numpy_reads(value: Any) -> bool:
    """Whether it is an array of NumPy with objects, another order of bytes or a reversed dimension."""
    dtype: Any = getattr(value, "dtype", None)
    if not hasattr(dtype, "isnative") or not hasattr(value, "strides"):
        return False
    return bool(dtype.hasobject or not dtype.isnative or min(value.strides, default=0) < 0)


def _as_array(framework: Framework, like: Any, name: str, value: Any) -> str | None:
    """Source code for a value as an array of the framework, on the device of `like`."""
    numbers = _numbers_of(name, value)
    if framework.module.__name__ == "numpy":
        # NumPy reads no memory of a GPU, and no tensor with a gradient.
        if is_tensor(value):
            return f"{name}.numpy(force=True)"
        if hasattr(value, "__cuda_array_interface__"):
            return f"{name}.get()"
        if numbers != name:
            return numbers
    elif _only_numpy_reads(value):
        numbers = f"{name}.tolist()"
    return None if numbers is None else framework.source_of_array(numbers, like)


def _converted(framework: Framework, name: str, x: Any, dtypes: Sequence[str]) -> str | None:
    """Source code for an array with one of these dtypes. None if it has one, or if no conversion makes sense."""
    given = framework.dtype_name(x.dtype)
    # NumPy cannot export the dtypes of its extensions, though one is called bfloat16.
    is_foreign = getattr(x.dtype, "kind", None) == "V"
    takes_keys = "float64" in dtypes
    if given in dtypes and not is_foreign:
        return None
    if fields := getattr(x.dtype, "names", None):
        return f'one field, such as {name}["{fields[0]}"].copy()'
    if given.startswith("complex"):
        return f"abs({name}) or {name}.real" if takes_keys else None
    if given.startswith(("datetime", "timedelta")):
        choices = ["int64", "float32", "bool"]
    elif given == "object" and all(isinstance(each, Integral) for each in x.flat):
        # Floats would round large integers, which then tie.
        choices = ["int64", "float32", "bool"]
    elif given.startswith(("qint", "quint")) or getattr(x.dtype, "kind", None) in ("S", "T", "U"):
        choices = []
    elif is_foreign or given.startswith("float8"):
        choices = ["float32", "int64", "bool"]
    elif given == "bool" and takes_keys:
        choices = ["uint8"]
    else:
        # The first is for another order of bytes.
        choices = [getattr(x.dtype, "name", given), "float64", "float32", "int64", "bool"]
    return next((framework.source_of_conversion(name, each) for each in choices if each in dtypes), None)


def with_conversion(
    framework: Framework, like: Any, name: str, value: Any, dtypes: Sequence[str], error: Exception
) -> Exception:
    """The `error` for an argument that must be an array beside `like`, with one of the `dtypes`."""
    if not issubclass(type(value), framework.array):
        source = _as_array(framework, like, name, value)
    elif name == "mask" and framework.dtype_name(value.dtype) not in ("bool", *dtypes):
        # Only the caller knows what its numbers mean.
        return type(error)(f"{error}. For a flag of each key pass booleans, and for ids their token_mask")
    else:
        source = _converted(framework, name, value, ("bool", *dtypes) if name == "mask" else dtypes)
    return error if source is None else _advised(error, source)


def wrong_array(framework: Framework, like: Any, name: str, value: Any) -> Exception:
    """For an argument that is no array of the framework."""
    return with_conversion(framework, like, name, value, (), wrong_class(name, value, f"of {framework.array}"))


def wrong_dtype(framework: Framework, name: str, x: Any, required: str, dtype: str) -> Exception:
    """For an array that would do with this `dtype`."""
    error = TypeError(f"{name} has the dtype {x.dtype}: it must be {required}")
    return with_conversion(framework, x, name, x, (dtype,), error)


def with_reshaping(
    framework: Framework,
    like: Any,
    name: str,
    value: Any,
    given: Sequence[int],
    shape: Sequence[int],
    error: Exception,
) -> Exception:
    """The `error` for an array or a list of the `given` shape. If it can be read in several ways, all are named."""
    shape = tuple(shape)
    is_plain = issubclass(type(value), framework.array) and framework.plain(value) is value
    array = name if is_plain else framework.source_of_array(name, like)
    last_place = min(len(given), len(shape)) - (1 if name in TABLES else 0)
    sources = []
    for reading in readings(given, shape, last_place):
        is_lined_up = reading != shape and reading == (*[1] * (len(shape) - len(given)), *given)
        source = array if is_lined_up else f"{array}.reshape({reading})"
        sources.append(source if reading == shape else f"{framework.module.__name__}.broadcast_to({source}, {shape})")
    return _advised(error, *sources)
