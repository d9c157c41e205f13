"""`topk`, `select` and `plan`."""

import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TextIO, overload

from .. import _native
from .._arguments.masks import expect_unambiguous_words, flattened
from .._arguments.scalars import SELECTION_PARSERS, expect_length, parse
from .._frameworks import Framework, cached_framework, path_and_framework
from .._helpers.signatures import NO_DEFAULT, _shown_with_defaults
from .._options import OMITTED, REQUIRED, Options
from .._topk import Selected, TopK
from .._torch.probes import is_tensor
from .lazy import paths
from .ranges import check_selection, has_list

if TYPE_CHECKING:
    from typing_extensions import Unpack


# Creates a named tuple such as `TopK` in half the time of its constructor.
_new_tuple = tuple.__new__
_OUTPUT_NAMES = Selected._fields


def _resolve_aliases(x: Any, dim: int | None, input: Any, axis: int | None, options: Any) -> tuple[Any, int]:
    """Returns `x` and `dim`, which the caller may have passed as `input` and `axis`.

    If the resulting dimension is None, this flattens `x`, and replaces the mask in `options` with a flattened one.
    """
    if x is not None and input is not None:
        raise TypeError("x and input are the same argument: give one of them")
    x = x if input is None else input
    has_dim = dim is not None and dim != -1
    if axis is not OMITTED and axis is not None:
        if has_dim:
            raise TypeError("dim and axis are the same argument: give one of them")
        return x, axis
    if dim is not None and (axis is OMITTED or has_dim):
        return x, dim
    _, framework = path_and_framework("x", x)
    if all(options.get(name) is None for name in ("offsets", "begins", "max_length")):
        expect_length(math.prod(x.shape))
    if options.get("mask") is not None and options.get("mask_rows") is None:
        options["mask"] = flattened(framework, x, options["mask"])
    return framework.flattened("x", x), -1


def _index_array(indices: Any, raw_indices: Any) -> Any:
    """Returns an index output that is an array, if there is one. Its dtype is the index dtype of the call."""
    return indices if hasattr(indices, "dtype") else raw_indices


def _check_options(framework: Framework, x: Any, k: int, dim: int, options: Any, values: Any, indices: Any) -> None:
    """Runs the checks that all dispatch paths need. `values` and `indices` are True, False or output arrays."""
    if "mask" in options:
        expect_unambiguous_words(framework, x, dim, options)
    if framework.is_on_gpu(x) and has_list(options):
        index_dtype = getattr(indices, "dtype", options.get("index_dtype"))
        check_selection(framework, x, {**options, "k": k, "dim": dim, "index_dtype": index_dtype})
    if "fill_value" in options and values is not False and is_tensor(x) and is_tensor(options["fill_value"]):
        from .._torch.calls.derivative_errors import expect_constant

        expect_constant("fill_value", options["fill_value"], "the values")


def _run_sharded(
    function: Callable[..., Any], x: Any, k: int, dim: int, largest: bool, sorted: bool, outputs: Any, options: Any
) -> Any:
    """Runs `function`, which is `topk` or `select`, on a `DTensor`. `outputs` holds its output arguments by name."""
    arguments = parse(SELECTION_PARSERS, {"k": k, "dim": dim, "largest": largest, "sorted": sorted, **options})
    return paths.sharded.select(function, select, check_selection, x, outputs, arguments)


