"""Tests the messages about the variable `CLUSTER_TOPK` that `import torch` and `python -m cluster_topk` print."""

import os
import sys
from textwrap import dedent

import pytest
import torch
from process import python

from cluster_topk._helpers.versions import is_before
from cluster_topk._torch import variable

pytestmark = pytest.mark.only("torch")
HAS_INTERFACE = not is_before(torch, (2, 10))
with_interface = pytest.mark.skipif(not HAS_INTERFACE, reason="torch lacks the interface before 2.10")
KNOWN = "it must list some of indexer, sampler, router, topk"


@pytest.fixture
def importable(monkeypatch):
    """Another process finds the modules that this one does."""
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(sys.path))


@pytest.mark.parametrize(
    ("value", "unknown"),
    [("", None), (" indexer, sampler,,router", None), ("topks", "'topks'"), ("1,router,TOPK,1", "'1', 'TOPK'")],
)
def test_unknown_words_get_one_warning(value, unknown):
    program = """
        import sys
        from importlib.metadata import entry_points
        sys.modules["cluster_topk"] = sys.modules["torch"] = None
        for _ in range(2):
            entry_points(group="torch.backends")["cluster_topk"].load()()
    """
    done = python("-c", dedent(program), CLUSTER_TOPK=value)
    assert done.returncode == 0
    assert done.stderr.splitlines() == ([f"cluster_topk: CLUSTER_TOPK names {unknown}: {KNOWN}"] if unknown else [])


def test_a_server_does_not_repeat_the_warning_of_torchs_import():
    program = """
        import sys, types
        import torch
        print("imported", file=sys.stderr)
        from cluster_topk.integrations._replacement import install_parts
        sys.modules["server"] = types.SimpleNamespace(__version__="1.0.0")
        install_parts("server", "1.0", ["samplre", "rooter"], {})
    """
    done = python("-c", dedent(program), CLUSTER_TOPK="samplre")
    assert done.returncode == 0, done.stderr
    assert [line for line in done.stderr.splitlines() if line == "imported" or "CLUSTER_TOPK" in line] == [
        f"cluster_topk: CLUSTER_TOPK names 'samplre': {KNOWN}",
        "imported",
        f"cluster_topk: CLUSTER_TOPK names 'rooter': {KNOWN}",
    ]


def test_the_command_says_whether_the_variable_takes_effect():
    done = python("-m", "cluster_topk", "--cpu", "--seconds", "0", "--no-times", CLUSTER_TOPK="topks")
    assert done.returncode == 0, done.stdout + done.stderr
    effect = "CLUSTER_TOPK=topk takes effect with this torch, on cpu."
    if not HAS_INTERFACE:
        reason = f"torch.topk is left as it is, in torch {torch.__version__}: the kernel needs torch 2.10 or newer"
        effect = f"CLUSTER_TOPK=topk has no effect on cpu: {reason}."
    assert f"{effect}\nCLUSTER_TOPK names 'topks': {KNOWN}.\nThe variable does not list topk" in done.stdout


@with_interface
def test_a_torch_that_loads_no_entry_points_is_the_reason(importable, monkeypatch):
    monkeypatch.setenv("TORCH_DEVICE_BACKEND_AUTOLOAD", "0")
    (line,) = variable.report("topk", ["cpu"])
    assert line.startswith("CLUSTER_TOPK=topk has no effect on cpu: TORCH_DEVICE_BACKEND_AUTOLOAD keeps torch from")


@pytest.mark.parametrize(
    ("source", "said"),
    [
        # It calls no entry point, as torch before 2.5.
        (
            "__version__ = '2.4.1'\nclass empty:\n def __init__(self, *_, **__): self.topk = id",
            "has no effect on cpu: torch.topk is left as it is, in torch 2.4.1: the kernel needs torch 2.10 or newer.",
        ),
        ("raise SystemExit('broken')", "could not be tried: a program with it ends with status 1. broken"),
    ],
)
def test_another_torch_is_the_reason(monkeypatch, tmp_path, source, said):
    (tmp_path / "torch.py").write_text(source)
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(tmp_path), *sys.path]))
    assert list(variable.report("topk", ["cpu"])) == [f"CLUSTER_TOPK=topk {said}"]


def test_the_lack_of_torch_is_the_reason():
    assert list(variable.report("", [])) == [
        "CLUSTER_TOPK=topk has no effect: torch cannot be imported.",
        "The variable is not set at present.",
    ]
