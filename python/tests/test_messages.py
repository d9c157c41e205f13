"""Tests that errors say in Python's terms what is required and what was given, and suggest no conversion."""

import os
import re
import shutil
import sys
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from conftest import Kind
from process import python

import cluster_topk
from cluster_topk import (
    Accumulator,
    filter_logits,
    merge,
    pack_mask,
    plan,
    route,
    sample,
    select,
    sparsify,
    token_mask,
    topk,
    topk_packed,
)

Call = Callable[..., Any]
X = np.float32([[1, 9, 3, 4], [8, 5, 6, 7]])
IDS, EACH = np.arange(8).reshape(2, 4), np.array([1, 2])
DRAW = {"seed": 0, "position": 0}


def accumulate(x: Any, k: Any, **options: Any) -> Any:
    return Accumulator(k).add(x, **options)


# Each function with valid arguments, of which the first is the one that chooses the framework.
CALLS: dict[Call, dict[str, Any]] = {
    topk: {"x": X, "k": 2, "lengths": EACH, "ks": EACH, "index_offsets": EACH, "mask": X > 1},
    select: {"x": X, "k": 2, "starts": EACH, "ends": EACH + 2, "page_table": IDS, "page_size": 1},
    sample: {"logits": X, "k": 2, "seed": EACH, "position": EACH, "top_p": np.float32([0.5, 1])},
    filter_logits: {"logits": X, "k": None, "ks": EACH, "max_k": 2, "temperature": np.float32([1, 2])},
    route: {"logits": X, "k": 2, "activation": "identity", "bias": X[0], "padding": EACH > 1},
    merge: {"values": X, "ids": IDS, "k": 2, "largest": True, "id_offsets": EACH},
    accumulate: {"x": X, "k": 2, "ids": IDS},
    sparsify: {"x": X, "k": 2, "ks": EACH},
    topk_packed: {"x": X[0], "k": 2, "offsets": np.array([0, 1, 4]), "ks": EACH},
    pack_mask: {"allowed": X > 3},
    token_mask: {"tokens": IDS, "length": 9, "allowed": True},
}
ARRAYS = [
    pytest.param(function, name, id=f"{function.__name__}-{name}")
    for function, arguments in CALLS.items()
    for name, value in arguments.items()
    if isinstance(value, np.ndarray)
]
FIRSTS = [each for each in ARRAYS if each.values[1] == next(iter(CALLS[each.values[0]]))]


def called(kind: Kind, function: Call, **changed: Any) -> Any:
    if function is filter_logits and "k" in changed:
        changed |= {"ks": None, "max_k": None}
    return function(**{**kind.put_all(CALLS[function]), **changed})


def ways(kind: Kind, function: Call) -> list[Any]:
    """Contexts for a call. With torch the second takes it through an operator."""
    if not kind.is_torch or function is accumulate:
        return [nullcontext()]
    from freed_calls import Watching

    return [nullcontext(), Watching()]


class Series:
    """As that of pandas, it is no array, and has no DLPack."""

    def __init__(self, numbers: Any) -> None:
        self.shape = numbers.shape


@pytest.mark.parametrize(("function", "name"), ARRAYS)
def test_a_series(kind: Kind, function: Call, name: str) -> None:
    for way in ways(kind, function):
        with way, pytest.raises(TypeError, match=f"^{name} is of <class .*Series'>: it must be [^.]*(\\.\\w+'>)?$"):
            called(kind, function, **{name: Series(CALLS[function][name])})


@pytest.mark.only("numpy")
@pytest.mark.parametrize(("function", "name"), [each for each in FIRSTS if each.values[0] not in (merge, token_mask)])
def test_a_list(kind: Kind, function: Call, name: str) -> None:
    with pytest.raises(TypeError, match=f"^{name} is of <class 'list'>: it must be an array of torch, NumPy or CuPy$"):
        called(kind, function, **{name: CALLS[function][name].tolist()})


def test_a_part_that_is_a_list(kind: Kind) -> None:
    values, ids = [kind.put(X[0]), X[1].tolist()], kind.put(IDS)
    with pytest.raises(TypeError, match=r"values holds a <class 'list'>: all its parts must be of <[^>]*>$"):
        merge(values, ids, 1, largest=True)