@overload
def topk(
    x: Any,
    k: int,
    dim: int | None = -1,
    largest: bool = True,
    sorted: bool = True,
    *,
    out: tuple[Any, Any] | None = None,
    axis: int | None = -1,
    **options: "Unpack[Options]",
) -> TopK: ...
@overload
def topk(
    *,
    input: Any,
    k: int,
    dim: int | None = -1,
    largest: bool = True,
    sorted: bool = True,
    out: tuple[Any, Any] | None = None,
    axis: int | None = -1,
    **options: "Unpack[Options]",
) -> TopK: ...
@_shown_with_defaults(x=NO_DEFAULT, k=NO_DEFAULT, axis=-1)
def topk(
    x: Any = REQUIRED,
    k: int = REQUIRED,
    dim: int | None = -1,
    largest: bool = True,
    sorted: bool = True,
    *,
    out: tuple[Any, Any] | None = None,
    input: Any = None,
    axis: int | None = OMITTED,
    **options: "Unpack[Options]",
) -> TopK:
    """Returns the `k` largest or smallest elements of each row and their indices, like `torch.topk`.

    A *row* is one slice of `x` along `dim`, and its elements are called *keys*. By default, ties go to the smaller
    index, so every device returns the same result. On a GPU, the work is enqueued on the framework's current stream.
    `docs/python/selection.md` has the detailed rules for the options below.

    >>> import numpy as np
    >>> x = np.array([[3, 9, 4, 9, 4], [8, 1, 2, 7, 6]])
    >>> values, indices = topk(x, 3)
    >>> values.tolist(), indices.tolist()
    ([[9, 9, 4], [8, 7, 6]], [[1, 3, 2], [0, 3, 4]])

    Args:
        x: A PyTorch, NumPy or CuPy array, or any view of one. The dtype can be an integer of 8 to 64 bits, float16,
            bfloat16, float32 or float64. Every other array argument must be a list, or an array of the same framework
            and on the same device as `x`.
        k: The number of keys to select from each row. It must not exceed the size of `dim`.
        dim: The dimension to select along. With None, `x` is flattened first, and so is a boolean `mask`.
        largest: Whether to select the largest keys or the smallest.
        sorted: Whether the best key comes first. With False, the order is unspecified.
        out: A pair of arrays for the values and the indices. Unlike in PyTorch, they are not resized.
        input: An alias of `x`.
        axis: An alias of `dim`; pass only one of the two. `axis=None` is ignored if `dim` is not -1.

    The remaining options are keywords, in five groups. A *per-row* option holds one integer for each row. Its shape,
    written `rows` below, is the shape of `x` with `dim` removed. Values that are out of range raise ValueError, except
    in GPU arrays, which cannot be checked without synchronizing. In GPU arrays, lengths and `ks` are clamped, and
    indices that overflow wrap around.

    ## Rows of different lengths

    >>> topk(x, 2, lengths=[3, 5]).values.tolist()
    [[9, 4], [8, 7]]
    >>> topk(x.ravel(), 1, offsets=[0, 1, 6, 10]).values.tolist()
    [[3], [9], [7]]

    - `lengths`: Per row, the number of leading keys to consider. A negative length gives an empty row.
    - `starts`: Per row, the column at which the row begins. It requires either `lengths`, or `ends` with the column at
      which each row ends. Indices and the bits of a packed mask are relative to the start.
    - `offsets`: Cuts a one-dimensional `x` into the *ragged* rows `x[offsets[i]:offsets[i + 1]]`. `k` may exceed their
      lengths. Indices are relative to the start of each row.
    - `begins`, `ends`: Like `offsets`, for the rows `x[begins[i]:ends[i]]`, which may overlap. On a GPU, such rows can
      need scratch memory far larger than `x`. In that case the call synchronizes and processes the rows in groups.
    - `max_length`: An upper bound on the row lengths. A GPU chooses its kernel by this bound, so keep it tight.
    - `next_n`: For speculative decoding, the number of adjacent rows that share one entry of `lengths` or `ends`. The
      last dimension of `lengths` or `ends` is therefore `next_n` times smaller. With `next_n=3`, a length of 10 gives
      three rows of 8, 9 and 10 keys.
    - `ks`: Per row, the number of keys to select, from 0 to `k`.

    ## Excluding and forcing keys

    >>> topk(x, 2, mask=x % 2 == 0).values.tolist()
    [[4, 4], [8, 6]]
    >>> topk(x, 2, always_last=1).indices.tolist()
    [[4, 1], [4, 0]]

    - `mask`: The keys that may be selected, as booleans that broadcast to `x`, or as a bitmask from `pack_mask`.
      One-dimensional booleans apply along `dim`. With ragged rows on a GPU, a boolean mask makes the call synchronize,
      unless you pass `max_length` or capture the call in a CUDA graph.
    - `mask_rows`: Per row, the row of a two-dimensional `mask` to use. A negative entry allows all keys.
    - `skip_negative_infinity`: Whether to treat keys that equal -inf as masked.
    - `always_first`, `always_last`: The number of keys at the start and at the end of each row that are always
      selected, even if they are masked. The output lists the `always_first` keys, then the `always_last` keys, and then
      the other selected keys.

    ## Translating indices

    >>> topk(x, 2, index_offsets=[0, 100]).indices.tolist()
    [[1, 3], [100, 103]]
    >>> topk(x, 2, page_table=[[5, 7, 1], [2, 4, 6]], page_size=2).indices.tolist()
    [[11, 15], [4, 9]]

    - `index_offsets`: A scalar or a per-row integer, which is added to the indices before `page_table` is applied.
    - `page_table`, `page_size`: Integers of shape `(*rows, pages)`, and the number of keys per page. If `table` is a
      row's list of pages, index `i` becomes `table[i // page_size] * page_size + i % page_size`. A row's pages must
      cover its length plus its entry of `index_offsets`.
    - `page_rows`: Per row, the row of a two-dimensional `page_table` to use.
    - `index_dtype`: The framework's int64 (default), int32 or uint32. With `out`, it is the dtype of `out[1]`.

    ## Padding

    If a row has fewer than `k` keys to select, its results are padded.

    >>> values, indices = topk(x, 2, lengths=[1, 5], fill_value=0)
    >>> values.tolist(), indices.tolist()
    ([[3, 0], [8, 7]], [[0, -1], [0, 3]])

    - `fill_value`: The padding for the values, which must not require a gradient. The default is the worst value of the
      dtype, such as -inf, or 0 when you select the largest magnitudes.
    - `fill_index`: The padding for the indices. The default is -1, or 2**32 - 1 for uint32.

    ## Comparison, ties and order

    >>> topk(x[0], 3, tie_break="prefer_larger_index", order="sorted_by_index").indices.tolist()
    [1, 3, 4]

    - `by_magnitude`: Whether to compare absolute values. The returned values keep their signs.
    - `nans`: How NaNs rank: "largest" (default), "smallest", "last" (the worst in either direction) or
      "by_sign_and_payload". NaNs with different bit patterns do not tie, but are ordered by sign and payload.
    - `determinism`: Whether a repeated call breaks ties in the same way. "gpu_to_gpu" (default) guarantees this across
      devices, "run_to_run" guarantees it on one device, and "not_guaranteed" gives no guarantee.
    - `tie_break`: Which of several equal keys are selected: "prefer_smaller_index" (default with "gpu_to_gpu"),
      "prefer_larger_index" or "unspecified". With "unspecified", "gpu_to_gpu" guarantees the same choice only across
      GPUs of the same architecture.
    - `order`: "stable_sorted" (default; best first, and ties by index), "sorted" (best first), "sorted_by_index" or
      "unsorted".

    Regardless of these options, the selected keys and their order are reproducible if autograd records the call, if it
    runs inside an activation checkpoint, or under `torch.use_deterministic_algorithms(True)`. In these cases, a GPU
    sorts the output.

    Raises:
        TypeError: An argument has the wrong type or dtype.
        ValueError: An argument has an invalid value, shape or device.
        IndexError: `dim` is out of range.
        OverflowError: An integer does not fit in 64 bits.
        MemoryError: Scratch memory cannot be allocated on the CPU.
        BufferError: The memory of an array cannot be read. Examples are NumPy arrays of objects or dates, and tensors
            whose storage has been freed or shrunk.
        RuntimeError: The GPU or its driver cannot run the call, or the framework is too old.
    """
    if input is not None or axis is not OMITTED or dim is None:
        x, dim = _resolve_aliases(x, dim, input, axis, options)
    path, framework = path_and_framework("x", x, out)
    if options:
        _check_options(framework, x, k, dim, options, True, out[-1] if isinstance(out, tuple) and out else True)
    if path == "direct":
        results = _native.topk(framework, (x, k, dim, largest, sorted, options), out)
        if out is not None:
            framework.mark_written(out)
    elif path == "gradient":
        results = paths.gradient.topk(x, k, dim, largest, sorted, options)
    elif path == "sharded":
        return TopK(*_run_sharded(topk, x, k, dim, largest, sorted, {"out": out}, options))
    else:
        return TopK(*paths.operators.topk(x, k, dim, largest, sorted, out, options))
    return _new_tuple(TopK, results)


