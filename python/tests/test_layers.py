"""Tests that the package's modules are layered, so that none imports from a higher layer."""

import ast
from graphlib import TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

import pytest
import test_stored
from process import run

import cluster_topk

pytestmark = pytest.mark.only("numpy")
ROOT = Path(cluster_topk.__file__).parent
# A part imports only from itself and from those in later rows. Their docstrings say what they are.
# `_torch` has several parts, since the package asks about torch long before it makes a call with it.
LAYERS = [
    ("__main__", "integrations", "jax"),
    ("_commands",),
    ("__init__", "ops"),
    ("_tuning",),
    ("_functions",),
    ("_jobs", "_masks", "_prepare", "_sparse", "_topk"),
    ("_torch.gradient", "_torch.operators", "_torch.sharded"),
    ("_torch.derivatives",),
    ("_torch.calls",),
    ("_torch.framework",),
    ("_torch.dispatch_paths",),
    ("_frameworks",),
    ("_arguments",),
    ("_torch.probes", "_torch.storage", "_torch.timing", "_torch.variable"),
    ("_torch.private",),
    ("_helpers", "_native", "_options", "_torch"),
]
# The lookup loads torch's side of the interface once a tensor arrives.
UPWARDS = {
    ("cluster_topk._frameworks.lookup", f"cluster_topk._torch.{name}") for name in ("framework", "dispatch_paths")
}


def name_of(path):
    return ".".join(path.relative_to(ROOT.parent).with_suffix("").parts).removesuffix(".__init__")


MODULES = {name_of(path): path for path in ROOT.rglob("*.py")}


def statements(node):
    """Also those within functions, but not those that only a type checker reads."""
    yield node
    if not (isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"):
        for child in ast.iter_child_nodes(node):
            yield from statements(child)


def imports(path):
    """The modules of the package that a file imports."""
    package, found = name_of(path.with_name("__init__.py")), set()
    for node in statements(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            source = resolve_name("." * node.level + (node.module or ""), package)
            for alias in node.names:
                member = f"{source}.{alias.name}"
                found.add(member if member in MODULES or alias.name == "_native" else source)
    return {name for name in found if name.partition(".")[0] == "cluster_topk"}


def part_of(module):
    names = module.split(".")[1:] or ["__init__"]
    return ".".join(names[: 2 if names[0] == "_torch" else 1])


def test_no_part_imports_from_above_or_beside_it():
    rows = {part: row for row, parts in enumerate(LAYERS) for part in parts}
    assert {*map(part_of, MODULES), "_native"} == set(rows)
    wrong = {
        (module, imported)
        for module, path in MODULES.items()
        for imported in imports(path)
        if part_of(imported) != part_of(module) and rows[part_of(imported)] <= rows[part_of(module)]
    }
    assert wrong == UPWARDS


def test_the_patch_of_torch_imports_no_torch():
    """`import torch` may import it, and would then find it, or what it needs, half imported."""
    assert run("import sys, cluster_topk.integrations.torch; print('torch' in sys.modules)") == "False\n"


def test_the_root_has_only_public_modules_and_those_that_pickles_name():
    loose = {path.stem for path in ROOT.glob("*.py")}
    assert loose == {"__init__", "__main__", "jax", "ops", *test_stored.MODULES}


def test_no_modules_import_each_other():
    graph = {module: imports(path) for module, path in MODULES.items()}
    assert "cluster_topk._functions.result_types" in graph["cluster_topk._functions.lazy"], (
        "imports within functions count"
    )
    TopologicalSorter(graph).prepare()
