"""What a program could use in commit 90f4c7d is still there. Names, words and optional parameters may be added."""

from inspect import Parameter, signature
from operator import attrgetter
from typing import get_args, get_type_hints

import pytest

import cluster_topk

pytestmark = pytest.mark.only("numpy")

STARRED = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)

CALLS = {
    "topk": "x, k, dim=-1, largest=True, sorted=True, *, out=None, **options",
    "plan": "x, k, dim=-1, largest=True, sorted=True, *, out=None, file=None, **options",
    "sample": "logits, k, *, seed, position, temperature=1.0, min_p=0.0, top_p=1.0, ks=None, mask=None, "
    "survivors=False",
    "route": "logits, k, *, activation, groups=1, best_groups=1, group_score='best_two', bias=None, weight_sum=None, "
    "weight_factor=None, unpadded_tokens=None",
    "merge": "values, ids, k, *, largest=True, id_offsets=None, nans='largest'",
    "pack_mask": "allowed",
    "token_mask": "tokens, length, *, allowed",
    "Accumulator": "k, *, largest=True, nans='largest'",
    "Accumulator.add": "self, x, *, ids=None, mask=None",
}
TUPLES = {
    "TopK": "values, indices",
    "Sampled": "tokens, survivors=None, probabilities=None",
    "Routed": "experts, weights",
    "Merged": "values, indices",
}
OPTIONS = {"lengths", "ks", "mask", "page_table", "page_size", "fill_value", "fill_index", "index_dtype"}
WORDS = {
    "nans": {"largest", "smallest", "last", "by_sign_and_payload"},
    "determinism": {"gpu_to_gpu", "run_to_run", "not_guaranteed"},
    "tie_break": {"prefer_smaller_index", "prefer_larger_index", "unspecified"},
    "order": {"stable_sorted", "sorted", "unsorted", "sorted_by_index"},
}


def parameters(call):
    """The kind and default of each parameter, and its place unless it can only be given by name."""
    return {
        name: (one.kind, one.default, place if one.kind < Parameter.KEYWORD_ONLY else None)
        for place, (name, one) in enumerate(signature(call).parameters.items())
    }


def parse(text):
    return parameters(eval(f"lambda {text}: None"))


def test_names():
    assert {name.split(".")[0] for name in [*CALLS, *TUPLES, "Options"]} <= set(cluster_topk.__all__)
    assert isinstance(cluster_topk.__version__, str)
    assert cluster_topk.Accumulator(1).best is None


@pytest.mark.parametrize("name", CALLS)
def test_signatures(name):
    released, today = parse(CALLS[name]), parameters(attrgetter(name)(cluster_topk))
    for parameter, (kind, default, place) in released.items():
        now = today.pop(parameter)
        # One that was required may get a default.
        assert now == (kind, now[1] if default is Parameter.empty else default, place), parameter
    required = [new for new, (kind, default, _) in today.items() if default is Parameter.empty and kind not in STARRED]
    assert not required


@pytest.mark.parametrize("name", TUPLES)
def test_results(name):
    """A further field would break a program that unpacks the tuple."""
    result = getattr(cluster_topk, name)
    assert issubclass(result, tuple)
    assert parameters(result) == parse(TUPLES[name])


def test_options():
    today = get_type_hints(cluster_topk.Options)
    assert {*OPTIONS, *WORDS} <= set(today)
    assert not cluster_topk.Options.__required_keys__
    for name, words in WORDS.items():
        assert words <= {word for choice in get_args(today[name]) for word in get_args(choice)}, name
