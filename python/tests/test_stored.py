"""Tests that data stored by earlier versions still loads. `stored/write.py` wrote it, with `x = [[1, 3, 2]]`."""

import inspect
import json
import pickle
from importlib.util import find_spec
from pathlib import Path
from typing import Any, get_type_hints

import numpy as np
import pytest
from conftest import Kind
from process import python, run

import cluster_topk

STORED = Path(__file__).with_name("stored")
PICKLE = STORED / "e91814b1.pickle"
# Its `Accumulator` knows that its chunks have had no ids.
WITH_KIND_OF_IDS = STORED / "ceb85b11.pickle"
WITH_RECORD_OF_IDS = STORED / "11c6332e.pickle"
WITH_LOG_SOFTMAX = STORED / "14dd2366.pickle"
RESULTS = {
    "TopK": [[[3]], [[1]]],
    "Selected": [[[3]], [[1]], None, None, None, None, [1]],
    "Sampled": [[1], None, None],
    "Scored": [[1], [0], None, None],
    "Routed": [[[1]], [[3]]],
    "Merged": [[[3]], [[1]]],
    "Packed": [[3], [1], [0, 1]],
}
MODULES = {
    "_topk": ["Selected", "TopK", "plan", "select", "topk"],
    "_jobs": [
        *("Accumulator", "LogSoftmaxTopK", "Merged", "Routed", "Sampled", "Scored"),
        *("filter_logits", "merge", "route", "sample"),
    ],
    "_sparse": ["Packed", "sparsify", "topk_packed"],
    "_masks": ["pack_mask", "token_mask"],
    "_prepare": ["prepare", "set_dependent_launches"],
    "_options": ["Options"],
}


@pytest.mark.only("numpy")
@pytest.mark.parametrize("name", RESULTS)
def test_pickled_results(name):
    result, cls = pickle.loads(PICKLE.read_bytes())[name], getattr(cluster_topk, name)
    assert type(result) is cls
    assert [None if array is None else array.tolist() for array in result] == RESULTS[name]
    # `torch.load` compares the classes that it may make by this name.
    assert f"{cls.__module__}\n{name}\n".encode() in PICKLE.read_bytes()


@pytest.mark.only("numpy")
@pytest.mark.parametrize("file", [PICKLE, WITH_KIND_OF_IDS, WITH_RECORD_OF_IDS], ids=lambda file: file.stem)
def test_a_pickled_accumulator_goes_on(kind, file):
    accumulator = pickle.loads(file.read_bytes())["Accumulator"]
    assert kind.lists(accumulator.add(np.float32([[0]]))) == [[[0, 1]], [[3, 0]]]
    accumulator = pickle.loads(pickle.dumps(accumulator))
    assert kind.lists(accumulator.add(np.float32([[-1]]))) == [[[-1, 0]], [[4, 3]]]


@pytest.mark.only("numpy")
@pytest.mark.parametrize("file", [WITH_KIND_OF_IDS, WITH_RECORD_OF_IDS], ids=lambda file: file.stem)
def test_a_pickled_accumulator_still_refuses_ids(file):
    accumulator = pickle.loads(file.read_bytes())["Accumulator"]
    with pytest.raises(ValueError, match="ids"):
        accumulator.add(np.float32([[0]]), ids=[7])


@pytest.mark.only("numpy")
def test_pickled_functions():
    functions = pickle.loads(PICKLE.read_bytes())["functions"]
    assert len(functions) == 14
    assert all(function is getattr(cluster_topk, name) for name, function in functions.items())


@pytest.mark.only("numpy")
def test_a_pickled_log_softmax_topk(kind):
    stored = pickle.loads(WITH_LOG_SOFTMAX.read_bytes())
    assert type(stored["LogSoftmaxTopK"]) is cluster_topk.LogSoftmaxTopK
    assert kind.lists(stored["LogSoftmaxTopK"]) == [[[0, -np.inf]], [[1, -1]], [3]]
    assert stored["functions"]["log_softmax_topk"] is cluster_topk.log_softmax_topk


@pytest.mark.only("numpy")
@pytest.mark.parametrize("module", MODULES)
def test_the_modules_that_pickles_name(module):
    assert Path(find_spec(f"cluster_topk.{module}").origin).is_file()
    for name in MODULES[module]:
        member = getattr(cluster_topk, name)
        assert pickle.loads(f"ccluster_topk.{module}\n{name}\n.".encode()) is member
        assert getattr(getattr(cluster_topk, module), name) is member
        if isinstance(member, type):
            assert member.__module__ == f"cluster_topk.{module}"
            assert inspect.getsource(member).startswith(f"class {name}")
        if name in RESULTS:
            assert tuple(get_type_hints(member)) == member._fields


def fixture_for(torch: Any, name: str) -> Path:
    # Newer versions of torch open nothing of 2.5.
    if "2.6" <= torch.__version__ < "2.11":
        pytest.skip("there is no fixture for this version of torch")
    version = "2.5" if torch.__version__ < "2.6" else "2.11"
    return STORED / f"{name}-torch-{version}.pt2"


