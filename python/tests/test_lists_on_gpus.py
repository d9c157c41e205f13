"""The host has the numbers of a list, so beside an array on a GPU it gets the error or the result of the CPU."""

import random

import numpy as np
import pytest

from cluster_topk import filter_logits, sample, select, sparsify, topk, topk_packed

pytestmark = pytest.mark.only("emulated", "torch-cuda", "cupy")
X = np.arange(20, dtype="float32").reshape(2, 10)
PAGES = {"page_table": [[0, 1, 2], [3, 4, 5]], "page_size": 4}
WORDS = np.int32([[1], [2]])
# The function, the keys, and the other arguments.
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
    "top_p": (sample, X, {"top_p": [95, 95], "seed": 0, "position": 0}),
    "min_p": (filter_logits, X, {"min_p": [0.5, 1.5]}),
    "temperature": (filter_logits, X, {"temperature": [1, -1]}),
}


def on_kind(kind, options):
    dtype = {"index_dtype": kind.dtype(options["index_dtype"])} if "index_dtype" in options else {}
    return kind.put_all(options) | dtype


def refusal_of_the_cpu(name):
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


def test_arrays_of_the_host_in_a_list(kind):
    with pytest.raises(ValueError, match=r"^lengths\[0, 1\] is 11"):
        topk(kind.put(X[None]), 2, lengths=[np.array([1, 11])])


def test_a_bad_list_beside_an_array(kind):
    x, two = kind.put(X), kind.put([1, 2])
    for keys, options, entry in [
        (x, {"starts": [0, 11], "lengths": two}, "starts"),
        (x, {"starts": two, "ends": [3, 11]}, "ends"),
        (x[0], {"begins": two, "ends": [3, 11]}, "ends"),
        (x, {"lengths": two, "page_rows": [0, 2], **PAGES}, "page_rows"),
    ]:
        with pytest.raises(ValueError, match=rf"^{entry}\[1\] is"):
            topk(keys, 2, **options)


def random_options(draw):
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
    further = [
        {"ks": numbers(0, 2) if draw.random() < 0.8 else numbers(-1, 3)},
        {"mask": np.int32([[0x155], [0x2AA]]), "mask_rows": numbers(-2, 2), **({"max_length": 10} if options else {})},
        {"page_table": [numbers(0, 9, 3)] * 2, "page_size": draw.randint(3, 4), "page_rows": numbers(0, 2)},
        {"index_offsets": numbers(-1, 3)},
    ]
    for each in further:
        options |= each if draw.random() < 0.3 else {}
    # The keys that a mask leaves out may lie outside the table, and only the GPU has its words.
    if "mask" in options:
        options = {name: value for name, value in options.items() if not name.startswith("page")}
    return X[0] if form in ("offsets", "windows") else X, options


def test_random_lists_fare_as_on_the_cpu(kind):
    def outcome(x, options):
        try:
            return topk(x, 2, **options).indices.tolist()
        except ValueError:
            return "refused"

    draw, refused = random.Random(0), 0
    for _ in range(300):
        x, options = random_options(draw)
        wanted = outcome(x, options)
        refused += wanted == "refused"
        assert outcome(kind.put(x), on_kind(kind, options)) == wanted, options
    assert 60 < refused < 240