@_shown_with_defaults(axis=-1)
def select(
    x: Any,
    k: int,
    dim: int | None = -1,
    largest: bool = True,
    sorted: bool = True,
    *,
    values: Any = True,
    indices: Any = True,
    raw_indices: Any = False,
    item_counts: Any = False,
    kth_values: Any = False,
    better_counts: Any = False,
    tie_counts: Any = False,
    axis: int | None = OMITTED,
    **options: "Unpack[Options]",
) -> Selected:
    """Selects like `topk`, but lets you choose which outputs are computed and where they are written.

    For each output, pass True to get it, False to skip it, or an array to write it to. The other arguments are those of
    `topk`, except that `k` may exceed the length of the rows.

    >>> import numpy as np
    >>> found = select(np.array([3, 9, 4, 9, 4]), 3, values=False, kth_values=True, tie_counts=True)
    >>> found.indices.tolist(), int(found.kth_values), int(found.tie_counts)
    ([1, 3, 2], 4, 2)

    The last four outputs have one entry per row, and the counts are int32. `kth_values`, `better_counts` and
    `tie_counts` ignore keys that are masked or always selected.

    Args:
        values: The selected keys, as in `topk`.
        indices: Their indices, as in `topk`. If you pass a slice of a wider buffer, the indices are computed in
            temporary memory and then copied, unless every output is such a slice. So pass `values=False` if you do not
            need the values.
        raw_indices: The indices before `index_offsets` and `page_table` are applied.
        item_counts: The number of selected keys, not counting padding.
        kth_values: The k-th best key, which keeps its sign even with `by_magnitude`. A row with fewer than `k` keys
            reports its worst key, and an empty row reports `fill_value`.
        better_counts: The number of keys that are better than the k-th.
        tie_counts: The number of keys that equal the k-th, including the k-th itself.
    """
    if axis is not OMITTED or dim is None:
        x, dim = _resolve_aliases(x, dim, None, axis, options)
    outputs = values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts
    has_values_array = type(values) is not bool
    path, framework = path_and_framework("x", x, outputs if has_values_array else None)
    if options:
        # `fill_value` can appear in `kth_values` as well as in `values`.
        _check_options(
            framework, x, k, dim, options, kth_values if values is False else values, _index_array(indices, raw_indices)
        )
    if path == "direct":
        results = _native.select(framework, (x, k, dim, largest, sorted, options), outputs)
        framework.mark_written([result for result, output in zip(results, outputs, strict=True) if result is output])
    elif path == "gradient":
        results = paths.gradient.select(x, k, dim, largest, sorted, outputs, options)
    elif path == "sharded":
        named_outputs = dict(zip(_OUTPUT_NAMES, outputs, strict=True))
        return Selected(*_run_sharded(select, x, k, dim, largest, sorted, named_outputs, options))
    else:
        return Selected(*paths.operators.select(x, k, dim, largest, sorted, outputs, options))
    return _new_tuple(Selected, results)


