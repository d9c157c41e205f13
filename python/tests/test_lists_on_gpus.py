"""Tests Python lists as arguments of GPU calls.

The host can read a list, so such a call must give the same error or result as on the CPU.
"""

import io
import random
import re
from collections import Counter

import numpy as np
import pytest

from cluster_topk import filter_logits, log_softmax_topk, plan, sample, select, sparsify, topk, topk_packed

pytestmark = pytest.mark.only("emulated", "torch-cuda", "cupy")
X = np.arange(20, dtype="float32").reshape(2, 10)
PAGES = {"page_table": [[0, 1, 2], [3, 4, 5]], "page_size": 4}
WORDS = np.int32([[1], [2]])
# Invalid calls by name, each as the function, the keys, and the other arguments.
BAD = {
    "offsets that decrease": (topk, X[0], {"offsets": [0, 6, 3, 10]}),
    "an offset behind the keys": (topk, X[0], {"offsets": [0, 11]}),
    "a negative offset": (topk_packed, X[0], {"offsets": [-1, 5]}),
    "a ragged row above max_length": (topk_packed, X[0], {"offsets": [0, 2, 10], "max_length": 7}),
    "a size below the items": (topk_packed, X[0], {"offsets": [0, 1, 10], "size": 2}),
    "packed ks": (topk_packed, X[0], {"offsets": [0, 1, 10], "ks": [1, 3]}),
    "an end behind the keys": (topk, X[0], {"begins": [0, 1], "ends": [1, 11]}),
    "a negative begin": (topk, X[0], {"begins": [-1], "ends": [1]}),
    "lengths": (topk, X.reshape(2, 2, 5), {"lengths": [[1, 1], [6, 1]]}),
    "lengths above max_length": (select, X, {"lengths": [4, 5], "max_length": 4}),
    "next_n": (topk, X, {"lengths": [11], "next_n": 2}),
    "starts": (topk, X, {"starts": [0, 8], "lengths": [10, 3]}),
    "a negative start": (topk, X, {"starts": [0, -1], "ends": [10, 3]}),
    "ks": (topk, X, {"ks": [1, 3]}),
    "negative ks": (sparsify, X, {"ks": [-1, 1]}),
    "mask_rows": (topk, X, {"mask": WORDS, "mask_rows": [-1, 2]}),
    "page_rows": (topk, X, {**PAGES, "page_rows": [0, 7]}),
    "a narrow page table": (topk, X, {**PAGES, "page_size": 2, "lengths": [6, 7]}),
    "offsets behind the pages": (topk, X, {**PAGES, "index_offsets": [2, 3]}),
    "an offset above int32": (topk, X, {"index_offsets": [0, 2**31 - 3], "index_dtype": "int32"}),
    "a page above int32": (topk, X, {"page_table": [[0], [2**27]], "page_size": 16, "index_dtype": "int32"}),
    "offsets behind the pages, and a mask": (topk, X, {**PAGES, "index_offsets": 4, "mask": [False] * 10}),
    "offsets behind the pages, and -inf": (topk, X, {**PAGES, "index_offsets": 4, "skip_negative_infinity": True}),
    "a ragged row behind its pages": (
        topk,
        X[0],
        {**PAGES, "offsets": [0, 1, 10], "index_offsets": 4, "mask": X[0] < 2},
    ),
    "an offset above int32, and a mask": (
        topk,
        X,
        {"index_offsets": [0, 2**31 - 3], "index_dtype": "int32", "mask": X < 11},
    ),
    "an offset of NumPy": (topk, X, {**PAGES, "lengths": [10, 10], "index_offsets": np.int64(4)}),
    "too few words": (topk, np.zeros(80, "float32"), {"offsets": [0, 40, 80], "mask": WORDS}),
    "too few words to pack": (topk_packed, np.zeros(80, "float32"), {"offsets": [0, 40, 80], "mask": WORDS}),
    "top_p": (sample, X, {"top_p": [95, 95], "seed": 0, "position": 0}),
    "min_p": (filter_logits, X, {"min_p": [0.5, 1.5]}),
    "temperature": (filter_logits, X, {"temperature": [1, -1]}),
    "the temperature of a log-softmax": (log_softmax_topk, X, {"temperature": [1, -1]}),
}


