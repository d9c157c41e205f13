"""Tests calls while another kernel occupies SMs until the call has finished. This needs exclusive use of a GPU.

The tests print their observations in lines that start with `saw`, which pytest shows with `-s`.
"""

import io
import re
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
from conftest import IS_CUDA_EMULATED, Kind
from holder import Holder
from process import run

from cluster_topk import filter_logits, log_softmax_topk, plan, route, sample, select, sparsify, topk

pytestmark = [
    pytest.mark.only("torch-cuda", "cupy", "jax-cuda"),
    pytest.mark.skipif(IS_CUDA_EMULATED, reason="the emulated driver runs no two kernels at once"),
]
LENGTH = 2**26
# With so many items, a cooperative kernel spreads the row over the whole GPU.
K = 8192
# These are also sorted by one.
LARGE_K = 2**18
# Every call must finish with so many SMs held. A cluster of 8 blocks may not with more.
HELD = (2, 8, 32)
# A cooperative kernel must also finish with only so many left.
FEWEST_FREE = 4


@pytest.fixture(scope="module")
def holder() -> Holder:
    holder = Holder()
    if holder.multiprocessors < 4 * max(HELD):
        pytest.skip(f"the limit for clusters is known only for GPUs with at least {4 * max(HELD)} SMs")
    return holder


@pytest.fixture(scope="module")
def row() -> np.ndarray:
    """Every key is there once, so the largest are known without a selection."""
    return (np.arange(LENGTH, dtype=np.uint32) * np.uint32(2_654_435_761) % LENGTH).view(np.int32)


def put(kind: Kind, x: np.ndarray) -> Any:
    return kind.xp.device_put(x) if kind.name == "jax-cuda" else kind.put(x)


def selection(kind: Kind, k: int) -> Callable[[Any], Any]:
    if kind.name != "jax-cuda":
        return lambda x: topk(x, k)
    from cluster_topk.jax import top_k

    # A program keeps the graph that XLA has recorded for it.
    kind.xp.clear_caches()
    return kind.xp.jit(lambda x: top_k(x, k))


def waited_for(kind: Kind, results: Any) -> Any:
    if kind.name == "jax-cuda":
        return kind.xp.block_until_ready(results)
    (kind.xp.cuda.current_stream() if kind.is_torch else kind.xp.cuda.get_current_stream()).synchronize()
    return results


def on_host(kind: Kind, results: Any) -> list[np.ndarray]:
    return [np.array(each) if kind.name == "jax-cuda" else kind.get(each) for each in results]


def ends_beside(kind: Kind, holder: Holder, held: int, what: str, call: Callable[[], Any]) -> list[np.ndarray]:
    """Asserts that the call does not stall, and has the results that it has alone. Returns these."""
    # To load a kernel or to fill an allocator's cache may wait for the whole GPU.
    for _ in range(2):
        alone = on_host(kind, waited_for(kind, call()))
    results: list[Any] = []
    seen = holder.beside(held, lambda: results.extend(waited_for(kind, call())))
    assert not seen.has_stalled, f"{what} has stalled with {held} SMs held"
    assert [each.tobytes() for each in on_host(kind, results)] == [each.tobytes() for each in alone], what
    return alone


def assert_largest(row: np.ndarray, k: int, results: list[np.ndarray]) -> None:
    values, indices = results
    np.testing.assert_array_equal(values, np.arange(LENGTH - 1, LENGTH - 1 - k, -1))
    np.testing.assert_array_equal(row[indices], values)


@pytest.mark.only("torch-cuda", "cupy")
def test_the_holder_waits_for_its_release_but_not_for_ever(holder: Holder) -> None:
    released = holder.beside(32, lambda: None)
    print(f"\nsaw the holder on {released.held} of {holder.multiprocessors} multiprocessors")
    assert not released.has_stalled
    abandoned = holder.beside(32, lambda: holder.call("cuStreamSynchronize", holder.stream))
    assert abandoned.has_stalled
    assert 0.5 < abandoned.seconds < 2


@pytest.mark.parametrize("k", [K, LARGE_K])
@pytest.mark.parametrize("held", [*HELD, "nearly all"])
def test_a_long_row(kind: Kind, holder: Holder, row: np.ndarray, held: int | str, k: int) -> None:
    count = held if isinstance(held, int) else holder.multiprocessors - FEWEST_FREE
    x, select = put(kind, row), selection(kind, k)
    assert_largest(row, k, ends_beside(kind, holder, count, f"k = {k}", lambda: select(x)))


