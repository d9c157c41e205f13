"""Tests `tuning`, `CLUSTER_TOPK_TUNING` and `python -m cluster_topk tune`, with kernel times that the tests set."""

import gc
import json
import os
import re
import sys
import threading
from contextlib import contextmanager, nullcontext
from ctypes import byref, c_size_t
from types import SimpleNamespace

import emulated
import numpy as np
import pytest
from oracle import assert_same, expected, keys
from process import python
from tables import FOLLOWED, HURRIED, entries, planned, rewrite, rivals, table_file  # noqa: F401

from cluster_topk import _native, select, topk, tuning
from cluster_topk.__main__ import main
from cluster_topk._tuning import tune

pytestmark = pytest.mark.only("emulated")
X = keys((1, 600))
K = 50


def test_a_new_class_is_tuned_once_and_followed(kind, file, monkeypatch):
    x, wanted = kind.put(X), expected(X, K)
    untuned, winner = planned(x, K), rivals(*X.shape, K)[0]
    named = f"the tuning table names {winner.name}"
    assert f"kernel {winner.kernel}" not in untuned
    monkeypatch.setenv("EMULATED_TIMES", f"{winner.launch}=5 *=10")
    # On a busy machine the usual time would end before the last launch, and a later block would go on.
    with emulated.stream(), tuning(file, seconds=250) as reports:
        for k in (K, K - 1, 0):
            assert_same(kind, topk(x, k), expected(X, k))
        topk(X, 5)
    assert [re.search(r"(\S+) .* 5.00  winner", report)[1].startswith(winner.name) for report in reports] == [True]
    topk(x, 5)
    assert [entry["variant"].startswith(winner.name) for entry in entries(file)] == [True]
    # With dictated times a graph does no work.
    monkeypatch.delenv("EMULATED_TIMES")
    # On the stream that had an engine before, and on a new one.
    assert named in planned(x, K)
    with emulated.graph() as replay:
        assert named in planned(x, K)
        results = topk(x, K)
    replay()
    assert_same(kind, results, wanted)

    with tuning(file) as reports:
        with tuning(file.with_name("inner.json")):
            assert planned(x, K) == untuned
        assert_same(kind, topk(x, K), wanted)
    assert not reports
    program = f"import cluster_topk, emulated; cluster_topk.plan(emulated.empty({X.shape}, 'float32'), {K})"
    assert named in python("-c", program, CLUSTER_TOPK_TUNING=str(file)).stdout


def test_the_workspace_follows_the_table(kind, file):
    host = keys((2, 6000))
    x = kind.put(host)
    with tuning(file, seconds=0):
        topk(x, K)
    # Whatever the planner's choice needs, one of them needs something else.
    for variant, allocations in (("serving-t512", 2), ("sampled-cooperative", 3)):
        rewrite(file, variant=variant, untried=[])
        emulated.state.allocations.clear()
        with tuning(file):
            assert_same(kind, topk(x, K), expected(host, K))
        assert len(emulated.state.allocations) == allocations
        assert f"the tuning table names {variant}" in planned(x, K)


def test_a_call_that_needs_a_workspace_on_another_device(kind, file):
    host = keys((2, 100), "float64")
    with emulated.DEVICES[1]:
        x = kind.put(host)
    with tuning(file, seconds=0) as reports:
        for _ in range(2):
            indices = topk(x, 5, ks=[5, 2], order="sorted_by_index").indices.get()
            assert np.sort(indices).tolist() == np.sort(expected(host, 5, ks=np.array([5, 2]))[1]).tolist()
    assert len(reports) == 1
    assert emulated.made("cuCtxGetCurrent") == emulated.DEVICES[0].context


def test_nothing_is_tuned_in_a_capture_or_by_another_thread(kind, file, monkeypatch):
    monkeypatch.delenv("EMULATED_TIMES")
    x = kind.put(X)
    topk(x, K)
    with tuning(file) as reports:
        with emulated.graph() as replay:
            results = topk(x, K)
        other = threading.Thread(target=topk, args=(x, K))
        other.start()
        other.join()
    replay()
    assert_same(kind, results, expected(X, K))
    assert reports == entries(file) == []


def test_a_damaged_file_is_named_and_kept(kind, file, capsys):
    with tuning(file, seconds=0) as reports:
        file.write_text("{")
        with pytest.warns(RuntimeWarning, match="no further call is tuned: .*table.json is damaged"):
            assert_same(kind, topk(kind.put(X), K), expected(X, K))
        topk(kind.put(X), K)
    assert len(reports) == 1
    for path, seconds, error, message in [
        (file, 1, ValueError, "table.json is damaged"),
        (file.parent / "no" / "folder.json", 1, FileNotFoundError, "folder.json cannot be read or written"),
        (None, 1, TypeError, "path is of"),
        (file, -1, ValueError, "seconds is -1"),
        (file, "1", TypeError, "seconds is of"),
    ]:
        with pytest.raises(error, match=message), tuning(path, seconds=seconds):
            pass
    assert main(["tune", str(file), "--shape", "1,9,1"]) == 1
    assert f"FAILED: the tuning table {file} is damaged" in capsys.readouterr().out
    program = "import cluster_topk, emulated; print('imported'); cluster_topk.topk(emulated.empty((2,), 'int32'), 1)"
    for path, error in ((file, "ValueError"), (file.with_name("missing.json"), "FileNotFoundError")):
        done = python("-c", program, CLUSTER_TOPK_TUNING=str(path))
        assert done.stdout == "imported\n"
        assert f"{error}: CLUSTER_TOPK_TUNING: the tuning table {path} " in done.stderr
    assert file.read_text() == "{"