def on_kind(kind, options):
    """Returns `options` with their arrays and their `index_dtype` converted to `kind`."""
    dtype = {"index_dtype": kind.dtype(options["index_dtype"])} if "index_dtype" in options else {}
    return kind.put_all(options) | dtype


def refusal_of_the_cpu(name):
    """Returns the error message that the call `BAD[name]` gives on the CPU."""
    function, x, options = BAD[name]
    with pytest.raises(ValueError, match=": ") as refusal:
        function(x, 2, **options)
    return str(refusal.value)


@pytest.mark.parametrize("name", BAD)
def test_a_bad_list_gets_the_error_of_the_cpu(kind, name):
    function, x, options = BAD[name]
    with pytest.raises(ValueError, match=": ") as refusal:
        function(kind.put(x), 2, **on_kind(kind, options))
    assert str(refusal.value) == refusal_of_the_cpu(name)


@pytest.mark.parametrize("keep_ties", [False, True])
def test_ks_above_max_k_with_a_minimum_of_tokens(kind, keep_ties):
    options = {"ks": [1, 7], "min_tokens_to_keep": 2, "keep_ties": keep_ties}
    with pytest.raises(ValueError, match=r"^ks\[1\] is 7"):
        filter_logits(kind.put(X), max_k=5, **options)
    np.testing.assert_array_equal(
        kind.get(filter_logits(kind.put(X), max_k=7, **options)), filter_logits(X, max_k=7, **options)
    )


def test_arrays_of_the_host_in_a_list(kind):
    with pytest.raises(ValueError, match=r"^lengths\[0, 1\] is 11"):
        topk(kind.put(X[None]), 2, lengths=[np.array([1, 11])])


def test_a_bad_list_beside_an_array(kind):
    x, two = kind.put(X), kind.put([1, 2])
    for keys, options, entry in [
        (x, {"starts": [0, 11], "lengths": two}, "starts"),
        (x, {"starts": two, "ends": [3, 11]}, "ends"),
        (x, {"starts": two, "lengths": [3, 11]}, "lengths"),
        (x, {"lengths": two, "ks": [0, 3]}, "ks"),
    ]:
        with pytest.raises(ValueError, match=rf"^{entry}\[1\] is"):
            topk(keys, 2, **options)


def test_raw_indices_give_the_indices_their_dtype(kind):
    with pytest.raises(ValueError, match="which the dtype of the indices holds"):
        select(kind.put(X), 1, index_offsets=[0, 2**31 - 3], raw_indices=kind.put([[0], [0]], "int32"))


def test_a_list_beside_an_array_that_may_make_it_right(kind):
    x, empty = kind.put(X), kind.put([1, 0])
    for keys, options in [
        (x[0], {"begins": kind.put([1, 2]), "ends": [3, -1]}),
        (x[0], {"begins": kind.put([1, 12]), "ends": [3, 11]}),
        (x, {"starts": kind.put([1, 2]), "ends": [3, -1]}),
        (x, {"lengths": empty, "page_rows": [0, -1], **PAGES}),
    ]:
        assert kind.get(topk(keys, 1, **options).indices).tolist()[1] == [-1]


def random_options(draw):
    """The keys, and options whose numbers are in lists."""

    def numbers(least, most, count=2):
        return [draw.randint(least, most) for _ in range(count)]

    form = draw.choice(["whole", "lengths", "next_n", "starts", "ends", "offsets", "windows"])
    options = {
        "whole": {},
        "lengths": {"lengths": numbers(-2, 11)},
        "next_n": {"lengths": numbers(-1, 12, 1), "next_n": 2},
        "starts": {"starts": numbers(-1, 7), "lengths": numbers(-1, 6)},
        "ends": {"starts": numbers(-1, 11), "ends": numbers(-1, 11)},
        "offsets": {"offsets": sorted(numbers(-1, 11, 3), reverse=draw.random() < 0.1)},
        "windows": {"begins": numbers(-1, 12), "ends": numbers(-1, 11)},
    }[form]
    x = X[0] if form in ("offsets", "windows") else X
    pages = {
        "page_table": [[*numbers(0, 9, 2), draw.choice([1, 2**29])] for _ in range(2)],
        "page_size": draw.randint(3, 4),
    }
    near = draw.choice([0, 0, 2**31 - 6])
    further = [
        {"max_length": draw.randint(5, 10)} if options else {},
        {"ks": numbers(0, 2) if draw.random() < 0.8 else numbers(-1, 3)},
        draw.choice([{"mask": np.int32([[0x155], [0]]), "mask_rows": numbers(-2, 2)}, {"mask": (x % 3 == 0).tolist()}]),
        {"skip_negative_infinity": True},
        pages | ({"page_rows": numbers(0, 2)} if draw.random() < 0.5 else {}),
        {"index_offsets": draw.choice([numbers(near - 1, near + 3), near + draw.randint(-1, 3)])},
        {"index_dtype": "int32"},
    ]
    for each in further:
        options |= each if draw.random() < 0.4 else {}
    return x, options


