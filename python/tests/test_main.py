"""`python -m cluster_topk`, and `prepare`."""

import sys

import numpy as np
import pytest
from process import python

from cluster_topk import __version__, _native, prepare
from cluster_topk.__main__ import main
from cluster_topk._commands import check, timing


@pytest.fixture
def small(monkeypatch):
    monkeypatch.setattr(check, "SHAPES", check.SHAPES[-2:])
    monkeypatch.setattr(timing, "SHAPES", [(3, 100, 5)])


@pytest.mark.only("emulated")
def test_every_family_is_checked():
    # The emulator would take a minute to give the longest rows to each.
    program = "from cluster_topk._commands import check, main; del check.RUNS[0]; raise SystemExit(main.main())"
    done = python("-c", program, "--seconds", "0", "--no-times")
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"cluster-topk {__version__}" in done.stdout
    assert "GPU 0: emulated GPU, compute capability 9.0" in done.stdout
    lines = [line for line in done.stdout.splitlines() if line.startswith("  ")]
    for is_run in (False, True):
        verdicts = dict(line.split()[:2] for line in lines if ("a run of ties" in line) == is_run)
        assert {family: verdicts[family] for family in _native.families()} == dict.fromkeys(_native.families(), "right")
    of_the_fault = "sampled_cooperative_32 for a run of ties in float32, 8 x 262,144, k = 64"
    assert check.RunOfTies("sampled-cooperative").run(0) == (of_the_fault, True)


@pytest.mark.only("emulated")
def test_a_slot_that_is_not_written_gives_status_1(small, monkeypatch, capsys):
    def wrong(case, ordinal, family, trial=_native.trial):
        answer = trial(case, ordinal, family)
        if answer and getattr(case, "prefers_larger", False):
            answer[2][5 * case.k] = -1
        return answer

    monkeypatch.setattr(_native, "trial", wrong)
    monkeypatch.setattr(_native, "families", lambda: ["warp"])
    assert main(["--seconds", "0", "--no-times"]) == 1
    assert capsys.readouterr().out.count("WRONG") == 1


@pytest.mark.only("numpy")
def test_a_gpu_that_is_named_and_missing_gives_status_1():
    for number, variables in (("99", {}), ("0", {"LD_LIBRARY_PATH": "", "CUDA_VISIBLE_DEVICES": ""})):
        done = python("-m", "cluster_topk", "--gpu", number, "--seconds", "0", "--no-times", **variables)
        assert done.returncode == 1
        assert f"FAILED: GPU {number} cannot be used: " in done.stdout
        assert "right" not in done.stdout


@pytest.mark.only("numpy", "torch")
def test_without_a_gpu_it_says_why_and_uses_the_cpu(kind, small, monkeypatch, capsys):
    if kind.name == "numpy":
        monkeypatch.setattr("cluster_topk._commands.main.imported", lambda name: np if name == "numpy" else None)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setattr(_native, "describe", lambda gpu, describe=_native.describe: describe(99))
    assert main([]) == 0
    out, progress = capsys.readouterr()
    assert "The CPU is used, since GPU 0 cannot be: " in out
    assert "No GPU was checked" in out
    assert "32 of 32 are right" in out
    assert ("torch.topk" in out) == kind.is_torch
    assert "3 x 100, 5" in out
    assert "[#####" in progress


@pytest.mark.only("numpy", "emulated")
@pytest.mark.parametrize("part", [1, 2], ids=["values", "indices"])
def test_a_wrong_answer_gives_status_1(kind, part, small, monkeypatch, capsys):
    gpu, trial = 0 if kind.name == "emulated" else None, _native.trial

    def wrong(case, ordinal, family):
        answer = trial(case, ordinal, family)
        return answer if ordinal != gpu or not answer else (*answer[:part], answer[part][::-1], *answer[part + 1 :])

    monkeypatch.setattr(_native, "trial", wrong)
    monkeypatch.setattr(_native, "families", lambda: ["warp"])
    assert main(["--seconds", "0", "--no-times", *(["--cpu"] if gpu is None else [])]) == 1
    assert "WRONG" in capsys.readouterr().out


@pytest.mark.only("numpy", "torch")
def test_a_wrong_answer_among_the_times_gives_status_1(kind, small, monkeypatch):
    monkeypatch.setattr("cluster_topk._commands.main.imported", lambda name: kind.xp if name == kind.name else None)
    monkeypatch.setattr(timing, "topk", lambda x, k, topk=timing.topk: topk(x, k, largest=False))
    assert main(["--cpu", "--seconds", "0"]) == 1


@pytest.mark.only("emulated")
def test_after_prepare_no_call_loads_a_kernel():
    """A capture refuses to."""
    program = """
import emulated as e, numpy as np, cluster_topk as c
c.prepare(np.float16, e.DEVICES[0])
with e.graph():
    for rows, length, k in [(9, 16, 2), (9, 900, 9), (300, 9000, 600), (1, 200_000, 50), (2, 200_000, 70_000)]:
        x, lengths = e.empty((rows, length), "float16"), e.empty((rows,), "int32")
        for options in ({}, {"lengths": lengths, "index_offsets": 1}, {"order": "sorted_by_index"}):
            c.topk(x, k, **options)
        c.select(x, k, skip_negative_infinity=True, tie_counts=True)
        c.sample(x, k, seed=0, position=0, log_probabilities="vocabulary")
        c.merge([c.Accumulator(k).add(x)] * 2, k)
    c.topk(x, 1, 0)
    c.route(x[:, :64], 4, activation="softmax")
    try:
        c.topk(e.empty((9,), "int8"), 1)
    except RuntimeError as error:
        print("`prepare`" in str(error))
"""
    done = python("-c", program)
    assert done.stdout == "True\n", done.stderr


def test_the_arguments_of_prepare(kind):
    dtype = kind.dtype("float32")
    prepare(dtype, kind.xp.device("cpu") if kind.is_torch else "cpu")
    for arguments, error, message in [
        ((kind.dtype("bool"), "cpu"), ValueError, "dtype is 'bool'"),
        ((dtype, "mps"), ValueError, "device is 'mps'"),
        ((dtype, -1), ValueError, "device is -1"),
        ((dtype, "cuda:99"), RuntimeError, "99|no CUDA driver"),
    ]:
        with pytest.raises(error, match=message):
            prepare(*arguments)