def test_an_indexer_gets_the_best_launch_for_all_lengths(file, monkeypatch, capsys):
    def dictating(*arguments, lengths, **options):
        # The winner is the first for none, and the other is slower than the planner's choice on one.
        time = {600: 1, 300: 11}.get(int(lengths.get()[0]), 1)
        monkeypatch.setenv("EMULATED_TIMES", f"{winner.launch}=6 {other.launch}={time} *=10")
        return select(*arguments, lengths=lengths, **options)

    winner, other, *_ = rivals(1, 600, 50, of_indexer=True)
    monkeypatch.setattr(tune, "select", dictating)
    monkeypatch.setattr(tune, "_cases", lambda args: [tune.Case(1, 600, 50, "plain")])
    assert main(["tune", str(file), "--indexer", "50,600", "--order", "any", "--processes", "1"]) == 0
    lines = re.findall(rf"1 x 600, 50, plain +(\w+) +([\d.]+) +([\d.]+) +-  {winner.name}", capsys.readouterr().out)
    assert lines == [(name, "10.0", "6.0") for name in ("full", "spread", "mixed")]
    assert [entry["variant"].startswith(winner.name) for entry in entries(file)] == [True]


def test_an_indexer_has_entries_for_the_calls_of_servers(kind, file):
    assert main(["tune", str(file), "--indexer", "50,600", "--batches", "2", "--order", "any", *HURRIED]) == 0
    x, out = emulated.empty((2, 600), "float32"), emulated.empty((2, K + 8), "int32")[:, :K]
    pages = {"page_table": emulated.empty((2, 10), "int32"), "page_size": 64}
    nines, ones = emulated.full((2,), 9, "int32"), emulated.full((2,), 1, "int32")
    for options in (
        {"lengths": nines, "max_length": 550},
        {"lengths": nines[:1], "next_n": 2},
        {"starts": ones, "ends": nines},
        {"lengths": nines, **pages},
        {"lengths": nines, "raw_indices": True, "indices": True, "index_dtype": "int32", **pages},
        {"lengths": nines, "starts": ones, "index_offsets": ones},
    ):
        assert FOLLOWED in planned(x, K, sorted=False, **{"values": False, "indices": out, **options})


def test_an_interrupted_run_keeps_what_it_has(file, monkeypatch, capsys):
    def interrupting(x, k, **options):
        if k == 9:
            raise KeyboardInterrupt
        return select(x, k, **options)

    command = ["tune", str(file), "--shape", "1,99,1", "--shape", "1,99,9", *HURRIED]
    with monkeypatch.context() as patch:
        patch.setattr(tune, "select", interrupting)
        assert main(command) == 130
    assert [entry["k"] for entry in entries(file)] == [[1, 1]]
    rewrite(file, untried=[])
    for more, skipped in (([], 1), (["--again"], 0)):
        assert main([*command, *more]) == 0
        assert capsys.readouterr().out.count("has an entry") == skipped
        assert [entry["k"] for entry in entries(file)] == [[1, 1], [9, 16]]


def test_a_run_of_again_goes_on_from_where_it_was(file, monkeypatch, capsys):
    def timed(*more):
        """The `k` of each shape that is timed, and how many launches each entry has yet to try."""
        assert main([*command, "--processes", "1", *more]) == 0
        ks = re.findall(r"1 x 99, (\d) +known", capsys.readouterr().out)
        return ks, [len(entry["untried"]) for entry in entries(file)]

    def taking_an_hour(x, k, **options):
        clock.append(clock[-1] + 3600)
        return select(x, k, **options)

    command, clock = ["tune", str(file), "--shape", "1,99,1", "--shape", "1,99,9"], [0]
    rival = rivals(1, 99, 1)[0]
    _, (all_of_first, all_of_second) = timed("--seconds", "0")
    rewrite(file, untried=[])
    monkeypatch.setattr(tune, "time", SimpleNamespace(monotonic=lambda: clock[-1]))
    monkeypatch.setattr(tune, "select", taking_an_hour)
    # Both limits end the run: the first shape is begun, and the second is not.
    assert timed("--again", "--seconds", "0") == (["1"], [all_of_first, 0])
    # As if it had got further.
    table = json.loads(file.read_text())
    table["entries"][0]["untried"] = [rival.name]
    file.write_text(json.dumps(table))
    assert timed("--again", "--seconds", "0", "--minutes", "999") == (["1", "9"], [1, all_of_second])
    rewrite(file, untried=[])
    assert timed("--again", "--minutes", "999") == ([], [0, 0])
    # That run is complete, so the next starts over.
    assert not list(file.parent.glob("*again*"))
    assert timed("--again", "--seconds", "0")[0] == ["1"]


