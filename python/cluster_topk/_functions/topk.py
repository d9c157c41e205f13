"""The selection."""

import math
from functools import partial
from typing import TYPE_CHECKING, Any, TextIO, overload

from .. import _native
from .._arguments.masks import expect_words_of_rows, flattened
from .._arguments.scalars import expect_length
from .._frameworks import Framework, looked_up, way_of
from .._helpers.signatures import NO_DEFAULT, _shown_with_defaults
from .._options import REQUIRED, UNSAID, Options
from .._topk import Selected, TopK
from .._torch.probes import is_tensor
from .lazy import gradient
from .numbers import check_selection, has_list

if TYPE_CHECKING:
    from typing_extensions import Unpack


# Makes a `TopK` in half the time of its constructor.
_new_tuple = tuple.__new__
_RESULTS = Selected._fields


def _resolve_aliases(x: Any, dim: int | None, input: Any, axis: int | None, options: Any) -> tuple[Any, int]:
    """`x` and `dim`, which the caller may have given as `input` and `axis`. None for both flattens `x` and the mask."""
    if x is not None and input is not None:
        raise TypeError("x and input are the same argument: give one of them")
    x = x if input is None else input
    has_dim = dim is not None and dim != -1
    if axis is not UNSAID and axis is not None:
        if has_dim:
            raise TypeError("dim and axis are the same argument: give one of them")
        return x, axis
    if dim is not None and (axis is UNSAID or has_dim):
        return x, dim
    _, framework = way_of("x", x)
    if all(options.get(name) is None for name in ("offsets", "begins", "max_length")):
        expect_length(math.prod(x.shape))
    if options.get("mask") is not None and options.get("mask_rows") is None:
        options["mask"] = flattened(framework, x, options["mask"])
    return framework.flattened("x", x), -1


def _given(indices: Any, raw_indices: Any) -> Any:
    """The one that has the dtype of both, if either is an array."""
    return indices if hasattr(indices, "dtype") else raw_indices


