"""Tests the limit on the cluster width: its setter, its environment variable, and how `plan` reports it."""

import pytest
from launches import seen_by, watching_driver

from cluster_topk import set_max_cluster_width

pytestmark = pytest.mark.only("emulated")
VARIABLE = "CLUSTER_TOPK_MAX_CLUSTER_WIDTH"
START = """
    import emulated, io, re
    from cluster_topk import *
    x, integers = emulated.empty((1, 151_936), "float32"), emulated.empty((1, 157_050), "int32")
"""


@pytest.fixture(scope="module")
def h200(tmp_path_factory):
    driver = watching_driver(tmp_path_factory.mktemp("driver"))
    return {"EMULATED_GPU": "H200", "EMULATED_RUNS_KERNELS": "0", "LD_LIBRARY_PATH": driver}


def test_every_function_obeys_the_limit(h200):
    program = """
    calls = {
        "topk": lambda: topk(x, 50),
        "a large k": lambda: topk(integers, 9000, sorted=False),
        "by index": lambda: topk(integers, 104_381, order="sorted_by_index"),
        "sample": lambda: sample(x, top_p=0.9, seed=0, position=0),
        "filter_logits": lambda: filter_logits(x, top_p=0.9),
        "log_softmax_topk": lambda: log_softmax_topk(x, 5),
        "sparsify": lambda: sparsify(x, 50),
    }
    seen = []
    for width in range(1, 9):
        set_max_cluster_width(width)
        seen.append([widest_cluster(call) for call in calls.values()])
    """
    seen = seen_by(START + program, **h200)
    assert [max(widths) for widths in seen] == list(range(1, 9))


def test_a_limit_keeps_the_fast_path(h200):
    program = """
    set_max_cluster_width(4)
    seen = plan(emulated.empty((32, 131_072), "float32"), 2048, file=io.StringIO())
    """
    assert "path      fast" in seen_by(START + program, **h200)


def test_the_plan_names_the_widest_cluster_of_all_launches(h200):
    program = r"""
    seen = []
    for keys, k, order in [(x, 50, "sorted"), (x[:, :100], 5, "sorted"), (integers, 104_381, "sorted_by_index")]:
        text = plan(keys, k, order=order, file=io.StringIO())
        named = re.search(r"the widest of all launches has (\d+)", text)
        seen.append([int(named[1]) if named else 1, widest_cluster(lambda: topk(keys, k, order=order))])
    """
    seen = seen_by(START + program, **h200)
    assert all(named == launched for named, launched in seen)
    assert {named > 1 for named, _ in seen} == {False, True}


def test_the_function_overrides_the_variable(h200):
    program = """
    call = lambda: sample(x, top_p=0.9, seed=0, position=0)
    seen = [widest_cluster(call), set_max_cluster_width(4), widest_cluster(call)]
    seen += [set_max_cluster_width(None), widest_cluster(call)]
    """
    assert seen_by(START + program, **h200, **{VARIABLE: "2"}) == [2, None, 4, 4, 2]


def test_a_bad_variable_is_named(h200):
    program = """
    try:
        topk(x, 50)
    except ValueError as error:
        seen = str(error)
    """
    message = seen_by(START + program, **h200, **{VARIABLE: "16"})
    assert message == f"{VARIABLE} is '16': it must be an integer from 1 to 8"


@pytest.mark.parametrize(("width", "error"), [(0, ValueError), (9, ValueError), (2.0, TypeError), ("2", TypeError)])
def test_a_bad_width_changes_nothing(width, error):
    set_max_cluster_width(4)
    with pytest.raises(error, match=r"^width is .*: it must be"):
        set_max_cluster_width(width)
    assert set_max_cluster_width(None) == 4
