"""Runs each Python code block of the user documentation as a separate program, exactly as it is written."""

import doctest
import re
import sys
from importlib import import_module
from importlib.metadata import metadata
from pathlib import Path
from types import ModuleType

import numpy as np
import pytest
from process import python, run

import cluster_topk

_HERE = Path(__file__).parent
# `ci.sh` puts the pages beside its copy of the tests. That for PyPI comes with the wheel.
if (_HERE / "getting-started.md").exists():
    _PATHS = [path for path in sorted(_HERE.glob("*.md")) if path.name != "options.md"]
    _FOR_PYPI = metadata("cluster-topk")["Description"]
else:
    _PATTERNS = "README.md", "docs/getting-started.md", "docs/patch.md", "docs/recipes.md", "docs/python/*.md"
    _PATHS = [path for pattern in _PATTERNS for path in sorted(_HERE.parents[1].glob(pattern))]
    _FOR_PYPI = (_HERE.parent / "README.md").read_text("utf-8")
PAGES = {path.name: path.read_text("utf-8") for path in _PATHS} | {"PyPI": _FOR_PYPI}
PROGRAMS = {name: re.findall(r"^```python\n(.*?)^```", text, re.DOTALL | re.MULTILINE) for name, text in PAGES.items()}


def needs_ranks(program):
    return "init_process_group" in program


def cases():
    for page, programs in PROGRAMS.items():
        for number, program in enumerate(programs, 1):
            if needs_ranks(program):
                continue
            uses_torch = re.search(r"^import .*\btorch\b", program, re.MULTILINE)
            # README's call is too large for the emulated driver.
            with_torch = ("torch", "torch-cuda") if page == "getting-started.md" else ("torch",)
            kinds = with_torch if uses_torch else ("numpy",)
            if "torch.cuda.graph" in program:
                kinds = ("torch-cuda",)
            if "import jax" in program:
                kinds = ("jax",)
            yield pytest.param(page, program, id=f"{page}-{number}", marks=pytest.mark.only(*kinds))


@pytest.mark.parametrize(("page", "program"), list(cases()))
def test_a_program_runs(kind, page, program, monkeypatch):
    # A strict `torch.export`, the default of older versions, looks up a program's globals by the name of its module.
    monkeypatch.setitem(sys.modules, "__main__", module := ModuleType("__main__"))
    names = vars(module)
    # In this process, since only here does torch run on the emulated driver.
    exec(compile(program, f"<{page}>", "exec"), names)
    if kind.device == "cuda":
        assert {each.device.type for each in names.values() if isinstance(each, kind.xp.Tensor)} == {"cuda"}


@pytest.mark.only("torch")
def test_the_program_for_torchrun_runs_on_two_ranks(tmp_path):
    (program,) = (program for programs in PROGRAMS.values() for program in programs if needs_ranks(program))
    (script := tmp_path / "sharded.py").write_text(program, "utf-8")
    torchrun = "-m", "torch.distributed.run", "--standalone", "--local-addr", "127.0.0.1", "--nproc-per-node", "2"
    done = python(*torchrun, script, GLOO_SOCKET_IFNAME="lo", CUDA_VISIBLE_DEVICES="", OMP_NUM_THREADS="1")
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("module", "name"),
    [
        pytest.param("cluster_topk.jax", "top_k", marks=pytest.mark.only("jax")),
        pytest.param("cluster_topk.integrations.torch", "patch", marks=pytest.mark.only("torch")),
    ],
)
def test_a_docstring_that_needs_a_framework(module, name):
    documented = getattr(import_module(module), name)
    examples = doctest.DocTestParser().get_doctest(documented.__doc__, {name: documented}, name, None, 0)
    failed, attempted = doctest.DocTestRunner().run(examples)
    assert failed == 0 < attempted


def _as_source(argument):
    """Source code for an argument like this one, whose arrays lie on the emulated GPU."""
    if hasattr(argument, "shape"):
        return f"empty({tuple(argument.shape)}, {_as_source(argument.dtype)})"
    return repr(str(argument).removeprefix("torch.")) if str(argument).startswith("torch.") else repr(argument)


@pytest.mark.only("torch-cuda")
def test_no_selection_from_long_rows_rules_out_the_fast_path_on_an_h200(kind, monkeypatch):
    calls = []

    def recording(function, **implied):
        def call(x, *arguments, **keywords):
            if x.shape[-1] > 4096:
                named = [f"{name}={_as_source(each)}" for name, each in {**implied, **keywords}.items()]
                calls.append(", ".join([*map(_as_source, (x, *arguments)), *named]))
            return function(x, *arguments, **keywords)

        return call

    monkeypatch.setattr(cluster_topk, "topk", recording(cluster_topk.topk))
    monkeypatch.setattr(cluster_topk, "select", recording(cluster_topk.select, values=True))
    # The programs run on the CPU, which is faster than the emulated GPU.
    monkeypatch.setattr(kind.xp.cuda, "is_available", lambda: False)
    for program in (program for programs in PROGRAMS.values() for program in programs):
        runs_here = not needs_ranks(program) and not re.search(r"torch\.cuda\.graph|\bjax\b", program)
        if runs_here and re.search(r"\b(topk|select)\(", program):
            exec(program, {"__name__": "__main__"})
    assert len(calls) >= 4

    plans = "".join(f"plan({call})\n" for call in calls)
    said = run(f"from emulated import empty\nfrom cluster_topk import plan\n{plans}", EMULATED_GPU="H200")
    paths = re.findall(r"^path +(.*)$", said, re.MULTILINE)
    assert len(paths) == len(calls)
    # Which kernel is chosen depends on the estimates. The planner says the second only if no argument is in the way.
    qualifying = "fast: ", "another kernel is expected or tuned to be faster"
    assert [(call, path) for call, path in zip(calls, paths, strict=True) if not path.startswith(qualifying)] == []
    of_indexers = [path for call, path in zip(calls, paths, strict=True) if ", 2048, " in call]
    assert len(of_indexers) >= 2
    assert all(path.startswith("fast: ") for path in of_indexers), of_indexers


@pytest.mark.only("emulated")
def test_a_plan_names_the_argument_that_rules_out_the_fast_path(kind):
    keys, mask = kind.put(np.zeros((2, 40_000), "float32")), kind.put(np.ones(1250, "int32"))
    assert "path      not the fast path, because of `mask`" in cluster_topk.plan(keys, 50, mask=mask)
    ks = kind.put(np.array([10, 100], "int32"))
    assert "path      not the fast path, because of `ks`" in cluster_topk.plan(keys, 100, ks=ks)


@pytest.mark.only("numpy")
def test_the_programs_are_found():
    assert len(PROGRAMS["getting-started.md"]) == 5
    assert len(PROGRAMS["jax.md"]) == 1
    assert len(PROGRAMS["multi-gpu.md"]) == 3
    assert len(PROGRAMS["pytorch.md"]) == 3
    assert len(PROGRAMS["sampling.md"]) == 7
    assert len(PROGRAMS["selection.md"]) == 14
    assert len(PROGRAMS["recipes.md"]) == 10
    assert len(PROGRAMS["patch.md"]) == 1
    assert all(PROGRAMS.values())


@pytest.mark.only("numpy")
def test_the_page_for_pypi_has_no_relative_link():
    """PyPI shows it without the repository."""
    assert not re.findall(r"\]\((?!https://)[^)]*\)", PAGES["PyPI"])
