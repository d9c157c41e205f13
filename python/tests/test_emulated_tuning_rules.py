"""Tests the tuner's rules: which launches it times, which of them may win, and how it updates the table's file."""

import os
import re
import stat

import emulated
import numpy as np
import pytest
from oracle import keys
from tables import FOLLOWED, HURRIED, INDEXER, entries, planned, rewrite, rivals, table_file  # noqa: F401

from cluster_topk import select, set_dependent_launches, topk, tuning
from cluster_topk.__main__ import main
from cluster_topk._tuning import tune

pytestmark = pytest.mark.only("emulated")
K = 50


def test_where_nothing_wins_the_planner_goes_on_deciding(kind, file, monkeypatch):
    monkeypatch.setenv("EMULATED_TIMES", "*=10")
    ends = [emulated.empty((1, length), "float32") for length in (2052, 4096)]
    untuned = [planned(x, K, **INDEXER) for x in ends]
    with tuning(file, seconds=0):
        select(kind.put(keys((1, 4096))), K, **INDEXER)
    tuned = [planned(x, K, **INDEXER) for x in ends]
    assert [plan.replace(f"; {FOLLOWED}", "") for plan in tuned] == untuned
    assert all(FOLLOWED in plan for plan in tuned)


def test_a_winner_must_not_lose_at_the_other_end_of_its_class(kind, file, monkeypatch):
    # The class has 3 and 4 rows. The fastest launch for 4 is the slowest for 3.
    fastest, second, *_ = rivals(4, 100, K)
    times = f"{fastest.launch}/{3 * fastest.width}=11 {fastest.launch}=5 {second.launch}=7 *=10"
    monkeypatch.setenv("EMULATED_TIMES", times)
    with tuning(file) as reports:
        topk(kind.put(keys((4, 100))), K)
    assert f"the tuning table names {second.name}" in planned(emulated.empty((3, 100), "float32"), K)
    assert re.search(rf"{fastest.name} .* 5.00  slower at 3 x 65, k 33", reports[0])


def test_copies_of_the_keys_take_turns(kind, file, monkeypatch):
    monkeypatch.setenv("EMULATED_TIMES", "repeated=1 *=10")
    with tuning(file, seconds=0) as reports:
        topk(kind.put(keys((1, 100))), K)
    assert re.search(r" 10.00  planned", reports[0])


def test_the_command_times_what_a_server_does(file, monkeypatch):
    def noting(x, k, **options):
        is_dependent = set_dependent_launches(False)
        set_dependent_launches(is_dependent)
        calls.append((is_dependent, options["lengths"].get().tolist() if "lengths" in options else None))
        if len(calls) == 1 + 3:
            raise KeyboardInterrupt
        # Only as many keys as the emulator has time for.
        shortened = {"lengths": emulated.full((len(x.view_),), 9, "int32")} if "lengths" in options else {}
        return select(x, k, **(options | shortened))

    calls = []
    monkeypatch.setattr(tune, "select", noting)
    main(["tune", str(file), "--indexer", "2048,131072", "--batches", "4", "--shape", "1,9,1", *HURRIED])
    lengths = [length for _, each in calls for length in each or []]
    assert {(length - 1).bit_length() for length in lengths} >= {14, 15, 16, 17}, "one up to each power of two"
    assert all(is_dependent == (each is not None) for is_dependent, each in calls)
    assert not set_dependent_launches(False)


def test_a_winner_must_not_lose_on_the_short_rows_of_a_graph(file, monkeypatch, capsys):
    def dictating(*arguments, lengths, **options):
        is_short = lengths.get().max() <= 6 * 8
        monkeypatch.setenv("EMULATED_TIMES", f"{other.launch}={11 if is_short else 1} {winner.launch}=7 *=10")
        return select(*arguments, lengths=lengths, **options)

    winner, other, *_ = rivals(2, 256, 8, of_indexer=True)
    monkeypatch.setattr(tune, "select", dictating)
    command = ["tune", str(file), "--indexer", "8,256", "--batches", "2", "--form", "plain", "--exact"]
    assert main([*command, "--order", "any", *HURRIED]) == 0
    rewrite(file, untried=[other.name, winner.name])
    assert main([*command, "--order", "any", "--processes", "1"]) == 0
    assert [entry["variant"] for entry in entries(file)] == [winner.name]
    assert re.search(r"plain +short +10.0 +7.0", capsys.readouterr().out)