def assert_returns_our_results(path: Path) -> None:
    """In a process that has made no call."""
    program = f"""
import json, torch, cluster_topk, cluster_topk.ops
found = torch.export.load({str(path)!r}).module()(torch.tensor([[1.0, 3.0, 2.0]]))
assert all(type(result) is getattr(cluster_topk, name) for name, result in found.items())
print(json.dumps({{name: [x if x is None else x.tolist() for x in result] for name, result in found.items()}}))
"""
    assert json.loads(run(program)) == RESULTS


@pytest.mark.only("torch")
def test_an_exported_program_may_return_our_results(tmp_path: Path) -> None:
    classes = [getattr(cluster_topk, name) for name in cluster_topk.__all__]
    assert {each.__name__ for each in classes if hasattr(each, "_fields")} == {*RESULTS, "LogSoftmaxTopK"}
    done = python(STORED / "write.py", tmp_path / "results.pt2")
    assert done.returncode == 0, done.stderr
    assert_returns_our_results(tmp_path / "results.pt2")


@pytest.mark.only("torch")
def test_an_exported_program_that_returns_our_results(kind: Kind) -> None:
    assert_returns_our_results(fixture_for(kind.xp, "dded9766-results"))


@pytest.mark.only("torch")
def test_a_program_keeps_its_own_name_for_a_result() -> None:
    program = """
import warnings, torch.utils._pytree as pytree
from cluster_topk import TopK
pytree._register_namedtuple(TopK, serialized_type_name="mine")
warnings.filterwarnings("error", ".*already registered")
import cluster_topk.ops
print(pytree.treespec_dumps(pytree.tree_structure(TopK(1, 2))))
"""
    assert '"mine"' in run(program)


@pytest.mark.only("torch")
def test_an_exported_program(kind):
    import cluster_topk.ops  # noqa: F401

    torch = kind.xp
    program = torch.export.load(fixture_for(torch, "e91814b1"))
    x = torch.tensor([[5.0, 1.0, 4.0]])
    found = {name: result.tolist() for name, result in program.module()(x).items()}
    assert found == {
        "topk": [[5]],
        "select": [[-5]],
        "sample": [0],
        "filter_logits": [[5, -np.inf, 4]],
        "route": [[10]],
        "route_padded": [[5]],
        "merge": [5],
        "sparsify": [[5, 0, 4]],
        "topk_packed": [5],
    }
    assert {f"cluster_topk.{name}.default" for name in found} <= {str(node.target) for node in program.graph.nodes}
    assert torch.func.jacfwd(lambda x: program.module()(x)["topk"])(x).flatten().tolist() == [1, 0, 0]


@pytest.mark.only("torch")
def test_an_exported_program_with_calls_that_the_functions_refuse(kind):
    import cluster_topk.ops  # noqa: F401

    program = kind.xp.export.load(fixture_for(kind.xp, "11c6332e-refused"))
    found = {name: result.tolist() for name, result in program.module()(kind.put([[5, 4, 1]], "float32")).items()}
    assert found == {"merge": [[0, 2]], "starts": [[1]], "ragged": [[1]], "packed": [1], "square": [[1, 1, 1]]}


@pytest.mark.only("torch")
def test_an_exported_program_that_checks_its_lists(kind):
    import cluster_topk.ops  # noqa: F401

    program = kind.xp.export.load(fixture_for(kind.xp, "9525bc86-checked"))
    assert [str(node.target) for node in program.graph.nodes].count("cluster_topk.check_numbers.default") == 2
    assert program.module()(kind.put([[1, 5, 4, 9]], "float32"))["topk"].tolist() == [[6]]
    # Without the selection, which would refuse that length, too.
    (check,) = [node for node in program.graph.nodes if "check_numbers" in str(node.target) and node.args[1]]
    layout, index_dtype, integers, floats = check.args
    check.target(layout, index_dtype, [each if isinstance(each, int) else 3 for each in integers], floats)
    with pytest.raises(ValueError, match="lengths"):
        check.target(layout, index_dtype, [each if isinstance(each, int) else 2 for each in integers], floats)


@pytest.mark.only("torch")
def test_an_exported_program_whose_tokens_have_ids(kind):
    import cluster_topk.ops  # noqa: F401

    if kind.xp.__version__ < "2.11":
        pytest.skip("there is no fixture for this version of torch")
    program = kind.xp.export.load(STORED / "1cd23839-ids-torch-2.11.pt2")
    assert kind.lists(program.module()(kind.put([[1, 4, 9]], "float32"))) == [[14], [32]]


@pytest.mark.only("torch")
def test_an_exported_program_that_returns_log_probabilities(kind):
    import cluster_topk.ops

    torch = kind.xp
    if torch.__version__ < "2.11":
        pytest.skip("there is no fixture for this version of torch")
    x = torch.tensor([[9.0, 1.0, 2.0]], requires_grad=True)
    found = torch.export.load(STORED / "14dd2366-log_softmax-torch-2.11.pt2").module()(x)
    assert (type(found), found.indices.tolist()) == (cluster_topk.LogSoftmaxTopK, [[2, 1]])
    torch.testing.assert_close(found.log_probabilities, (2 * x[:, [2, 1]]).log_softmax(-1))
    expected = (2 * x[:, 1:]).logsumexp(-1)
    torch.testing.assert_close(*([each, *torch.autograd.grad(each, x)] for each in (found.log_sum_exps, expected)))