@overload
def plan(
    x: Any,
    k: int,
    dim: int | None = -1,
    largest: bool = True,
    sorted: bool = True,
    *,
    out: tuple[Any, Any] | None = None,
    file: TextIO | None = None,
    axis: int | None = -1,
    values: Any = None,
    indices: Any = None,
    raw_indices: Any = None,
    item_counts: Any = None,
    kth_values: Any = None,
    better_counts: Any = None,
    tie_counts: Any = None,
    **options: "Unpack[Options]",
) -> str: ...
@overload
def plan(
    *,
    input: Any,
    k: int,
    dim: int | None = -1,
    largest: bool = True,
    sorted: bool = True,
    out: tuple[Any, Any] | None = None,
    file: TextIO | None = None,
    axis: int | None = -1,
    values: Any = None,
    indices: Any = None,
    raw_indices: Any = None,
    item_counts: Any = None,
    kth_values: Any = None,
    better_counts: Any = None,
    tie_counts: Any = None,
    **options: "Unpack[Options]",
) -> str: ...
@_shown_with_defaults(x=NO_DEFAULT, k=NO_DEFAULT, axis=-1)
def plan(
    x: Any = REQUIRED,
    k: int = REQUIRED,
    dim: int | None = -1,
    largest: bool = True,
    sorted: bool = True,
    *,
    out: tuple[Any, Any] | None = None,
    file: TextIO | None = None,
    input: Any = None,
    axis: int | None = OMITTED,
    values: Any = None,
    indices: Any = None,
    raw_indices: Any = None,
    item_counts: Any = None,
    kth_values: Any = None,
    better_counts: Any = None,
    tie_counts: Any = None,
    **options: "Unpack[Options]",
) -> str:
    """Prints and returns a description of what `topk` would run for the same arguments, and why.

    The selection itself does not run. If you pass an output keyword of `select`, such as `values=False`, the plan is
    for `select` instead.

    >>> import io
    >>> import numpy as np
    >>> text = plan(np.zeros((8, 1000), "float32"), 5, file=io.StringIO())
    >>> "CPU" in text
    True

    Args:
        file: The stream to print to. The default is standard output.
    """
    x, dim = _resolve_aliases(x, dim, input, axis, options)
    keywords = values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts
    outputs = None
    if any(keyword is not None for keyword in keywords):
        if out is not None:
            raise TypeError("out is an argument of topk, and the keywords of results are those of select: give either")
        # These are the defaults of `select`.
        defaults = True, True, False, False, False, False, False
        outputs = tuple(default if value is None else value for value, default in zip(keywords, defaults, strict=True))
    framework = cached_framework("x", x)
    index_output = out[-1] if isinstance(out, tuple) and out else _index_array(indices, raw_indices)
    _check_options(framework, x, k, dim, options, values=False, indices=index_output)
    text = _native.plan(framework, (x, k, dim, largest, sorted, options), out, outputs)
    print(text, file=file)
    return text
