"""Tests how `merge` and `Accumulator` handle empty slots, magnitudes, and parts of different lengths."""

import copy
import itertools
import pickle
import sys
import threading
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import numpy as np
import pytest
from oracle import assert_same, expected, keys
from process import run

from cluster_topk import Accumulator, merge, topk, topk_packed

pytestmark = pytest.mark.filterwarnings("error::UserWarning")


def test_the_id_minus_one_is_an_empty_place_of_a_chunk(kind):
    found = Accumulator(1, largest=False).add(kind.put([0.0, 5.0]), ids=kind.put([-1, 7]))
    assert kind.lists(found) == [[5], [7]]
    x, ids = kind.put([[1.0, 2.0, 3.0]] * 2), kind.put([[4, 5, -1], [-1, 8, 9]])
    found = Accumulator(2).add(x, ids=ids, mask=[True, False, True])
    assert kind.lists(found) == [[[1, -np.inf], [3, -np.inf]], [[4, -1], [9, -1]]]


def test_the_padding_of_uint32_is_an_empty_place_of_a_chunk(kind):
    x, ids = kind.put([0.0, 5.0, 6.0]), kind.put([2**32 - 1, 7, 2**32 - 2], "uint32")
    found = Accumulator(2, largest=False).add(x, ids=ids)
    assert kind.lists(found) == kind.lists(merge([x], [ids], 2, largest=False)) == [[5, 6], [7, 2**32 - 2]]
    assert kind.lists(Accumulator(1).add(x[:1], ids=kind.put([2**32 - 1]))) == [[0], [2**32 - 1]]


@pytest.mark.parametrize(("index", "empty"), [("int64", -1), ("int32", -1), ("uint32", 2**32 - 1)])
def test_surplus_ids_may_be_empty_places(kind, index, empty):
    values, ids = [kind.put([-5.0, -4.0]), kind.put([-3.0])], [[0, 1], [2, empty]]
    for given in (kind.put(ids, index), [kind.put(part, index) for part in ids], [[0, 1], [2, -1]]):
        assert kind.lists(merge(values, given, 2, largest=True)) == [[-3, -4], [2, 1]]
    without_rows = [kind.put(np.zeros((0, length))) for length in (2, 1)]
    assert merge(without_rows, kind.put(np.zeros((2, 0, 2)), index), 2, largest=True).values.shape == (0, 2)


@pytest.mark.parametrize("others", [0, 8])
def test_values_without_ids_are_empty_places(kind, others):
    values = [kind.put([-5.0, -4.0, -6.0]), kind.put([-3.0, 9.0]), *[kind.put([9.0])] * others]
    ids = [kind.put([0, 1, 3]), kind.put([2]), *[kind.put([], "int64")] * others]
    assert kind.lists(merge(values, ids, 2, largest=True)) == [[-3, -4], [2, 1]]


def test_surplus_ids_name_no_items(kind):
    uneven, even = [kind.put([-5.0, -4.0]), kind.put([-3.0])], [kind.put([-5.0, -4.0])] * 2
    ids = [kind.put([0, 1]), kind.put([2, 3])]
    for values, given, message in [
        (uneven, ids, "part 1 has 2 ids and 1 values"),
        (uneven, kind.put([[0, 1], [2, 3]]), "part 1 has 2 ids and 1 values"),
        (uneven, [[0, 1], [2, 3]], "part 1 has 2 ids and 1 values"),
        (uneven, [ids[0], kind.put([2, -1, 0])], "part 1 has 3 ids and 1 values"),
        (uneven, kind.put([0, 1]), "ids has the shape"),
        (even, [kind.put([2])] * 2, "ids has parts of at most 1"),
        (even, ids[:1], "ids has 1 parts"),
    ]:
        with pytest.raises(ValueError, match=message):
            merge(values, given, 1, largest=True)


