"""Runs the Python blocks of the pages for users, each as a program of its own, exactly as it is written."""

import re
from importlib.metadata import metadata
from pathlib import Path

import pytest

_HERE = Path(__file__).parent
# `ci.sh` puts the pages beside its copy of the tests. That for PyPI comes with the wheel.
if (_HERE / "getting-started.md").exists():
    PAGES = {name: (_HERE / name).read_text("utf-8") for name in ("getting-started.md", "python.md", "README.md")}
    PAGES["PyPI"] = metadata("cluster-topk")["Description"]
else:
    _PATHS = {
        "getting-started.md": "docs/getting-started.md",
        "python.md": "docs/python.md",
        "README.md": "README.md",
        "PyPI": "python/README.md",
    }
    PAGES = {name: (_HERE.parents[1] / path).read_text("utf-8") for name, path in _PATHS.items()}
PROGRAMS = {name: re.findall(r"^```python\n(.*?)^```", text, re.DOTALL | re.MULTILINE) for name, text in PAGES.items()}


def cases():
    for page, programs in PROGRAMS.items():
        for number, program in enumerate(programs, 1):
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
def test_a_program_runs(kind, page, program):
    # In this process, since only here does torch run on the emulated driver.
    names = {"__name__": "__main__"}
    exec(compile(program, f"<{page}>", "exec"), names)
    if kind.device == "cuda":
        assert {each.device.type for each in names.values() if isinstance(each, kind.xp.Tensor)} == {"cuda"}


@pytest.mark.only("numpy")
def test_the_programs_are_found():
    assert len(PROGRAMS["getting-started.md"]) == 3
    assert len(PROGRAMS["python.md"]) == 5
    assert all(PROGRAMS.values())


@pytest.mark.only("numpy")
def test_the_page_for_pypi_has_no_relative_link():
    """PyPI shows it without the repository."""
    assert not re.findall(r"\]\((?!https://)[^)]*\)", PAGES["PyPI"])