@pytest.mark.only("torch", "torch-cuda")
def test_an_array_of_another_framework(kind: Kind) -> None:
    for x, lengths in [(kind.put(X), EACH), (X, kind.put(EACH))]:
        with pytest.raises(TypeError, match=f"^lengths is of {type(lengths)}: it must be of {type(x)}$"):
            topk(x, 1, lengths=lengths)


@pytest.mark.only("numpy")
@pytest.mark.parametrize("dtype", ["object", "datetime64[D]", "timedelta64[s]", "longdouble", ">i4"])
@pytest.mark.parametrize(("function", "name"), ARRAYS)
def test_a_dtype_that_only_numpy_has(kind: Kind, function: Call, name: str, dtype: str) -> None:
    usual = CALLS[function][name]
    odd = usual.astype("int64").astype(dtype)
    # The functions that look at the dtype themselves raise the first.
    error = TypeError if name in ("allowed", "tokens", "padding", "mask") else BufferError
    with pytest.raises(error, match=f"^{name} has the dtype {re.escape(str(odd.dtype))}") as refusal:
        called(kind, function, **{name: odd})
    assert not re.search("DLPack|Pass", str(refusal.value))


@pytest.mark.only("numpy")
def test_no_object_is_looked_at_to_word_a_refusal() -> None:
    x = np.broadcast_to(np.array(1, object), (2**40,))
    with pytest.raises(BufferError, match=r"^x has the dtype object"):
        topk(x, 1)


@pytest.mark.only("numpy")
def test_records() -> None:
    records = np.array([(1, 0), (9, 0)], [("score", "f4"), ("flag", "u1")])
    with pytest.raises(BufferError, match=r"x has the dtype .*score.*, which cannot be read"):
        topk(records, 1)
    with pytest.raises(BufferError, match=r"x has strides that are no whole elements"):
        topk(records["score"], 1)


@pytest.mark.only("numpy", "torch", "torch-cuda", "cupy")
@pytest.mark.parametrize(
    ("function", "name", "dtype", "required"),
    [
        *[(each, "logits", "float64", "float32, float16 or bfloat16") for each in (sample, filter_logits, route)],
        (topk, "lengths", "float32", "an integer dtype"),
        (merge, "ids", "int16", "int64, int32 or uint32"),
        (merge, "id_offsets", "float64", "an integer dtype other than uint64"),
        (route, "padding", "int64", "bool"),
        (pack_mask, "allowed", "uint8", "bool"),
        (pack_mask, "allowed", "float32", "bool"),
        (sample, "seed", "float32", "an integer dtype"),
        (topk, "mask", "float32", "bool. Words of 32 keys may also be int32 or uint32"),
        (token_mask, "tokens", "float32", "an integer dtype"),
    ],
)
def test_another_dtype(kind: Kind, function: Call, name: str, dtype: str, required: str) -> None:
    given = kind.put(CALLS[function][name], dtype)
    for way in ways(kind, function):
        with way, pytest.raises(TypeError, match=rf"^{name} has the dtype .*{dtype}: it must be {required}$"):
            called(kind, function, **{name: given})


@pytest.mark.only("numpy", "torch")
@pytest.mark.parametrize("dtype", ["bool", "complex64"])
def test_keys_without_an_order(kind: Kind, dtype: str) -> None:
    with pytest.raises(TypeError, match=r"float64 or an integer dtype$"):
        topk(kind.put(X[0], dtype), 1)


SCORES = np.random.default_rng(0).permutation(2 * 3 * 4 * 5).reshape(2, 3, 4, 5).astype("float32")
FOR_ROWS: dict[str, Callable[[Any, Any], Any]] = {
    "lengths": lambda x, each: topk(x, 2, lengths=each),
    "index_offsets": lambda x, each: topk(x, 2, index_offsets=each),
    "ks": lambda x, each: sparsify(x, 2, ks=each),
    "seed": lambda x, each: sample(x, seed=each, position=0, temperature=99.0),
    "temperature": lambda x, each: filter_logits(x, temperature=each, min_p=1e-9),
}