@pytest.mark.parametrize(("variable", "flag"), [("any", []), ("ascending", ["--order", "any"])])
def test_the_ascending_order_is_tuned_apart_and_no_class_twice(file, monkeypatch, capsys, variable, flag):
    def verdicts():
        x, lengths = emulated.empty((2, 208), "float32"), emulated.full((2,), 9, "int32")
        shared = {"values": False, "index_dtype": np.int32, "lengths": lengths}
        return [FOLLOWED in planned(x, K, **shared, order=order) for order in ("unsorted", "sorted_by_index")]

    command = ["tune", str(file), "--indexer", "50,208", "--batches", "2,2", "--form", "plain", "--exact", *HURRIED]
    monkeypatch.delenv("CLUSTER_TOPK_ORDER", raising=False)
    assert (main(command), verdicts()) == (0, [False, True])
    assert re.findall(r"plain +(full|is in the class)", capsys.readouterr().out) == ["full", "is in the class"]
    monkeypatch.setenv("CLUSTER_TOPK_ORDER", variable)
    assert (main([*command, *flag]), verdicts()) == (0, [True, True])
    monkeypatch.setenv("CLUSTER_TOPK_ORDER", "ascendng")
    with pytest.raises(SystemExit, match="2"):
        main(command)


def test_a_wrong_launch_is_reported(kind, file, monkeypatch, capsys):
    monkeypatch.setattr(_native.Report, "has_wrong_result", lambda report: True)
    with tuning(file, seconds=0), pytest.warns(RuntimeWarning, match="a launch has written a wrong result"):
        topk(kind.put(X), 1)
    assert main(["tune", str(file), "--shape", "1,99,1", "--processes", "1", "--seconds", "0"]) == 1
    assert "FAILED: shapes with a wrong answer: 1" in capsys.readouterr().out


@contextmanager
def leaving_free(size):
    """Takes all but so many bytes of the GPU's memory."""
    gc.collect()
    emulated.call("cuCtxSynchronize")
    free = emulated.made("cuMemGetInfo_v2", byref(c_size_t()))
    taken = emulated.made("cuMemAlloc_v2", free - size)
    try:
        yield
    finally:
        emulated.call("cuMemFree_v2", taken)


@pytest.mark.parametrize("is_memory_short", [False, True])
def test_a_launch_that_was_not_timed_at_an_end_is_reported(file, monkeypatch, capsys, is_memory_short):
    def selecting(*arguments, **options):
        # The call's keys take 9 KB. Those at the upper end of its class, 32 x 256, take 32 KB.
        with leaving_free(24_000) if is_memory_short else nullcontext():
            return select(*arguments, **options)

    command, winner = ["tune", str(file), "--shape", "17,132,1"], rivals(17, 132, 1)[0]
    monkeypatch.setenv("EMULATED_TIMES", f"{winner.launch}=5 *=10")
    assert main([*command, *HURRIED]) == 0
    rewrite(file, untried=[winner.name])
    monkeypatch.setattr(tune, "select", selecting)
    assert main([*command, "--processes", "1", "--seconds", "250"]) == 0
    out = capsys.readouterr().out
    assert bool(re.search(r"not timed at 32 x 256, k 1: .*OUT_OF_MEMORY", out)) == is_memory_short, out
    assert ("To try these again: --again" in out) == is_memory_short


def test_other_processes_compile(file):
    kernel = rivals(1, 600, 50)[0].kernel
    (file.parent / "cupy.py").write_text("from emulated import asarray, cuda\n")
    (file.parent / "torch.py").write_text("raise ImportError\n")
    done = python(
        *("-m", "cluster_topk", "tune", str(file), "--shape", "1,600,50", "--processes", "2", "--seconds", "0"),
        PYTHONPATH=os.pathsep.join([str(file.parent), *sys.path]),
        CLUSTER_TOPK_TUNING=str(file),
        # Without time the tuner tries only the planner's choice, so only another process meets this.
        EMULATED_JIT_FAILS=f".entry {kernel}(",
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"Compiling \d+ kernels in 2 processes", done.stdout)
    assert re.findall(r"(\S+) is left to the tuner", done.stdout) == [kernel]
    assert re.search(r"1 x 600, 50 +known +10.0 +10.0 +-  \w", done.stdout)


@pytest.mark.parametrize("words", ["", "--shape 1,2", "--shape 1,2,3", "--indexer 1,9 --batches 0", "--shape a"])
def test_wrong_commands(file, words):
    with pytest.raises(SystemExit, match="2"):
        main(["tune", str(file), *words.split()])
    assert not file.exists()