@pytest.mark.only("torch-cuda")
@pytest.mark.parametrize("held", [*HELD, "nearly all"])
def test_several_long_rows(kind: Kind, holder: Holder, row: np.ndarray, held: int | str) -> None:
    """Each row has its own roll call, and the rows compete for the free SMs."""
    count = held if isinstance(held, int) else holder.multiprocessors - FEWEST_FREE
    x = kind.put(row.reshape(4, -1))
    values, _ = ends_beside(kind, holder, count, "4 rows", lambda: topk(x, K))
    np.testing.assert_array_equal(values, kind.get(x.topk(K).values))


@pytest.mark.only("torch-cuda")
def test_the_patch(kind: Kind, holder: Holder, row: np.ndarray) -> None:
    from cluster_topk.integrations.torch import counts, patch

    x, before = kind.put(row), counts()
    with patch():
        results = ends_beside(kind, holder, holder.multiprocessors - FEWEST_FREE, "torch.topk", lambda: x.topk(K))
    assert (counts().served - before.served, counts().handed_back - before.handed_back) == (3, 0)
    assert_largest(row, K, results)


def one_call_for_each_launch(x: Any) -> dict[str, tuple[Any, int]]:
    """Keys and a `k` for each kernel and cluster width that the planner chooses by default."""
    found = {}
    for rows in (1, 3, 16, 200):
        for length in (2**bits for bits in range(6, 25) if rows << bits <= len(x)):
            keys = x[: rows * length].view(rows, length)
            for k in (k for k in (3, 64, 2048, 8192) if k <= length):
                text = plan(keys, k, file=io.StringIO())
                launch = re.findall(r"a cluster of \d+|kernel \w+_\w+", text)
                found[", ".join(launch)] = keys, k
    return found


@pytest.mark.only("torch-cuda")
@pytest.mark.parametrize("held", HELD)
def test_every_launch_of_a_selection(kind: Kind, holder: Holder, row: np.ndarray, held: int) -> None:
    calls = one_call_for_each_launch(kind.put(row[: 2**24]).float())
    assert len(calls) > 5
    for launch, (x, k) in calls.items():
        values, _ = ends_beside(kind, holder, held, launch, lambda x=x, k=k: topk(x, k))
        np.testing.assert_array_equal(values, kind.get(x.topk(k).values))
    print(f"\nsaw {len(calls)} kinds of launch end with {held} SMs held")


@pytest.mark.only("torch-cuda")
@pytest.mark.parametrize("held", HELD)
@pytest.mark.parametrize("rows", [1, 32])
def test_the_other_functions(kind: Kind, holder: Holder, row: np.ndarray, rows: int, held: int) -> None:
    x = kind.put(row[: rows * 151_936].reshape(rows, -1)).float() / 2**23
    lengths, experts = kind.put(np.full(rows, 100_000, np.int32)), x[:, :256].contiguous()
    calls = {
        "sample": lambda: [sample(x, seed=1, position=2, top_p=0.9).tokens],
        "sample with k": lambda: [sample(x, 50, seed=1, position=2).tokens],
        "filter_logits": lambda: [filter_logits(x, top_p=0.9)],
        "log_softmax_topk": lambda: log_softmax_topk(x, 20),
        "an indexer": lambda: [select(x, 2048, lengths=lengths, order="sorted_by_index", values=False).indices],
        "sparsify": lambda: [sparsify(x, 30_000)],
        "route": lambda: route(experts, 8, activation="softmax"),
    }
    for name, call in calls.items():
        ends_beside(kind, holder, held, name, call)


# In a process of its own, since other tests have loaded the kernels.
FIRST_CALL = """
import torch
from cluster_topk import prepare, topk
from holder import Holder

holder, x, results = Holder(), torch.arange(50_000.0).cuda(), []
# This starts the engine and fills the allocator's cache, with a kernel for other keys.
topk(x.long(), 3)
if {is_prepared}:
    prepare(x.dtype, x.device)
seen = holder.beside(32, lambda: (results.extend(topk(x, 3)), torch.cuda.current_stream().synchronize()))
print(seen.has_stalled, round(seen.seconds * 1000, 1), *results[1].tolist())
"""


@pytest.mark.only("torch-cuda")
@pytest.mark.parametrize("is_prepared", [False, True])
def test_a_first_call_does_not_stall_after_prepare(holder: Holder, is_prepared: bool) -> None:
    """Without `prepare` the call loads its kernel, which may wait for the whole GPU. Then this only tells."""
    has_stalled, milliseconds, *indices = run(FIRST_CALL.format(is_prepared=is_prepared)).split()
    verdict = "STALLED until the holder gave up" if has_stalled == "True" else "ended"
    print(f"\nsaw a first call {'after' if is_prepared else 'without'} prepare: {verdict} after {milliseconds} ms")
    assert indices == ["49999", "49998", "49997"]
    assert not is_prepared or has_stalled == "False"
