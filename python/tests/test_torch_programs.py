"""Tests the benchmark `benches/against_torch.py --programs`, on the CPU."""

import csv
import importlib
import sys
from pathlib import Path

import pytest
import torch
from process import run

from cluster_topk._helpers.versions import is_before

pytestmark = [pytest.mark.only("torch"), pytest.mark.skipif(is_before(torch, (2, 10)), reason="it has no patch")]
BENCHES = Path(__file__).parents[1] / "benches"


@pytest.fixture
def bench(monkeypatch):
    """The script, with small programs and few turns."""
    monkeypatch.syspath_prepend(BENCHES)
    module = importlib.import_module("against_torch")
    limits = {"layers": 1, "tokens": 2, "calls": 3, "pixels": 16}
    small = [
        program._replace(cpu={name: min(number, limits.get(name, 64)) for name, number in program.cpu.items()})
        for program in module.PROGRAMS
    ]
    monkeypatch.setattr(module, "PROGRAMS", small)
    monkeypatch.setattr(module, "PROGRAM_TURNS", 2)
    monkeypatch.setattr(sys, "argv", ["against_torch.py", "--programs", "--device", "cpu"])
    # The script sets these two.
    monkeypatch.setenv("RAYON_NUM_THREADS", "1")
    threads = torch.get_num_threads()
    yield module
    torch.set_num_threads(threads)


def rows_of(output):
    return list(csv.DictReader(line for line in output.splitlines() if not line.startswith("#")))


def test_the_output_is_a_file_with_a_row_for_each_program(bench, capsys):
    assert bench.main() == 0
    output = capsys.readouterr().out
    machine, commit, versions, *_ = output.splitlines()
    assert machine.removeprefix("# machine: ") not in ("", machine)
    assert commit == "# commit:"
    assert f"torch {torch.__version__}" in versions
    rows = rows_of(output)
    assert [(row["program"], row["verdict"]) for row in rows] == [(each.name, "right") for each in bench.PROGRAMS]
    assert all(float(row[column]) >= 0 for row in rows for column in ("ours", "torch", "topk"))


def test_each_time_is_that_of_its_own_kernel(bench):
    """By this clock a call of our kernel takes 5 ms, and the rest of the program 2 ms."""
    x, runs = torch.randn(100), []

    def program():
        runs.append(x.topk(3))

    times, verdict = bench.time_program(program, "cpu", lambda: (5 * bench.counts().served + 2 * len(runs)) / 1e3)
    assert (times, verdict) == (pytest.approx([7, 2, 0]), "right")


def test_a_wrong_result_fails_the_run(bench, monkeypatch, capsys):
    def spoilt(x, k, topk=torch.topk):
        """With our kernel it misses the best key."""
        before = bench.counts()
        result = topk(x, k)
        return result if bench.counts() == before else topk(x.masked_fill(x == x.max(), -9), k)

    monkeypatch.setattr(torch, "topk", spoilt)
    monkeypatch.setattr(bench, "PROGRAMS", bench.PROGRAMS[-1:])
    monkeypatch.setattr(bench, "calls_of_topk", lambda _: [bench.partial(spoilt, torch.randn(64), 4)])
    assert bench.main() == 1
    assert [row["verdict"] for row in rows_of(capsys.readouterr().out)] == ["WRONG"]


def test_a_call_that_stays_with_torch_is_named(bench):
    x, out = torch.randn(100), (torch.empty(3), torch.empty(3, dtype=torch.int64))
    assert bench.verdict_on(bench.calls_of_topk(lambda: torch.topk(x, 3, out=out))) == "handed back"


def test_the_programs_need_only_torch_and_work_in_both_sizes():
    """Tensors on the device `meta` have shapes, but no data."""
    program = f"""
import sys
sys.path.insert(0, {str(BENCHES)!r})
sys.modules["cluster_topk"] = None
from programs import PROGRAMS
for program in PROGRAMS:
    for size in program.cpu, program.cuda:
        # Every layer and token has the same code.
        program.make("meta", **{{name: 2 if name in ("layers", "tokens") else size[name] for name in size}})()
"""
    run(program)
