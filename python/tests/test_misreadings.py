"""Tests that an ambiguous call is rejected, instead of being read in a way that the caller may not have meant."""

import numpy as np
import pytest
from oracle import assert_same, expected, keys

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
from cluster_topk._frameworks import cached_framework

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
DRAW = {"seed": 0, "position": 0}
FILL = (-np.inf, -1)


def test_booleans_belong_to_the_elements_of_ragged_rows(kind):
    x, mask = kind.put([1, 2, 3, 4], "float32"), kind.put([True, True, True, False])
    assert kind.get(topk(x, 1, offsets=[0, 2, 4], mask=mask).values).tolist() == [[2], [3]]
    assert kind.get(topk(x, 1, offsets=kind.put([0]), mask=mask).values).shape == (0, 1)
    assert kind.get(topk(x, 1, offsets=[2, 2], mask=[True] * 4).indices).tolist() == [[-1]]
    assert kind.get(topk(x, 1, starts=kind.put(1), ends=kind.put(4), mask=mask).indices).tolist() == [1]


@pytest.mark.parametrize("form", ["offsets", "bounded", "windows", "starts", "one row", "columns"])
def test_booleans_of_rows_that_begin_anywhere(kind, form):
    cuts, allowed = np.array([0, 31, 32, 32, 97, 160]), np.random.default_rng(1).random((5, 160)) < 0.5
    x, begins, ends = keys((5, 160)), cuts[:-1], cuts[1:]
    if form in ("offsets", "bounded", "windows", "one row"):
        x, allowed = np.tile(x[0], (5, 1)), np.tile(allowed[0], (5, 1))
    given, options = {
        "offsets": (x[0], {"offsets": cuts, "mask": allowed[0]}),
        "bounded": (x[0], {"offsets": cuts.tolist(), "max_length": 65, "mask": allowed[0]}),
        "windows": (x[0], {"begins": begins.astype("uint8"), "ends": ends.astype("int32"), "mask": allowed[0]}),
        "starts": (x, {"starts": begins, "ends": ends, "mask": allowed}),
        "one row": (x, {"starts": begins, "lengths": ends - begins, "mask": allowed[0]}),
        "columns": (x.T, {"dim": 0, "starts": begins, "ends": ends, "mask": allowed.T}),
    }[form]
    rows = zip(x, allowed, map(slice, begins, ends), strict=True)
    wanted = [expected(row[cut], 40, allowed=flags[cut], fill=FILL)[1].tolist() for row, flags, cut in rows]
    found = kind.get(select(kind.put(given), 40, **kind.put_all(options)).indices)
    assert (found.T if form == "columns" else found).tolist() == wanted


@pytest.mark.only("emulated")
@pytest.mark.parametrize("max_length", [None, 3])
def test_booleans_of_ragged_rows_in_a_graph(kind, max_length):
    x = kind.put([1, 2, 3, 4], "float32")
    options = {"offsets": kind.put([0, 2, 4]), "mask": kind.put([True, True, True, False])}
    topk(x, 1, max_length=max_length, **options)
    with kind.xp.graph() as replay:
        values = topk(x, 1, max_length=max_length, **options).values
    options["offsets"].set([0, 1, 4])
    replay()
    assert values.get().tolist() == [[1], [3]]


