"""Tests the benchmark `benches/anywhere.py`, on the CPU."""

import csv
import importlib
from pathlib import Path

import pytest
import torch
from process import python

pytestmark = pytest.mark.only("torch")
BENCHES = Path(__file__).parents[1] / "benches"

# Its calls 1 to 4 go wrong, each in another way.
SPOILT = """
import os, sys, time
sys.path.insert(0, sys.argv.pop(1))
import anywhere

def work_of(call, device, original=anywhere.work_of):
    work = original(call, device)
    faults = {1: lambda: 1 / 0, 2: lambda: os._exit(3), 3: lambda: time.sleep(600)}
    if call.number == 4:
        return work._replace(is_right=lambda ours, theirs: False)
    return work._replace(ours=faults.get(call.number, work.ours))

anywhere.work_of = work_of
sys.exit(anywhere.main())
"""


@pytest.fixture
def calls(monkeypatch):
    monkeypatch.syspath_prepend(BENCHES)
    return importlib.import_module("anywhere_calls")


def run(folder, *arguments):
    """The ended process, and the rows of its file."""
    file = folder / "rows.csv"
    done = python(*arguments, "--device", "cpu", "--size", "10", "--csv", file)
    assert file.exists(), done.stderr
    return done, list(csv.DictReader(line for line in file.read_text().splitlines() if not line.startswith("#")))


def test_the_chosen_functions_are_timed(calls, tmp_path):
    done, rows = run(tmp_path, BENCHES / "anywhere.py", "--functions", "route", "merge", "--seed", "7", "--calls", "12")
    assert done.returncode == 0, done.stderr
    assert "12 of 12 calls were right." in done.stdout
    assert {row["function"] for row in rows} == {"route", "merge"}
    for row in rows:
        call = calls.draw(7, int(row["number"]), 1024)
        assert (row["function"], int(row["k"]), row["verdict"]) == (call.function, call.k, "right")
        assert min(float(row["ours"]), float(row["torch"])) > 0


def test_a_bad_call_is_reported_and_the_run_goes_on(calls, tmp_path):
    done, rows = run(tmp_path, "-c", SPOILT, BENCHES, "--calls", "6", "--call-seconds", "5")
    verdicts = ["right", "FAILED", "CRASHED", "HUNG", "WRONG", "right"]
    assert ([row["verdict"] for row in rows], done.returncode) == (verdicts, 1)
    assert "ZeroDivisionError" in done.stderr
    for number in range(1, 5):
        assert f"{verdicts[number]}: {calls.draw(0, number, 1024)}" in done.stdout


@pytest.mark.parametrize("most_keys", [2**10, 2**26])
def test_calls_stay_within_their_size(calls, most_keys):
    drawn = [calls.draw(0, number, most_keys) for number in range(3000)]
    for call in drawn:
        rows, length = call.rows_and_length
        assert 0 < rows * length <= most_keys, call
        assert call.k <= length, call
    assert {call.function for call in drawn} == set(calls.FUNCTIONS)
    assert {call.dtype for call in drawn} == set(calls.KEY_TYPES)


def spoilt(result):
    """Copies of a result, in each of which one array has its last two rows swapped."""
    if isinstance(result, torch.Tensor):
        yield torch.cat([result[:-2], result[-2:].flip(0)])
        return
    for name, array in result._asdict().items():
        if array is not None:
            yield from (result._replace(**{name: each}) for each in spoilt(array))


def test_the_checks_tell_right_results_from_wrong_ones(calls):
    cases = {(call.function, call.case) for call in (calls.draw(0, number, 1024) for number in range(1000))}
    for function, case in sorted(cases):
        k = 0 if function in ("sample", "filter_logits") and "top-k" not in case else 20
        work = calls.work_of(calls.Call(0, function, case, "float32", (5, 300), k), "cpu")
        ours, theirs = work.ours(), work.torch()
        assert work.is_right(ours, theirs), (function, case)
        assert {work.is_right(wrong, theirs) for wrong in spoilt(ours)} == {False}, (function, case)


@pytest.mark.parametrize(("k", "top_p"), [(19, 0.9), (None, 0.9), (20, 0.8), (20, 1.0)])
def test_other_filters_are_noticed(calls, k, top_p):
    x = torch.linspace(1, 0, 300)[None]
    call = calls.Call(0, "filter_logits", "top-k+top-p", "float32", (1, 300), 21)
    assert not calls.is_filtered(x, call, calls.filter_logits(x, k, top_p=top_p))