@pytest.mark.only("numpy", "torch", "torch-cuda", "cupy")
@pytest.mark.parametrize("name", FOR_ROWS)
@pytest.mark.parametrize("shape", [(2, 1, 1), (2,), (2, 1, 1, 1)], ids=str)
def test_a_number_for_each_sequence(kind: Kind, name: str, shape: tuple[int, ...]) -> None:
    for given in (kind.put(EACH.reshape(shape)), EACH.reshape(shape).tolist()):
        with pytest.raises(ValueError, match=rf"^{name} has the shape .*: it must be \[2, 3, 4\]$"):
            FOR_ROWS[name](kind.put(SCORES), given)


def test_a_k_above_the_length(kind: Kind) -> None:
    x, limit = kind.put(np.ones((3, 2))), "^k is 5: it must be at most 2, the length of a row"
    for way in ways(kind, topk):
        for options in ({}, {"by_magnitude": True}):
            with way, pytest.raises(ValueError, match=rf"{limit}\. select takes a larger k, and pads"):
                topk(x, 5, **options)
        with way, pytest.raises(ValueError, match=f"{limit}$"):
            sparsify(x, 5)
    assert kind.get(select(x, 5).indices).tolist() == [[0, 1, -1, -1, -1]] * 3


@pytest.mark.only("torch")
def test_a_trace_has_the_same_words(kind: Kind) -> None:
    for call in [
        lambda x: topk(x, 5),
        lambda x: topk(x, -1),
        lambda x: topk(x, 1, 2),
        lambda x: sparsify(x, 5),
    ]:
        texts = set()
        for device in ("cpu", "meta"):
            with pytest.raises((ValueError, IndexError)) as refusal:
                call(kind.put(X).to(device))
            texts.add(str(refusal.value))
        assert len(texts) == 1


def test_a_missing_argument(kind: Kind) -> None:
    x, ids = kind.put(X), kind.put(IDS)
    for way in ways(kind, topk):
        for name, call in [
            ("k", lambda: topk(x)),
            ("k", lambda: plan(x)),
            ("x", lambda: topk(k=1)),
            ("logits", lambda: route(None, 1, activation="identity")),
            ("k", lambda: merge(x, ids, largest=True)),
            ("k", lambda: merge([(x, ids)], largest=True)),
            ("ids", lambda: merge([x, x], 1, largest=True, id_offsets=0)),
            ("ids", lambda: merge(x, k=1, largest=True)),
        ]:
            with way, pytest.raises(TypeError, match=f"^{name} is missing"):
                call()


@pytest.mark.parametrize("function", [each for each in CALLS if "k" in CALLS[each]])
def test_a_k_for_each_row(kind: Kind, function: Call) -> None:
    has_ks = function not in (route, merge, accumulate)
    for way in ways(kind, function):
        for k in ([1, 2], kind.put(EACH), Series(EACH)):
            with way, pytest.raises(TypeError, match=r"^k is of") as refusal:
                called(kind, function, k=k)
            assert ("pass them as ks" in str(refusal.value)) == has_ks


@pytest.mark.parametrize("function", [sample, filter_logits])
@pytest.mark.parametrize("k", [-1, 0])
def test_a_top_k_that_servers_take_for_off(kind: Kind, function: Call, k: int) -> None:
    for way in ways(kind, function):
        with way:
            results = [called(kind, function, k=each) for each in (k, None)]
        found, wanted = (kind.get(each.tokens if function is sample else each).tolist() for each in results)
        assert found == wanted


GRID = np.array([[1, 1, 1], [1, 9, 1]])
KEYS = np.ones((2, 3, 4), "float32")
PAGES = {"page_table": np.ones((2, 3, 1), int), "page_size": 4}


