"""Tests `set_cooperative_share` and its environment variable, which limit the SMs that a grid kernel may use."""

from collections.abc import Iterator
from pathlib import Path

import emulated
import pytest
from launches import A100, seen_by, watching_driver
from oracle import keys
from process import run

from cluster_topk import plan, set_cooperative_share

pytestmark = pytest.mark.only("emulated")
VARIABLE = "CLUSTER_TOPK_COOPERATIVE_SHARE"
START = """
    import emulated
    from cluster_topk import *
    x = emulated.empty((1, LENGTH), "float32")
"""


@pytest.fixture(scope="module")
def a100(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return {**A100, "LD_LIBRARY_PATH": watching_driver(tmp_path_factory.mktemp("driver"))}


@pytest.fixture(autouse=True)
def by_default() -> Iterator[None]:
    yield
    set_cooperative_share(None)


def test_every_function_obeys_the_share_on_every_stream(a100: dict[str, str]) -> None:
    program = """
    import numpy as np
    offsets = emulated.asarray(np.int64([0, LENGTH]))
    ids = emulated.empty((1, LENGTH), "int64")

    def on_a_new_stream():
        with emulated.stream():
            topk(x, K)

    calls = {
        "topk": lambda: topk(x, K),
        "a new stream": on_a_new_stream,
        "a sort": lambda: topk(x, LENGTH // 2),
        "select": lambda: select(x, K, kth_values=True),
        "by index": lambda: topk(x, LENGTH // 2, order="sorted_by_index"),
        "sparsify": lambda: sparsify(x, K, by_magnitude=True),
        "topk_packed": lambda: topk_packed(x[0], K, offsets=offsets, size=K),
        "Accumulator": lambda: Accumulator(K).add(x),
        "merge": lambda: merge([x, x], [ids, ids], K, largest=True),
    }
    seen = {name: [] for name in calls}
    for share in (None, 0.5, 0.1, 0.01, 0, 1):
        set_cooperative_share(share)
        for name, call in calls.items():
            seen[name].append(cooperating_blocks(call))
    """
    seen = seen_by(START + program, **a100)
    assert seen == {name: [108, 54, 10, 0, 0, 108] for name in seen}


def test_the_tuner_obeys_the_share(a100: dict[str, str], tmp_path: Path) -> None:
    program = f"""
    set_cooperative_share(0.1)
    with tuning({str(tmp_path / "table.json")!r}, seconds=250):
        seen = cooperating_blocks(lambda: topk(x[:, : 2**17], K))
    """
    assert seen_by(START + program, **a100) == 10


def test_both_launches_of_a_sort_obey_the_share(a100: dict[str, str]) -> None:
    """With equal shares, 19 and 28 rows would leave many of 54 multiprocessors idle."""
    program = """
    set_cooperative_share(0.5)
    x = emulated.empty((28, 2**19), "uint8")
    seen = [cooperating_blocks(lambda: topk(x[:rows], 2**19, index_dtype="int32")) for rows in (19, 28)]
    """
    assert seen_by(START + program, **a100) == [54, 54]


@pytest.mark.parametrize(("text", "blocks"), [("0.25", 27), ("0", 0), (" 1 ", 108), ("", 108)])
def test_the_function_overrides_the_variable(a100: dict[str, str], text: str, blocks: int) -> None:
    program = """
    seen = [cooperating_blocks(lambda: topk(x, K))]
    for share in (0.75, None):
        seen += [set_cooperative_share(share), cooperating_blocks(lambda: topk(x, K))]
    """
    assert seen_by(START + program, **a100, **{VARIABLE: text}) == [blocks, None, 81, 0.75, blocks]


@pytest.mark.parametrize("text", ["half", "66", "-0.5", "nan"])
def test_a_bad_variable_fails_only_calls_on_a_gpu(text: str) -> None:
    program = """
    import emulated, numpy as np
    from cluster_topk import *
    x = np.float32([1, 3, 2])
    seen = [topk(x, 1).indices.tolist()]
    try:
        topk(emulated.asarray(x), 1)
    except ValueError as error:
        seen.append(str(error))
    set_cooperative_share(1)
    seen.append(topk(emulated.asarray(x), 1).indices.tolist())
    """
    message = f"{VARIABLE} is '{text}': it must be a number from 0 to 1"
    assert seen_by(program, **{VARIABLE: text}) == [[1], message, [1]]


@pytest.mark.parametrize(
    ("share", "error"),
    [(66, ValueError), (-0.1, ValueError), (float("nan"), ValueError), ("0.5", TypeError), (True, TypeError)],
)
def test_a_bad_share_changes_nothing(share: float, error: type[Exception]) -> None:
    set_cooperative_share(0.25)
    with pytest.raises(error, match=r"^share is .*: it must be"):
        set_cooperative_share(share)
    assert set_cooperative_share(None) == 0.25


@pytest.mark.parametrize(
    ("share", "line"),
    [
        (0.5, "\nlimit     a grid-wide kernel takes at most 4 SMs"),
        (0, "\nlimit     no grid-wide kernel"),
        (1, ""),
    ],
)
def test_the_plan_of_another_launch_only_gains_the_limit(share: float, line: str) -> None:
    x = emulated.asarray(keys((3, 100)))
    before = plan(x, 5)
    set_cooperative_share(share)
    assert "limit" not in before
    assert plan(x, 5) == before + line


def test_results_are_the_same_bit_for_bit(a100: dict[str, str]) -> None:
    """Of keys with ties, NaNs and both zeros. No block can sort so many items of 64 bits, so both launches change."""
    program = """
    import emulated
    from cluster_topk import *
    from oracle import expected, keys
    x, seen = keys((1, 24_576), "float64"), []
    wanted = [each.tobytes() for each in expected(x, 24_000)]
    for share in (1, 0.5, 0):
        set_cooperative_share(share)
        results = []
        blocks = cooperating_blocks(lambda: results.extend(topk(emulated.asarray(x), 24_000)))
        seen.append([blocks, [each.get().tobytes() for each in results] == wanted])
    """
    small = {**a100, "EMULATED_MULTIPROCESSORS": "4", "EMULATED_RUNS_KERNELS": "1"}
    assert seen_by(program, **small) == [[4, True], [2, True], [0, True]]


def test_a_graph_keeps_what_it_has_captured(a100: dict[str, str]) -> None:
    program = """
    import emulated
    from cluster_topk import *
    from oracle import expected, keys
    x, later = emulated.asarray(keys((1, 20_000))), keys((1, 20_000), seed=1)
    set_cooperative_share(0.5)
    out = topk(x, K)
    with emulated.graph() as launch:
        captured = cooperating_blocks(lambda: topk(x, K, out=out))
    set_cooperative_share(0)
    x.set(later)
    eager = cooperating_blocks(lambda: topk(x, K))
    launch()
    seen = [captured, eager, [each.get().tobytes() for each in out] == [each.tobytes() for each in expected(later, K)]]
    """
    small = {**a100, "EMULATED_MULTIPROCESSORS": "4", "EMULATED_RUNS_KERNELS": "1"}
    assert seen_by(program, **small) == [2, 0, True]


def test_prepared_calls_can_be_captured_under_a_new_limit(a100: dict[str, str]) -> None:
    """Under the share 0 a cluster takes the row, which needs another kernel."""
    program = """
    import emulated
    from cluster_topk import _frameworks, _native, set_cooperative_share
    x = emulated.empty((1, 2**25), "float32")
    call = _frameworks.get_framework("x", x), (x, K, -1, True, True, {}), (True, True, *[False] * 5)
    _native.prepare_select(*call, [x.shape])
    seen = []
    for share in (1, 0):
        set_cooperative_share(share)
        with emulated.graph():
            seen.append(cooperating_blocks(lambda: _native.select(*call)))
    """
    assert seen_by(program, **{**a100, "EMULATED_GPU": "H200"}) == [132, 0]


def test_a_tuning_table_counts_under_a_limit(tmp_path: Path) -> None:
    table = tmp_path / "table.json"
    start = "import cluster_topk, emulated\nx = emulated.full((1, 600), 1, 'float32')\n"
    kernel = run(f"import tables; tables.tune_for_a_rival({str(table)!r})").strip()
    limited = seen_by(start + "seen = cluster_topk.plan(x, 50)", CLUSTER_TOPK_TUNING=str(table), **{VARIABLE: "0.5"})
    assert f"kernel {kernel}" in limited
    assert "the tuning table names" in limited
    assert "passed over" not in limited
    assert "at most 4 SMs" in limited


def test_no_cluster_has_more_than_8_blocks() -> None:
    program = r"""
    import emulated, io, re
    from cluster_topk import plan

    plans = [plan(emulated.empty((1, 151_936), "float32"), k, file=io.StringIO()) for k in (1, 50, 2048, 8192)]
    seen = max(int(width) for width in re.findall(r"a cluster of (\d+)", "".join(plans)))
    """
    assert seen_by(program, EMULATED_GPU="H200") == 8
