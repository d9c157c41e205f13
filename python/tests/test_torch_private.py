"""Tests that code that depends on torch stays in `_torch`, and that private torch names stay in `_torch/private.py`."""

import ast
import re
from importlib import import_module

import pytest
import torch
from test_layers import MODULES, part_of

from cluster_topk._helpers.versions import is_before
from cluster_topk._torch import private

pytestmark = pytest.mark.only("torch")
NAMES = {alias: each for alias, each in vars(private).items() if isinstance(each, private.Private)}
OTHERS_NAMES = {
    *("_fields", "_getframe"),  # of Python
    *("_Function", "_Model", "_array", "_cluster_topk", "_lock"),  # of the package
    *("_CUSTOM_SAMPLER_FACTORIES", "_LIMIT", "_SamplingMaskCapture", "_TOPK", "_get_logits_processor"),  # of servers
}


def is_private(name):
    return bool(re.fullmatch(r"_[A-Za-z]\w*", name)) and name not in OTHERS_NAMES


def private_names(source):
    """Those in imports from torch, in attributes of anything but `self`, and in texts that could look one up."""
    for node in ast.walk(ast.parse(source)):
        names = []
        if isinstance(node, ast.Import | ast.ImportFrom):
            start = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            paths = [(start + alias.name).split(".") for alias in node.names if not getattr(node, "level", 0)]
            names = [name for path in paths if path[0] == "torch" for name in path]
        elif isinstance(node, ast.Attribute) and ast.unparse(node.value) != "self":
            names = [node.attr]
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            names = node.value.split(".") if node.value.startswith("torch.") else [node.value]
        yield from filter(is_private, names)


@pytest.mark.parametrize(
    "source",
    [
        "import torch._x",
        "from torch._x import public",
        "from torch.public import _x as public",
        "torch._x.public()",
        "tensor._x",
        "getattr(tensor, '_x')",
        "sys.modules['torch._x.public']",
    ],
)
def test_the_search_finds_a_private_name(source):
    assert list(private_names(source)) == ["_x"]


def test_no_other_module_has_a_private_name():
    found = {module: [*private_names(path.read_text())] for module, path in MODULES.items()}
    assert {module: names for module, names in found.items() if names and module != private.__name__} == {}


def test_every_private_name_is_used():
    sources = "".join(path.read_text() for module, path in MODULES.items() if module != private.__name__)
    assert [alias for alias in NAMES if not re.search(rf"\b{alias}\b", sources)] == []


def test_nothing_else_imports_torch_or_uses_its_members():
    uses = re.compile(r"""^(import torch|from torch|torch\.|sys\.modules(\.get\(|\[)'torch)""")
    knowing = {
        part_of(module).partition(".")[0]
        for module, path in MODULES.items()
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Import | ast.ImportFrom | ast.Attribute | ast.Call | ast.Subscript)
        and uses.match(ast.unparse(node))
    }
    assert knowing == {"_torch", "integrations"}


def an_operator():
    def twice(x: torch.Tensor) -> torch.Tensor:
        return 2 * x

    return torch.library.custom_op("test_torch_private::twice", twice, mutates_args=())


# No class has these, only its objects.
OWNERS = {
    "LIBRARY": an_operator,
    "NATIVE_LIBRARY": lambda: torch.library.Library("aten", "IMPL"),
    "CONSTANT_MARK": lambda: torch.compiler.assume_constant_result(lambda: None),
}


@pytest.mark.parametrize("alias", NAMES)
def test_the_installed_torch_has_it(alias):
    each = NAMES[alias]
    if alias == "CURRENT_GPU" and not torch.version.cuda:
        pytest.skip("only a build for CUDA has it")
    if is_before(torch, tuple(map(int, each.since.split(".")))):
        assert each.or_else(None) is None, "it is older than the table says"
    elif alias in OWNERS:
        import_module(each.module)
        assert hasattr(OWNERS[alias](), each.name), f"torch {torch.__version__} lacks {each.attributes}"
    else:
        each.get()