SQUARE = {"dim": 0, "mask": [True, False]}
# Ambiguous calls on the keys of `two_rows`, each with its expected exception type and message.
REFUSED = {
    "ids": (lambda x: topk(x[0], 2, mask=[3, 7]), TypeError, "token_mask"),
    "ids of sample": (lambda x: sample(x, 1, mask=[3, 7], **DRAW), TypeError, "token_mask"),
    "ids of a filter": (lambda x: filter_logits(x, 1, mask=[3, 7]), TypeError, "token_mask"),
    "ids of sparsify": (lambda x: sparsify(x, 1, None, mask=[3, 7, 9]), TypeError, "token_mask"),
    "words in a list": (lambda x: topk(x, 1, mask=[2**20, 7]), TypeError, "Words must be an array"),
    "survivors": (
        lambda x: topk(x, 1, mask=sample(x, 3, survivors=True, **DRAW).survivors),
        ValueError,
        r"rows of 40 keys must have 2 each\. Of wider words pass the slice mask\[\.\.\., :2\]$",
    ),
    "words of a whole row": (lambda x: topk(x[:, 32:], 1, mask=pack_mask(x >= 0)), ValueError, "must have 1 each"),
    "words of a chunk": (
        lambda x: topk(x, 1, lengths=[3, 3], mask=pack_mask(x[:, :32] >= 0)),
        ValueError,
        "must have 2 each",
    ),
    "square": (lambda x: topk(x[:, :2], 1, **SQUARE), ValueError, r"\[2, 1\] to lie along dim, or \[1, 2\]"),
    "square of sparsify": (lambda x: sparsify(x[:, :2], 1, **SQUARE), ValueError, "fits both dim and the last"),
    "axis and dim": (lambda x: topk(x, 1, 0, axis=1), TypeError, "dim and axis"),
    "groups": (lambda x: route(x[0, :4], 2, activation="identity", groups=2), ValueError, "needs best_groups"),
    "ks": (lambda x: topk(x, 1, ks=[True, False]), TypeError, "ks is a list .* it holds a <class 'bool'>"),
    "lengths": (lambda x: topk(x, 1, lengths=[True, 3]), TypeError, "lengths is a list .*bool"),
    "ks of sample": (lambda x: sample(x, ks=[True, False], **DRAW), TypeError, "ks is a list .*bool"),
    "id_offsets": (
        lambda x: merge([topk(x, 1)], 1, id_offsets=[True], largest=True),
        TypeError,
        "id_offsets is a list .*bool",
    ),
    "bias": (lambda x: route(x[0, :2], 1, activation="identity", bias=[False, True]), TypeError, "bias is .*bool"),
    "temperature": (lambda x: sample(x, temperature=True, **DRAW), TypeError, "temperature .* not a bool"),
    "fill_value": (lambda x: select(x, 50, fill_value=False), TypeError, "fill_value .* not a bool"),
    "weight_sum": (lambda x: route(x, 1, activation="softmax", weight_sum=True), TypeError, "not a bool"),
}


def two_rows(kind):
    return kind.put(np.arange(80).reshape(2, 40), "float32")


@pytest.mark.parametrize("name", REFUSED)
def test_a_guess_is_refused(kind, name):
    call, error, message = REFUSED[name]
    with pytest.raises(error, match=message):
        call(two_rows(kind))


def test_no_form_of_a_bool_is_a_number(kind):
    x = two_rows(kind)
    for flag in (True, np.True_, kind.put(True)):
        for call in [
            lambda flag: topk(x, flag),
            lambda flag: topk(x, 1, flag),
            lambda flag: topk(x, 1, always_first=flag),
            lambda flag: topk(x, 1, lengths=[flag, 2]),
            lambda flag: select(x, 50, fill_value=flag),
            lambda flag: sample(x, seed=flag, position=0),
            lambda flag: filter_logits(x, top_p=flag),
            lambda flag: filter_logits(x, min_p=[flag, 0.5]),
            lambda flag: route(x, 1, activation="softmax", weight_factor=flag),
        ]:
            with pytest.raises(TypeError, match=r"bool|it holds a"):
                call(flag)


def test_a_list_of_integers_has_no_array_of_floats(kind):
    with pytest.raises(TypeError, match="lengths is a list that does not make an array of int64"):
        topk(two_rows(kind), 1, lengths=[np.array(1.9), 2])


def test_the_axis_none_flattens(kind):
    x = keys((3, 40))
    allowed = np.random.default_rng(0).random(40) < 0.5
    for function in (topk, select):
        assert_same(kind, function(kind.put(x), 5, axis=None)[:2], expected(x.ravel(), 5))
        for mask in (allowed, np.tile(allowed, (3, 1)), np.tile(allowed, 3)):
            found = function(kind.put(x), 5, axis=None, mask=kind.put(mask)).indices
            assert kind.get(found).tolist() == expected(x.ravel(), 5, allowed=np.tile(allowed, 3))[1].tolist()
    assert "of up to 120 keys" in plan(kind.put(x), 5, axis=None)


@pytest.mark.parametrize("function", [topk, select])
def test_none_as_dim_flattens_and_as_axis_leaves_a_dim_alone(kind, function):
    x = np.float32([[1, 9, 3], [7, 2, 8]])
    assert kind.get(function(kind.put(x), 2, dim=None).indices).tolist() == [1, 5]
    assert kind.get(function(kind.put(x), 2, None, mask=kind.put(x < 9)).indices).tolist() == [5, 3]
    assert kind.get(function(kind.put(x), 1, dim=1, axis=None).indices).tolist() == [[1], [2]]
    assert kind.get(function(kind.put(x), 1, dim=0, axis=None).indices).tolist() == [[1, 0, 1]]
    assert "of up to 6 keys" in plan(kind.put(x), 2, dim=None)