def outcome(x, options):
    try:
        return topk(x, 2, **options).indices.tolist()
    except ValueError as refusal:
        return str(refusal)


def test_random_calls_fare_as_on_the_cpu_wherever_the_host_has_the_numbers(kind):
    draw, seen = random.Random(0), Counter()
    for _ in range(1500):
        x, options = random_options(draw)
        wanted = outcome(x, options)
        arrays = {
            name: np.array(each) for name, each in options.items() if isinstance(each, list) and draw.random() < 0.25
        }
        found = outcome(kind.put(x), on_kind(kind, options | arrays))
        has_the_numbers, is_refused = set(arrays) <= {"mask"}, isinstance(wanted, str)
        # Otherwise a GPU may clamp a number, or find another fault first.
        if has_the_numbers or not is_refused:
            assert found == wanted, (options, arrays)
        seen[has_the_numbers, is_refused] += 1
    assert len(seen) == 4
    assert min(seen.values()) > 150


# The options of two rows of 10 and of 9 keys, as arrays.
FORMS = {
    "lengths": (X, {"lengths": np.int32([10, 9])}),
    "uint64": (X, {"lengths": np.uint64([2**64 - 1, 9])}),
    "next_n": (X, {"lengths": np.int64([10]), "next_n": 2}),
    "ends": (X, {"starts": np.int8([0, 1]), "ends": np.int64([10, 10])}),
    "offsets": (X.ravel(), {"offsets": np.int32([0, 10, 19])}),
    "windows": (X.ravel(), {"begins": np.int64([0, 10]), "ends": np.uint64([10, 19])}),
    "whole": (X, {}),
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("dtype", ["float32", "float64"])
@pytest.mark.parametrize("more", [{}, {"skip_negative_infinity": True}, {"order": "sorted_by_index"}], ids=str)
def test_a_row_is_cut_to_its_page_table_if_only_the_gpu_has_the_numbers(kind, form, dtype, more):
    x, rows = FORMS[form][0].astype(dtype), FORMS[form][1]
    options = {**rows, **more, "page_table": np.int32([[5, 7], [1, 0]]), "page_size": 4}
    for offsets, wanted in [
        (np.int32([6, 3]), [[31, 30, -1], [3, 2, 1]]),
        (np.uint64([2**64 - 1, 7]), [[-1] * 3, [3, -1, -1]]),
        (np.int64([-1, 8]), [[-1] * 3] * 2),
        (np.array(6), [[31, 30, -1], [3, 2, -1]]),
        *([(6, [[31, 30, -1], [3, 2, -1]]), (8, [[-1] * 3] * 2), (None, [[31, 30, 29], [3, 2, 1]])] if rows else []),
    ]:
        given = kind.put_all({**options, "index_offsets": offsets})
        found = kind.get(topk(kind.put(x), 3, **given).indices)
        assert (np.sort(found)[:, ::-1] if "order" in more else found).tolist() == wanted, offsets
        assert "cut to" in plan(kind.put(x), 3, **given, file=io.StringIO())


def test_a_plan_shows_the_groups_of_windows(kind):
    x, begins = kind.put(np.zeros(30_000)), np.zeros(300, int)
    ends = np.where(np.arange(300) == 150, 30_000, 9)
    text = plan(x, 3, begins=kind.put(begins), ends=kind.put(ends), always_last=1, file=io.StringIO())
    assert re.search(r"of up to 30000 keys(.|\n)*takes the rows in 3 groups", text)
    assert "groups" not in plan(
        x, 3, begins=kind.put(begins[:2]), ends=kind.put(ends[:2]), always_last=1, file=io.StringIO()
    )