@pytest.mark.only("numpy")
@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda: topk(KEYS, 1, lengths=GRID), "lengths[1, 1] is 9: it must be from 0 to 4"),
        (lambda: topk(KEYS.swapaxes(1, 2), 1, 1, lengths=GRID), "lengths[1, 1] is 9"),
        (lambda: topk(KEYS[0, 0], 1, lengths=np.array(9)), "lengths is 9"),
        (lambda: topk(X, 1, lengths=[9], next_n=2), "the length of row 0 is 8"),
        (lambda: topk(KEYS, 1, starts=GRID, ends=GRID + 1), "row [1, 1] begins at 9 and ends at 10"),
        (lambda: topk(X[0], 1, begins=[0, 1], ends=[1, 5]), "row 1 begins at 1 and ends at 5"),
        (lambda: topk(X[0], 1, offsets=[0, 1, 4], max_length=2), "the length of row 1 is 3"),
        (lambda: topk(X[0], 1, offsets=[0, 4], max_length=2**31), "max_length, or the length of a row, is"),
        (lambda: topk(X[0], 1, offsets=[0, 5]), "offsets[1] is 5: it must be from 0 to 4"),
        (lambda: topk(X[0], 1, offsets=[0, 3, 2]), "offsets[1] is 3 and offsets[2] is 2"),
        (lambda: topk(KEYS, 1, ks=GRID), "ks[1, 1] is 9: it must be from 0 to 1"),
        (lambda: sparsify(KEYS, 1, ks=GRID), "ks[1, 1] is 9"),
        (lambda: topk_packed(X[0], 1, offsets=[0, 1, 4], ks=[1, -1]), "ks[1] is -1"),
        (lambda: topk(KEYS, 1, mask=X > 0, mask_rows=GRID), "mask_rows[1, 1] is 9"),
        (lambda: topk(KEYS, 1, page_table=IDS, page_size=1, page_rows=GRID), "page_rows[1, 1] is 9"),
        (lambda: topk(KEYS, 1, index_offsets=GRID - 1, **PAGES), "with its index_offsets, an index of row [1, 1]"),
        (lambda: topk(X, 1, index_offsets=2**31, index_dtype="int32"), "after index_offsets and page_table, an index"),
        (lambda: sample(KEYS, top_p=GRID, **DRAW), "top_p[1, 1] is 9: it must be from 0 to 1"),
        (lambda: filter_logits(KEYS, min_p=GRID), "min_p[1, 1] is 9"),
        (lambda: filter_logits(X, temperature=[1, -1]), "temperature[1] is -1"),
        (lambda: route(X, 5, activation="identity"), "k is 5: it must be at most 4, since"),
        (lambda: route(X, 1, activation="identity", groups=5, best_groups=1), "groups is 5"),
        (lambda: route(X, 1, activation="identity", groups=2, best_groups=3), "best_groups is 3"),
        (lambda: merge(X, IDS, 1, id_offsets=[2**63 - 1, 0], largest=True), "an id with its offset is"),
        (lambda: topk(np.broadcast_to(X[0], (2**31, 4)), 0), "2147483648 rows are too many"),
    ],
)
def test_the_librarys_refusals_name_the_arguments_of_python(call: Call, text: str) -> None:
    with pytest.raises(ValueError, match=f"^{re.escape(text)}"):
        call()


def test_a_plan(kind: Kind) -> None:
    x = kind.put(np.ones((2, 5000), "float32"))
    ragged = {"offsets": [0, 9, 5000]}
    for text in [plan(x, 0), plan(x, 5), plan(x, 2000), plan(x, 5000), plan(x, 1, 0), plan(x[0], 5, **ragged)]:
        assert not re.search(r"environment|delegates|worker|\bsegments?\b|\.\.=|::|\bf32\b", text)
    assert plan(x, 5).startswith("request   5 largest of 2 rows of up to 5000 keys, float32\n")


@pytest.mark.only("numpy")
def test_an_import_of_the_sources(tmp_path: Path) -> None:
    sources = tmp_path / "cluster_topk"
    shutil.copytree(Path(cluster_topk.__file__).parent, sources, ignore=shutil.ignore_patterns("*.so", "*.pyd"))
    done = python("-c", "import cluster_topk", PYTHONPATH=os.pathsep.join([str(tmp_path), *sys.path]))
    assert f"ImportError: {sources} has only the sources of cluster_topk, and they hide the installed" in done.stderr
    assert "circular" not in done.stderr