def test_only_the_classes_of_graphs_are_timed_with_short_rows():
    cases = tune.indexer_cases(2048, 131_072, ["plain", "ends"], [8, 1024])
    short = {(case.form, case.rows, case.length): case.lengths_by_batch().get("short") for case in cases}
    assert all(short[form, 8, bound] for form in ("plain", "ends") for bound in (32_768, 131_072))
    assert max(short["plain", 8, 131_072]) <= 6 * 2048
    # An eager call is bound by its longest row.
    assert short["plain", 8, 16_384] is short["plain", 1024, 131_072] is None


def test_calls_share_an_entry_only_on_the_same_path(kind, file):
    with tuning(file, seconds=0):
        select(kind.put(keys((2, 600))), K, **INDEXER)
    assert "tuning table" in planned(emulated.empty((2, 1000), "float32"), K, **INDEXER)
    assert "tuning table" in planned(emulated.empty((2, 600), "float32"), K, **INDEXER | {"index_dtype": np.int64})
    assert "tuning table" not in planned(emulated.empty((2, 600), "int32"), K, **INDEXER)


def test_a_file_is_written_only_for_what_is_new(kind, file):
    x = kind.put(keys((1, 100)))
    with tuning(file, seconds=0):
        topk(x, 1)
    rewrite(file, untried=[])
    # Root may write any file, but not a folder.
    lock = file.with_name("table.json.lock")
    lock.unlink()
    lock.mkdir()
    before = file.stat().st_ino, file.read_text()
    with tuning(file, seconds=0) as reports:
        topk(x, 1)
        assert not reports
        with pytest.warns(RuntimeWarning, match="no further call is tuned: .*table.json.lock: "):
            topk(x, 9)
    assert (file.stat().st_ino, file.read_text()) == before


def test_a_file_keeps_its_mode(kind, file):
    with tuning(file, seconds=0):
        file.chmod(0o664)
        umask = os.umask(0o022)
        try:
            topk(kind.put(keys((1, 100))), 1)
        finally:
            os.umask(umask)
    assert (len(entries(file)), stat.S_IMODE(file.stat().st_mode)) == (1, 0o664)


def test_an_empty_file_is_an_empty_table(kind, file):
    file.touch()
    with tuning(file, seconds=0):
        topk(kind.put(keys((1, 100))), 1)
    assert len(entries(file)) == 1


def test_a_class_that_ran_out_of_time_is_resumed(kind, file, monkeypatch):
    def timed(report):
        return re.findall(r"^(\S+) +[\d.]+ +[\d.]+", report, re.MULTILINE)

    x = kind.put(keys((1, 100)))
    winner, so_far, *others = rivals(1, 100, K)
    monkeypatch.setenv("EMULATED_TIMES", f"{winner.launch}=5 *=10")
    with tuning(file, seconds=0) as first:
        for _ in range(2):
            topk(x, K)
    (planners,) = timed(*first)
    with tuning(file, seconds=0) as second:
        topk(x, K)
    assert len(second) == 1
    # As if a run had got further.
    assert {one.name for one in (winner, so_far, *others)} < set(entries(file)[0]["untried"])
    rewrite(file, variant=so_far.name, untried=[winner.name])
    with tuning(file) as third:
        topk(x, K)
    assert timed(*third) == [planners, so_far.name, winner.name]
    assert [(entry["variant"], entry["untried"]) for entry in entries(file)] == [(winner.name, [])]


@pytest.mark.parametrize("winner", ["serving-t256-divided", None])
def test_a_table_that_names_a_launch_of_an_earlier_version_opens(kind, file, winner):
    x = kind.put(keys((1, 100)))
    with tuning(file, seconds=0):
        expected = kind.get(topk(x, K).indices).tolist()
    rewrite(file, variant=winner, untried=["serving-t256-divided"])
    with tuning(file, seconds=0) as reports:
        assert ("measured with another build" if winner else FOLLOWED) in planned(x, K)
        assert kind.get(topk(x, K).indices).tolist() == expected
    assert len(reports) == 1
    assert "serving-t256-divided" not in file.read_text()


def test_the_command_keeps_to_its_time_and_goes_on(file, monkeypatch, capsys):
    winner = rivals(1, 99, 1)[0]
    monkeypatch.setenv("EMULATED_TIMES", f"{winner.launch}=5 *=10")
    command = ["tune", str(file), "--shape", "1,99,1", "--processes", "1"]
    for limit, count in ((["--minutes", "0"], 0), (["--seconds", "0"], 1)):
        assert main([*command, *limit]) == 0
        assert "The time ran out for 1 of 1 shapes" in capsys.readouterr().out
        assert len(entries(file)) == count
    rewrite(file, untried=[winner.name])
    assert main(command) == 0
    assert "ran out" not in capsys.readouterr().out
    assert [(entry["variant"], entry["untried"]) for entry in entries(file)] == [(winner.name, [])]