@pytest.mark.parametrize("allowed", [False, True])
@pytest.mark.parametrize("length", [0, 31, 64, 70])
def test_the_mask_of_a_list_of_tokens_serves_any_keys(kind, allowed, length):
    tokens, x = [[0, 31, 69, -1], [np.int32(5), 63, 5, 99]], keys((2, length), "float32")
    flags = np.array([np.isin(np.arange(length), row) for row in tokens]).reshape(2, length) == allowed
    mask = token_mask(tokens, length, allowed=allowed)
    assert mask == token_mask(np.array(tokens), length, allowed=allowed).tolist()
    assert mask[1] == token_mask([5, 63], length, allowed=allowed)
    found = select(kind.put(x), 3, mask=mask).indices
    assert kind.get(found).tolist() == select(x, 3, mask=flags).indices.tolist()
    with pytest.raises(ValueError, match="mask holds words"):
        select(kind.put(x), 3, mask=mask, starts=[0, 0], lengths=[0, 0])


def test_an_integer_of_numpy_is_a_dim_and_the_offset_0(kind):
    square = kind.put([[0, 1], [2, 3]], "float32")
    for function in (topk, sparsify):
        with pytest.raises(ValueError, match="not the last dimension"):
            function(square, 1, np.int64(0), mask=pack_mask(kind.put(np.eye(2) > 0)))
    merged = merge([topk(square, 1)] * 2, 1, largest=True, id_offsets=np.int64(0))
    assert kind.get(merged.indices).tolist() == [[1], [1]]


def test_both_forms_of_a_mask_for_a_square_array(kind):
    x, allowed = kind.put([[1, 2], [3, 4]]), np.array([True, False])
    assert kind.get(topk(x, 1, 0, mask=kind.put(allowed[:, None])).indices).tolist() == [[0, 0]]
    assert kind.get(topk(x, 1, 0, mask=kind.put(allowed[None, :])).indices).tolist() == [[1, -1]]


def test_a_list_of_arrays_of_booleans_is_their_stack(kind):
    x, allowed = keys((2, 40)), np.random.default_rng(0).random((2, 40)) < 0.5
    wanted = [expected(row, 3, allowed=flags)[1].tolist() for row, flags in zip(x, allowed, strict=True)]
    for mask in ([*map(kind.put, allowed)], (kind.put(allowed[0]), allowed[1].tolist())):
        assert kind.get(topk(kind.put(x), 3, mask=mask).indices).tolist() == wanted
    with pytest.raises(ValueError, match="parts differ in shape"):
        topk(kind.put(x), 3, mask=[kind.put(allowed[0]), kind.put(allowed[1, :9])])
    with pytest.raises(TypeError, match=r"a part of mask has the dtype .*int32: it must be bool"):
        topk(kind.put(x), 3, mask=[kind.put([1, 1], "int32")] * 2)


def test_words_never_select_other_keys_than_their_booleans(kind):
    x, allowed = kind.put(np.arange(8), "float32"), kind.put(np.arange(8) < 6)
    square, below_diagonal = kind.put(np.arange(4).reshape(2, 2), "float32"), kind.put(np.tri(2, dtype=bool))
    for function, given, mask, options, values in [
        (topk, x[None], allowed, {"starts": [4], "lengths": [4]}, [[5, 4]]),
        (topk, x[None], allowed[None], {"starts": [4], "ends": [8]}, [[5, 4]]),
        (topk, x, allowed, {"offsets": [0, 4, 8]}, [[3, 2], [5, 4]]),
        (select, x, allowed, {"begins": [4], "ends": [8]}, [[5, 4]]),
        (topk_packed, x, allowed, {"offsets": [0, 4, 8]}, [3, 2, 5, 4]),
        (topk, square, below_diagonal, {"dim": 0}, [[2, 3], [0, -np.inf]]),
    ]:
        assert kind.get(function(given, 2, mask=mask, **options).values).tolist() == values
        with pytest.raises(ValueError, match=r"mask holds words.* pass booleans"):
            function(given, 2, mask=pack_mask(mask), **options)
    for function in (sparsify, plan):
        with pytest.raises(ValueError, match="mask holds words"):
            function(square, 1, 0, mask=pack_mask(below_diagonal))