def _check_options(framework: Framework, x: Any, k: int, dim: int, options: Any, values: Any, indices: Any) -> None:
    """What no way could do later. `values` and `indices` are True, False or the arrays for these results."""
    if "mask" in options:
        expect_words_of_rows(framework, x, dim, options)
    if framework.is_on_gpu(x) and has_list(options):
        index_dtype = getattr(indices, "dtype", options.get("index_dtype"))
        check_selection(framework, x, {**options, "k": k, "dim": dim}, index_dtype=index_dtype)
    if "fill_value" in options and values is not False and is_tensor(x) and is_tensor(options["fill_value"]):
        from .._torch.calls.refusals import expect_constant

        expect_constant("fill_value", options["fill_value"], "the values")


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
    axis: int | None = UNSAID,
    **options: "Unpack[Options]",
) -> TopK:
    """The `k` largest or smallest elements, or *keys*, of each row along `dim`, and their indices, as by `torch.topk`.

    Of equal keys those with the smaller indices are selected, and come first. On a GPU the work is enqueued on the
    framework's current stream.

    >>> import numpy as np
    >>> x = np.array([[3, 9, 4, 9, 4], [8, 1, 2, 7, 6]])
    >>> values, indices = topk(x, 3)
    >>> values.tolist(), indices.tolist()
    ([[9, 9, 4], [8, 7, 6]], [[1, 3, 2], [0, 3, 4]])

    Args:
        x: An array of torch, NumPy or CuPy, or any view of one: integers of 8 to 64 bits, float16, bfloat16, float32
            or float64. All other arrays are of its kind and on its device, or are lists.
        k: The length of the results along `dim`; at most that of `x`.
        dim: The dimension to select along. With None, `x` and a mask of booleans are flattened.
        largest: Whether the largest keys are selected, or the smallest.
        sorted: Whether the best comes first, or the order is unspecified.
        out: The arrays to write values and indices to. Unlike in torch they must have the shape of the results.
        input: Another name of `x`.
        axis: Another name of `dim`; give only one. Beside a `dim` other than -1, None counts as not given.

    The other options follow in five groups. An option *for each row* is integers in the shape `rows`, which is that of
    `x` without `dim`. A row that is too long, a `ks` outside its range, and an index outside its dtype are a
    ValueError. But to check an array on a GPU would wait for the stream: there lengths and `ks` are clamped, and
    indices wrap around. A row of negative length is empty.

    ## Rows of different lengths

    >>> topk(x, 2, lengths=[3, 5]).values.tolist()
    [[9, 4], [8, 7]]
    >>> topk(x.ravel(), 1, offsets=[0, 1, 6, 10]).values.tolist()
    [[3], [9], [7]]

    - `lengths`: For each row, how many keys at its front count.
    - `starts`: For each row, where it begins. Give its `lengths` too, or its `ends`, which count as `starts` do.
      Indices and the words of a mask count from the start.
    - `offsets`: Cuts an `x` of one dimension into the *ragged* rows `x[offsets[i]:offsets[i + 1]]`. `k` may exceed
      their lengths, and indices count from the start of each.
    - `begins`, `ends`: The same for the rows `x[begins[i]:ends[i]]`, which may overlap. If a GPU would need a workspace
      far larger than `x`, the call waits for it, and takes the rows in groups. A CUDA graph cannot: there each row may
      take the memory of `max_length` keys, or of all of `x`.
    - `max_length`: The greatest length that these options may give. A GPU chooses its kernel by it, so make it tight.
    - `next_n`: For speculative decoding, so many adjacent rows share an entry of `lengths` or `ends`, whose last
      dimension is shorter by that factor. With `next_n=3`, a length of 10 gives rows of 8, 9 and 10 keys.
    - `ks`: For each row, how many items it gives, from 0 to `k`.

    ## Leaving keys out, and keeping others

    >>> topk(x, 2, mask=x % 2 == 0).values.tolist()
    [[4, 4], [8, 6]]
    >>> topk(x, 2, always_last=1).indices.tolist()
    [[4, 1], [4, 0]]

    - `mask`: Which keys may be selected, as booleans that broadcast to `x` as in torch. Booleans of one dimension lie
      along `dim`, and are a ValueError if they would also fit another last dimension. Beside ragged rows they make the
      call wait for a GPU, unless you pass `max_length` or capture it. A mask may also be *words* of 32 bits, as
      `pack_mask` makes and describes them.
    - `mask_rows`: For each row, which row of a two-dimensional `mask` it uses. A negative one allows all keys.
    - `skip_negative_infinity`: Treats keys equal to -inf as masked.
    - `always_first`, `always_last`: So many keys at the front and at the end of each row are selected whatever their
      values, and also if `mask` excludes them. They come first, in this order. To skip padding at the front of a row,
      give its `starts` in place of a mask.

    ## Translating indices

    >>> topk(x, 2, index_offsets=[0, 100]).indices.tolist()
    [[1, 3], [100, 103]]
    >>> topk(x, 2, page_table=[[5, 7, 1], [2, 4, 6]], page_size=2).indices.tolist()
    [[11, 15], [4, 9]]

    - `index_offsets`: A number, or one for each row, that is added to the indices before `page_table` translates them.
    - `page_table`, `page_size`: With `table` as a row's part of these integers of shape `(*rows, pages)`, index `i`
      becomes `table[i // page_size] * page_size + i % page_size`. A row that reaches beyond its table, with its offset,
      is a ValueError, whatever is selected. If only a GPU has those numbers, the row is cut to the table.
    - `page_rows`: For each row, which row of a two-dimensional `page_table` it uses.
    - `index_dtype`: The framework's int64 (default), int32 or uint32. With `out`, that of `out[1]`.

    ## Padding

    A row with fewer than `k` items is padded.

    >>> values, indices = topk(x, 2, lengths=[1, 5], fill_value=0)
    >>> values.tolist(), indices.tolist()
    ([[3, 0], [8, 7]], [[0, -1], [0, 3]])

    - `fill_value`: By default the worst of the dtype, such as -inf, or 0 for the largest by magnitude. It gets no
      gradient, so one that needs one is a TypeError.
    - `fill_index`: By default -1, or 2**32 - 1 in uint32.

    ## The contract: how keys compare, ties and order

    >>> topk(x[0], 3, tie_break="prefer_larger_index", order="sorted_by_index").indices.tolist()
    [1, 3, 4]

    - `by_magnitude`: Compares absolute values. The values keep their signs.
    - `nans`: "largest" (default), "smallest", "last" (worst in either direction) or "by_sign_and_payload". NaNs with
      different bits do not tie: their signs and payloads order them.
    - `determinism`: Where a repeated call selects the same ones of equal keys: "gpu_to_gpu" (default) across devices,
      "run_to_run" on one device, or "not_guaranteed".
    - `tie_break`: Which of equal keys are selected: "prefer_smaller_index" (default with "gpu_to_gpu"),
      "prefer_larger_index" or "unspecified". With the last, only GPUs of one architecture must agree.
    - `order`: "stable_sorted" (default: best first, equal keys by index), "sorted" (best first), "unsorted" or
      "sorted_by_index".

    A call that records a derivative, or runs within a checkpoint or under `torch.use_deterministic_algorithms(True)`,
    repeats its items and their order whatever the contract is. On a GPU it is then sorted, by value or by index.

    Raises:
        TypeError: An argument has the wrong class or dtype.
        ValueError: A number, shape, device or string is wrong.
        IndexError: `x` has no dimension `dim`.
        OverflowError: 64 bits cannot hold a number.
        MemoryError: The CPU engine cannot allocate its scratch memory.
        BufferError: An array's memory cannot be read, as for NumPy's objects and dates, or a tensor whose storage has
            been freed or shrunk.
        RuntimeError: The GPU or its driver cannot do the work, or the framework is too old.
    """
    if input is not None or axis is not UNSAID or dim is None:
        x, dim = _resolve_aliases(x, dim, input, axis, options)
    way, framework = way_of("x", x, out)
    if options:
        _check_options(framework, x, k, dim, options, True, out[-1] if isinstance(out, tuple) and out else True)
    if way == "direct":
        results = _native.topk(framework, (x, k, dim, largest, sorted, options), out)
        if out is not None:
            framework.mark_written(out)
    elif way == "gradient":
        results = gradient().topk(x, k, dim, largest, sorted, options)
    elif way == "sharded":
        from .._torch import sharded

        check = partial(check_selection, framework, x, index_dtype=options.get("index_dtype"))
        return TopK(*sharded.select(topk, select, check, x, k, dim, largest, sorted, {"out": out}, options))
    else:
        from . import operators

        return TopK(*operators.topk(x, k, dim, largest, sorted, out, options))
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
    axis: int | None = UNSAID,
    **options: "Unpack[Options]",
) -> Selected:
    """`topk` with a choice of results: each is True, False, or the array to write it to. `k` may exceed the length.

    `topk` describes the other arguments, and has an example of each group of options. Slices of wider buffers are
    written in place only if every result is one. So if you give a slice for `indices` alone, also pass `values=False`.

    `item_counts`, `kth_values`, `better_counts` and `tie_counts` have one entry for each row; counts are int32. The
    last three ignore keys that are masked or always selected. In a row with fewer than `k` items the worst of them
    counts as the k-th, and a row without any has `fill_value` there.

    >>> import numpy as np
    >>> found = select(np.array([3, 9, 4, 9, 4]), 3, values=False, kth_values=True, tie_counts=True)
    >>> found.indices.tolist(), int(found.kth_values), int(found.tie_counts)
    ([1, 3, 2], 4, 2)

    Args:
        values: The values that `topk` returns.
        indices: The indices that `topk` returns.
        raw_indices: The indices without `index_offsets` and `page_table`.
        item_counts: How many items each row has.
        kth_values: The k-th best key of each row. With `by_magnitude` it keeps its sign, too.
        better_counts: How many keys are better than the k-th.
        tie_counts: How many keys equal the k-th, which is counted too.
    """
    if axis is not UNSAID or dim is None:
        x, dim = _resolve_aliases(x, dim, None, axis, options)
    wanted = values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts
    are_values_given = type(values) is not bool
    way, framework = way_of("x", x, wanted if are_values_given else None)
    if options:
        _check_options(
            framework, x, k, dim, options, kth_values if values is False else values, _given(indices, raw_indices)
        )
    if way == "direct":
        results = _native.select(framework, (x, k, dim, largest, sorted, options), wanted)
        framework.mark_written([array for array, given in zip(results, wanted, strict=True) if array is given])
    elif way == "gradient":
        results = gradient().select(x, k, dim, largest, sorted, wanted, options)
    elif way == "sharded":
        from .._torch import sharded

        outputs = dict(zip(_RESULTS, wanted, strict=True))
        check = partial(check_selection, framework, x, index_dtype=options.get("index_dtype"))
        return Selected(*sharded.select(select, select, check, x, k, dim, largest, sorted, outputs, options))
    else:
        from . import operators

        return Selected(*operators.select(x, k, dim, largest, sorted, wanted, options))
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
    axis: int | None = UNSAID,
    values: Any = None,
    indices: Any = None,
    raw_indices: Any = None,
    item_counts: Any = None,
    kth_values: Any = None,
    better_counts: Any = None,
    tie_counts: Any = None,
    **options: "Unpack[Options]",
) -> str:
    """Returns what `topk` would run for the same arguments, and why, and prints it to `file` or the standard output.

    With the keyword of any result, such as `values=False`, it is what `select` would run.
    """
    x, dim = _resolve_aliases(x, dim, input, axis, options)
    keywords = values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts
    wanted = None
    if any(keyword is not None for keyword in keywords):
        if out is not None:
            raise TypeError("out is an argument of topk, and the keywords of results are those of select: give either")
        defaults = True, True, False, False, False, False, False
        wanted = tuple(default if given is None else given for given, default in zip(keywords, defaults, strict=True))
    framework = looked_up("x", x)
    _check_options(
        framework,
        x,
        k,
        dim,
        options,
        False,
        out[-1] if isinstance(out, tuple) and out else _given(indices, raw_indices),
    )
    text = _native.plan(framework, (x, k, dim, largest, sorted, options), out, wanted)
    print(text, file=file)
    return text
