"""Tests that each function takes the options that the manual's table lists. `option_table.rs` does this for Rust."""

from pathlib import Path

import numpy as np
import pytest

from cluster_topk import (
    Accumulator,
    filter_logits,
    log_softmax_topk,
    merge,
    route,
    sample,
    select,
    sparsify,
    topk,
    topk_packed,
)

# The scripts that copy the tests put the page beside them.
_HERE = Path(__file__).parent
PAGE = _HERE / "options.md" if (_HERE / "options.md").exists() else _HERE / "../../host/src/manual/options.md"
HEAD, _, *ROWS = (
    [cell.strip(" `") for cell in line.split("|")[1:-1]]
    for line in PAGE.read_text("utf-8").split("\n\n")[2].splitlines()
)
KEYS = np.float32([[1, -9, 3, 3, np.nan, 2], [4, 5, -8, 0, 4, 7]])


def accumulated(x, **options):
    of_add = {"mask": options.pop("mask")} if "mask" in options else {}
    return Accumulator(2, **options).add(x, **of_add)


def packed(x, **options):
    if "mask" in options:
        options["mask"] = options["mask"].reshape((-1,))
    return topk_packed(x.reshape((-1,)), 2, offsets=[0, 6, 12], **options)


def with_k(options):
    return options if "ks" in options else {"k": 2, **options}


def calls(kind):
    ids = kind.put(np.arange(12).reshape(1, 2, 6))
    return {
        "topk": lambda x, **options: topk(x, 2, **options),
        "sparsify": lambda x, **options: [sparsify(x, 2, **options)],
        "topk_packed": packed,
        "merge": lambda x, **options: merge([x], ids, 2, **{"largest": True} | options),
        "Accumulator": accumulated,
        "sample": lambda x, **options: sample(x, seed=0, position=0, survivors=True, **with_k(options)),
        "filter_logits": lambda x, **options: [filter_logits(x, **with_k(options))],
        "log_softmax_topk": lambda x, **options: log_softmax_topk(x, 2, **options),
        "route": lambda x, **options: route(x, 2, activation="identity", **options),
    }


def described(kind, results):
    return [(each.dtype, each.tobytes()) for each in map(kind.get, results)]


@pytest.mark.parametrize("row", [row for row in ROWS if row[0]], ids=lambda row: row[0])
@pytest.mark.parametrize("function", [name for name in HEAD[2:] if name != "Top"])
def test_a_function_takes_what_the_table_says(kind, function, row):
    call, x, option = calls(kind)[function], kind.put(KEYS), row[0]
    usual = call(x)
    blank = [kind.put(np.zeros_like(kind.get(result))) for result in usual]
    # Each of them changes the results, but for `sorted` and `out`.
    value = {
        "mask": kind.put(KEYS < 3),
        "by_magnitude": True,
        "nans": "last",
        "dim": 0,
        "axis": 0,
        "largest": False,
        "ks": [1, 2],
        "tie_break": "prefer_larger_index",
        "sorted": False,
        "order": "sorted_by_index",
        "index_dtype": kind.dtype("int32"),
        "out": blank[0] if len(blank) == 1 else tuple(blank),
    }[option]
    if row[HEAD.index(function)] not in ("both", "Python"):
        with pytest.raises(TypeError, match=f"unexpected keyword argument '{option}'"):
            call(x, **{option: value})
        return
    results = call(x, **{option: value})
    if option == "out":
        assert described(kind, blank) == described(kind, usual)
    elif option == "sorted":
        with pytest.raises(ValueError, match="but sorted is False"):
            call(x, sorted=False, order="sorted")
    else:
        assert described(kind, results) != described(kind, usual)


def test_what_a_negative_ks_means(kind):
    x, functions = kind.put(KEYS), calls(kind)
    for name in ("topk", "sparsify", "topk_packed", "sample", "filter_logits"):
        turns_off = name in ("sample", "filter_logits")
        if not turns_off:
            with pytest.raises(ValueError, match="is -1"):
                functions[name](x, ks=[-1, 1] if kind.device == "cuda" else kind.put([-1, 1]))
        if turns_off or kind.device == "cuda":
            given, meant = kind.put([-1, 1]), kind.put([6 if turns_off else 0, 1])
            assert described(kind, functions[name](x, ks=given)) == described(kind, functions[name](x, ks=meant))


def test_a_kth_key_has_its_sign_and_nans_tie_by_their_bits(kind):
    found = select(kind.put([1.0, -2.0, 2.0, 3.0]), 2, by_magnitude=True, kth_values=True, tie_counts=True)
    assert kind.lists([found.kth_values, found.tie_counts]) == [-2, 2]
    nans = kind.put(np.uint32([0x7FC00000, 0x7FC00001, 0x7FC00000]).view("float32"))
    found = select(nans, 2, tie_counts=True)
    assert kind.lists([found.indices, found.tie_counts]) == [[1, 0], 2]