@pytest.mark.parametrize("width", [1, 3])
def test_the_words_of_rows_that_begin_anywhere_have_any_width(kind, width):
    x, cuts = kind.put(np.arange(80), "float32"), kind.put([0, 30, 50, 80])
    words = kind.put([[3] + [0] * (width - 1)] * 3, "int32")
    for function in (topk, topk_packed):
        assert kind.get(function(x, 1, offsets=cuts, mask=words).values).ravel().tolist() == [1, 31, 51]
    assert kind.get(topk(x, 1, offsets=cuts, mask=words[0], mask_rows=[0, -1, 0]).values).tolist() == [[1], [49], [51]]
    assert kind.get(topk(x[None], 1, starts=[30], lengths=[9], mask=words, mask_rows=[2]).values).tolist() == [[31]]


def test_the_width_of_words_bounds_a_row(kind):
    x, cuts, words = kind.put(np.arange(80), "float32"), kind.put([0, 80]), kind.put([[-1]], "int32")
    for function, options in [(topk, {"always_last": 1}), (topk, {"mask_rows": [-1]}), (topk_packed, {})]:
        if kind.device == "cuda":
            assert kind.get(function(x, 1, offsets=cuts, mask=words, **options).values).ravel().tolist() == [31]
        else:
            with pytest.raises(ValueError, match="mask is too short"):
                function(x, 1, offsets=cuts, mask=words, **options)


@pytest.mark.only("emulated")
def test_words_of_ragged_rows_in_a_graph(kind):
    x, options = (
        kind.put(np.arange(80), "float32"),
        {"offsets": kind.put([0, 30, 50]), "mask": kind.put([[3], [4]], "int32")},
    )
    topk(x, 1, **options)
    with kind.xp.graph() as replay:
        values = topk(x, 1, **options).values
    options["offsets"].set([10, 20, 80])
    replay()
    assert values.get().tolist() == [[11], [22]]


@pytest.mark.parametrize("row_map", [None, [2, 0, 2]], ids=str)
def test_a_slice_of_wider_words_is_read_in_place(kind, row_map, monkeypatch):
    x, allowed = np.random.default_rng(1).random((3, 70), "float32"), np.random.default_rng(0).random((3, 192)) < 0.3
    given, words = kind.put(x), pack_mask(kind.put(allowed))[:, 3:]
    flags = allowed[row_map or [0, 1, 2], 96:166]
    wanted = [expected(row, 4, allowed=own)[1].tolist() for row, own in zip(x, flags, strict=True)]
    monkeypatch.setattr(type(cached_framework("x", given)), "converted", None)
    assert kind.get(topk(given, 4, mask=words, mask_rows=row_map).indices).tolist() == wanted
    if row_map is None:
        assert kind.get(sample(given, 1, mask=words, **DRAW).tokens).tolist() == [row[0] for row in wanted]
        assert kind.get(Accumulator(4).add(given, mask=words).indices).tolist() == wanted
        for kept in (
            kind.get(sparsify(given, 4, mask=words, flags=True)),
            kind.get(filter_logits(given, 4, mask=words)) > -np.inf,
        ):
            assert [row.nonzero()[0].tolist() for row in kept] == [*map(sorted, wanted)]


@pytest.mark.parametrize("first_has_ids", [False, True])
def test_all_chunks_have_ids_or_none(kind, first_has_ids):
    x, ids, best = kind.put([5, 9]), kind.put([2, 3]), Accumulator(2)
    best.add(x[:0])
    with pytest.raises(ValueError, match="mask"):
        best.add(x, ids=None if first_has_ids else ids, mask=[True] * 3)
    before = kind.lists(best.add(x, ids=ids if first_has_ids else None))
    with pytest.raises(ValueError, match="all chunks must have ids, or none"):
        best.add(x, ids=None if first_has_ids else ids)
    assert kind.lists(best.add(x[:0], ids=None if first_has_ids else ids[:0])) == before