@pytest.mark.only("emulated")
@pytest.mark.parametrize("surplus", [-1, 3])
def test_a_graph_ignores_surplus_ids(kind, surplus):
    values = [kind.put([-5.0, -4.0]), kind.put([-3.0])]
    for ids in (kind.put([[0, 1], [2, surplus]]), [kind.put([0, 1]), kind.put([2, surplus])]):
        merge(values, kind.put([[0, 1], [2, -1]]), 4, largest=True)  # loads the kernels
        with kind.xp.graph() as replay:
            merged = merge(values, ids, 4, largest=True)
        replay()
        assert kind.lists(merged) == [[-3, -4, -5, -np.inf], [2, 1, 0, -1]]


def test_magnitudes(kind):
    chunks = kind.put([1.0, -9.0]), kind.put([2.0, 3.0])
    parts = [topk(chunk, 1, by_magnitude=True) for chunk in chunks]
    merged = merge(parts, 3, by_magnitude=True, id_offsets=[0, 2], largest=True)
    assert kind.lists(merged) == [[-9, 3, 0], [1, 3, -1]]
    accumulator = Accumulator(1, by_magnitude=True)
    assert [kind.lists(accumulator.add(chunk)) for chunk in chunks] == [[[-9], [1]]] * 2
    assert kind.get(merge(parts, 1, largest=True, id_offsets=0).values).tolist() == [3]


@pytest.mark.parametrize("nans", ["last", "smallest", "by_sign_and_payload"])
def test_another_order_of_nans(kind, nans):
    x = kind.put([1.0, -np.nan])
    part = topk(x, 2, nans=nans)
    merged, accumulated = merge([part], 2, nans=nans, largest=True), Accumulator(2, nans=nans).add(x)
    assert kind.lists([merged.indices, accumulated.indices]) == [[0, 1]] * 2
    assert kind.get(merge([part], 1, nans="largest", largest=True).indices).tolist() == [1]


def test_threads_take_turns_at_an_accumulator(kind):
    # Long enough on the CPU for the calls to overlap.
    length = 100_000 if kind.device == "cpu" else 100
    accumulator, chunk, start = Accumulator(20), kind.put(np.arange(length), "float32"), threading.Barrier(4)

    def add():
        start.wait()
        for _ in range(5):
            accumulator.add(chunk)

    with ThreadPoolExecutor(4) as pool:
        for done in [pool.submit(add) for _ in range(4)]:
            done.result()
    assert kind.lists(accumulator.best) == [[length - 1] * 20, list(range(length - 1, 20 * length, length))]


def is_interrupted(call, step):
    """Raises KeyboardInterrupt where a signal could: at that one of the starts and ends of functions in the call."""
    steps = itertools.count()

    def interrupt(frame, event, function):
        if event in ("call", "return", "c_return") and next(steps) == step:
            raise KeyboardInterrupt

    try:
        sys.setprofile(interrupt)
        call()
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    return False


@pytest.mark.only("numpy", "torch")
@pytest.mark.parametrize("earlier", [0, 1])
def test_an_interrupted_chunk_is_added_wholly_or_not_at_all(kind, earlier):
    chunk, last, outcomes = kind.put([5.0, 0.0]), kind.put([9.0]), set()
    for step in itertools.count():
        accumulator = Accumulator(3)
        for _ in range(earlier):
            accumulator.add(chunk)
        if not is_interrupted(partial(accumulator.add, chunk), step):
            break
        values, ids = kind.lists(accumulator.add(last))
        chunks = values.count(5)
        assert ids[: 1 + chunks] == [2 * chunks, *range(0, 2 * chunks, 2)]
        outcomes.add(chunks - earlier)
    assert outcomes == {0, 1}


def test_a_used_accumulator_can_be_copied(kind):
    accumulator = Accumulator(2)
    accumulator.add(kind.put([5.0, 0.0]))
    duplicate = copy.copy if kind.name == "emulated" else copy.deepcopy
    assert kind.lists(duplicate(accumulator).add(kind.put([9.0]))) == [[9, 5], [2, 0]]


@pytest.mark.only("numpy", "torch")
@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, lambda each: pickle.loads(pickle.dumps(each))])
def test_a_copy_has_the_state_between_two_calls(kind, duplicate):
    # A key is its own column, so each chunk replaces all items, and values equal ids.
    length, accumulator, is_done = 20_000, Accumulator(20_000), threading.Event()
    columns = kind.put(np.arange(length))
    accumulator.add(columns)

    def add():
        for chunk in itertools.count(1):
            accumulator.add(columns + chunk * length)
            if is_done.is_set():
                return

    with ThreadPoolExecutor(1) as pool:
        adding = pool.submit(add)
        try:
            for _ in range(5):
                copied = duplicate(accumulator)
                # Meanwhile the original goes on.
                values, ids = map(kind.get, copied.add(kind.put([2**60])))
                assert (values[1:] == ids[1:]).all()
                assert ids[0] == ids[1] + 1
        finally:
            is_done.set()
        adding.result()


@pytest.mark.only("numpy")
def test_the_child_of_a_fork_has_the_state_between_two_calls():
    program = """
import itertools, os, signal, threading, time
import numpy as np
from cluster_topk import Accumulator
accumulator, columns = Accumulator(20_000), np.arange(20_000)
accumulator.add(columns)
def add():
    for chunk in itertools.count(1):
        accumulator.add(columns + chunk * columns.size)
threading.Thread(target=add, daemon=True).start()
for _ in range(3):
    time.sleep(0.01)
    if os.fork() == 0:
        signal.alarm(20)
        values, ids = accumulator.add(np.array([2**60]))
        print((values[1:] == ids[1:]).all() and ids[0] == ids[1] + 1, flush=True)
        os._exit(0)
    os.wait()
os._exit(0)
"""
    assert run(program) == "True\n" * 3


def test_ties_go_to_the_earlier_part(kind):
    x = kind.put([0, 0, 0, 7])
    assert kind.get(topk(x, 3).indices).tolist() == [3, 0, 1]
    consecutive = merge([topk(x[:2], 2), topk(x[2:], 2)], 3, id_offsets=[0, 2], largest=True)
    assert kind.get(consecutive.indices).tolist() == [3, 0, 1]
    interleaved = merge(kind.put([[0, 0], [0, 7]]), kind.put([[0, 2], [1, 3]]), 3, largest=True)
    assert kind.get(interleaved.indices).tolist() == [3, 0, 2]


@pytest.mark.only("numpy")
def test_the_reference_says_who_wins_a_tie():
    assert "those of the earlier part win" in merge.__doc__
    assert "those that were added first win" in Accumulator.__doc__


def test_a_merge_is_told_its_direction_and_the_first_ids(kind):
    parts = [topk(kind.put(shard), 2, largest=False) for shard in ([0.1, 0.5, 0.9], [0.2, 0.6, 0.8])]
    stacked = [kind.put(kind.lists(each)) for each in zip(*parts, strict=True)]
    for arguments in ([parts], [parts[:1]], stacked):
        with pytest.raises(TypeError, match="largest"):
            merge(*arguments, 2, id_offsets=0)
    with pytest.raises(TypeError, match=r"id_offsets is missing.* 0 if the ids are global"):
        merge(parts, 2, largest=False)
    with pytest.raises(ValueError, match="id_offsets is 3: it must have a number for each part"):
        merge(parts, 2, largest=False, id_offsets=3)
    assert kind.lists(merge(parts, 2, largest=False, id_offsets=[0, 3])) == [[0.1, 0.2], [0, 3]]
    assert kind.lists(merge(parts, 2, largest=False, id_offsets=0)) == [[0.1, 0.2], [0, 0]]
    assert kind.lists(merge(*stacked, 2, largest=False)) == [[0.1, 0.2], [0, 0]]
    assert kind.lists(merge(parts[:1], 1, largest=True)) == [[0.5], [1]]
    # An accumulator takes any array for keys.
    assert kind.lists(Accumulator(1).add(parts[0].values)) == [[0.5], [1]]