@pytest.mark.parametrize("form", ["lengths", "ends", "offsets", "index_offsets", "offsets of rows", "both", "negative"])
def test_no_slot_of_a_narrow_page_table_comes_twice(kind, form):
    x, table = np.arange(16, dtype="float32"), {"page_table": kind.put([[5, 2]]), "page_size": 2}
    given, options, slots = {
        "lengths": (x[None], {"lengths": np.array([9])}, [5, 4, 11, 10]),
        "ends": (x[None], {"starts": np.array([3]), "ends": np.array([12])}, [5, 4, 11, 10]),
        "offsets": (x, {"offsets": np.array([3, 12])}, [5, 4, 11, 10]),
        "index_offsets": (x[None], {"lengths": np.array([9]), "index_offsets": 1}, [5, 4, 11, -1]),
        "offsets of rows": (x[None], {"lengths": np.array([9]), "index_offsets": np.array([1])}, [5, 4, 11, -1]),
        "both": (x, {"begins": np.array([3]), "ends": np.array([12]), "index_offsets": np.array([2])}, [5, 4, -1, -1]),
        "negative": (
            x,
            {"begins": np.array([-3]), "ends": np.array([3]), "index_offsets": np.array([0])},
            [4, 11, 10, -1],
        ),
    }[form]
    lists = {name: np.asarray(value).tolist() for name, value in options.items()}
    for known in [lists] if kind.device == "cuda" else [lists, kind.put_all(options)]:
        with pytest.raises(ValueError, match="begins at -3" if form == "negative" else "page_table"):
            topk(kind.put(given), 4, **known, **table)
    if kind.device == "cuda":
        assert kind.get(topk(kind.put(given), 4, **kind.put_all(options), **table).indices).tolist() == [slots]


@pytest.mark.parametrize("end", [2**63, 2**64 - 1])
def test_an_unsigned_end_does_not_wrap_around(kind, end):
    x, rows = kind.put([1, 9, 3], "float32"), {"begins": kind.put([0]), "ends": kind.put([end], "uint64")}
    if kind.device == "cuda":
        # As for any end beyond the keys that only the GPU knows.
        assert kind.get(topk(x, 1, **rows).indices).tolist() == [[1]]
        assert kind.get(topk(x, 1, **rows, mask=kind.put([True, False, True])).indices).tolist() == [[2]]
        return
    for mask in (None, [True] * 3, kind.put([[7]], "int32")):
        with pytest.raises(ValueError, match=f"row 0 begins at 0 and ends at {end}"):
            topk(x, 1, **rows, mask=mask)
    with pytest.raises(ValueError, match="ends"):
        topk(x, 1, begins=[0], ends=[np.uint64(end)])


class Index:
    """An integer that is nothing else."""

    def __init__(self, value):
        self.value = value

    def __index__(self):
        return self.value


@pytest.mark.parametrize("form", ["NumPy's number", "array", "index"])
def test_every_form_of_a_number_acts_alike(kind, form):
    array = kind.put if kind.is_torch else np.array
    number = {"NumPy's number": np.int8, "array": array, "index": Index}[form]
    x = kind.put([9, 2, 2], "float32")
    assert kind.get(filter_logits(x, number(1), min_tokens_to_keep=2, keep_ties=True)).tolist() == [9, 2, 2]
    assert kind.get(filter_logits(x, 1, min_tokens_to_keep=number(2))).tolist() == [9, 2, -np.inf]
    if form != "index":  # no framework makes an array of these
        kept = filter_logits(x[None], ks=[number(1)], min_tokens_to_keep=2, keep_ties=True)
        assert kind.get(kept).tolist() == [[9, 2, 2]]
    if form != "array":  # that is one on the device of the logits
        assert kind.get(filter_logits(x, top_p=number(0))).tolist() == [9, -np.inf, -np.inf]
    assert kind.get(token_mask(kind.put([1]), number(3), allowed=True)).tolist() == [2]
    assert kind.get(filter_logits(x, number(0))).tolist() == [9, 2, 2]
    with pytest.raises(ValueError, match="best_groups"):
        route(x, 1, activation="identity", groups=number(3), group_score="best")


@pytest.mark.parametrize("flag", [True, False, [True]], ids=str)
def test_an_array_of_a_bool_is_no_number_of_tokens(kind, flag):
    array = kind.put if kind.is_torch else np.array
    with pytest.raises(TypeError, match=r"min_tokens_to_keep .*: it must be an integer"):
        filter_logits(kind.put([9, 2, 2], "float32"), 1, min_tokens_to_keep=array(flag))