def test_packed_results_of_one_row_are_parts(kind):
    parts = [topk_packed(kind.put(x), 2, offsets=[0, len(x)]) for x in ([3.0, 1.0, 4.0], [5.0])]
    assert kind.lists(merge(parts, 2, id_offsets=[0, 3], largest=True)) == [[5, 4], [3, 2]]


def test_packed_results_are_refused(kind):
    packed = topk_packed(kind.put([3.0, 1.0, 4.0]), 1, offsets=[0, 1, 3])
    for values in ([packed, packed], packed):
        with pytest.raises(TypeError, match="packed results"):
            merge(values, 1, largest=True)


@pytest.mark.parametrize("index", ["int64", "int32"])
@pytest.mark.parametrize("as_array", [False, True])
def test_parts_of_very_different_lengths(kind, index, as_array):
    lengths = np.array([2, 0, 61, 1, 3, 10, 1, 2])
    x, firsts = keys((2, 3, lengths.sum())), np.cumsum(lengths) - lengths
    values = [kind.put(x[..., first : first + length]) for first, length in zip(firsts, lengths, strict=True)]
    ids = [kind.put(np.broadcast_to(np.arange(length), (2, 3, length)), index) for length in lengths]
    offsets = kind.put(firsts) if as_array else firsts.tolist()
    assert_same(kind, merge(values, ids, 70, id_offsets=offsets, largest=True), expected(x, 70))
    with pytest.raises(ValueError, match=r"id_offsets has the shape \[7\]: it must be \[8\]"):
        merge(values, ids, 1, id_offsets=offsets[:7], largest=True)


@pytest.mark.only("numpy")
def test_memory_is_in_proportion_to_the_keys():
    values = [np.zeros((10, length), "float32") for length in [2000] + [10] * 199]
    ids = [np.zeros(part.shape, "int64") for part in values]
    tracemalloc.start()
    try:
        merge(values, ids, 10, largest=True)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 2 * sum(part.nbytes for part in values + ids)


def test_a_chunk_that_differs_is_named(kind):
    accumulator = Accumulator(1)
    accumulator.add(kind.put([[1, 2]], "float32"))
    with pytest.raises(TypeError, match=r"^x has the dtype .*float16: it must be .*float32, as in the earlier chunks"):
        accumulator.add(kind.put([[1, 2]], "float16"))
    if kind.name != "numpy":
        with pytest.raises(TypeError, match=r"^x is of <class 'numpy\.ndarray'>"):
            accumulator.add(np.float32([[1, 2]]))


@pytest.mark.parametrize("dim", [0, 1, -2, 2, -1])
@pytest.mark.parametrize("lengths", [(6, 6, 6), (2, 9, 5)])
def test_results_along_any_dimension(kind, dim, lengths):
    whole = np.moveaxis(keys((3, 4, sum(lengths)), "int16").astype("float32"), -1, dim)
    firsts = np.cumsum([0, *lengths[:-1]]).tolist()
    results = [topk(kind.put(part), min(4, part.shape[dim]), dim) for part in np.split(whole, firsts[1:], dim)]
    indices = np.argsort(-whole, dim, kind="stable").take(range(4), dim)
    wanted = np.take_along_axis(whole, indices, dim), indices
    assert_same(kind, merge(results, 4, largest=True, dim=dim, id_offsets=firsts), wanted)
    if len(set(lengths)) == 1:
        values, ids = (np.stack(kind.lists(each)) for each in zip(*results, strict=True))
        for given in (kind.put(ids), ids.tolist()):
            found = merge(kind.put(values, "float32"), given, 4, largest=True, dim=dim, id_offsets=firsts)
            assert_same(kind, found, wanted)
    with pytest.raises(IndexError, match="dim is 3: it must be from -3 to 2"):
        merge(results, 4, largest=True, dim=3, id_offsets=firsts)


@pytest.mark.parametrize("ids", [(0, 5), (5,)])
def test_a_chunk_without_rows(kind, ids):
    found = Accumulator(3).add(kind.put(np.zeros((0, 5), "float32")), ids=kind.put(np.zeros(ids, "int64")))
    assert [kind.get(each).shape for each in found] == [(0, 3)] * 2
