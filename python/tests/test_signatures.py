"""Tests that the signatures in `help` and in the reference are accurate. `typed_calls.py` covers type checkers."""

import re
from inspect import Parameter, isfunction, signature
from typing import Literal, get_args, get_origin, get_type_hints

import numpy as np
import pytest

import cluster_topk
from cluster_topk import Accumulator, Options, filter_logits, merge, plan, route, sample, sparsify, topk, topk_packed

KEYS = np.float32([[1, 9, 3, 4], [8, 5, 6, 7]])
REQUIRED = {
    "topk": "x k",
    "select": "x k",
    "plan": "x k",
    "merge": "values ids k largest",
    "sample": "logits seed position",
    "filter_logits": "logits",
    "log_softmax_topk": "logits k",
    "route": "logits k activation",
    "sparsify": "x k",
    "topk_packed": "x offsets",
    "pack_mask": "allowed",
    "token_mask": "tokens length allowed",
    "prepare": "dtype device",
    "set_cooperative_share": "share",
    "set_max_cluster_width": "width",
    "set_dependent_launches": "enabled",
    "tuning": "path",
}
FUNCTIONS = [name for name in cluster_topk.__all__ if isfunction(getattr(cluster_topk, name))]
# Each with a call that passes its keywords on, and its parameters that take one of a few strings.
CHOICES = {
    Options: (lambda **word: topk(KEYS, 2, **word), "nans determinism tie_break order"),
    sample: (lambda **word: sample(KEYS, seed=0, position=0, **word), "log_probabilities top_p_among"),
    filter_logits: (lambda **word: filter_logits(KEYS, **word), "top_p_among"),
    route: (lambda **word: route(KEYS, 2, **{"activation": "identity", **word}), "activation group_score"),
    merge: (lambda **word: merge([topk(KEYS, 2)], 2, largest=True, **word), "nans"),
    Accumulator.__init__: (lambda **word: Accumulator(2, **word).add(KEYS), "nans"),
    sparsify: (lambda **word: sparsify(KEYS, 2, **word), "nans tie_break"),
    topk_packed: (lambda **word: topk_packed(KEYS[0], 2, offsets=[0, 4], **word), "nans tie_break order"),
}


@pytest.mark.only("numpy")
@pytest.mark.parametrize("name", FUNCTIONS)
def test_required_arguments_show_no_default(name):
    shown = signature(getattr(cluster_topk, name)).parameters.values()
    required = [each.name for each in shown if each.default is Parameter.empty and each.kind != Parameter.VAR_KEYWORD]
    assert required == REQUIRED[name].split()


@pytest.mark.only("numpy")
@pytest.mark.parametrize("name", [*FUNCTIONS, "Accumulator"])
def test_no_default_is_shown_as_a_marker(name):
    assert ... not in [each.default for each in signature(getattr(cluster_topk, name)).parameters.values()]


@pytest.mark.only("numpy")
def test_a_default_that_is_shown_does_what_leaving_it_out_does(kind):
    def results(function, arguments, keywords):
        found = function(*arguments, **keywords)
        return found.add(x) if function is Accumulator else found

    x = np.float32([[1, np.nan, -3, 2], [-8, 5, 6, 7]])
    lists = x[None], np.arange(8).reshape(1, 2, 4), 2
    for function, arguments in {topk: (x, 2), sparsify: (x, 2), merge: lists, Accumulator: (2,)}.items():
        optional = list(signature(function).parameters.values())[len(arguments) :]
        shown = {each.name: each.default for each in optional if each.default is not Parameter.empty}
        required = {"largest": True} if function is merge else {}
        np.testing.assert_equal(results(function, arguments, shown | required), results(function, arguments, required))


def words_of(annotation):
    if get_origin(annotation) is Literal:
        return set(get_args(annotation))
    return {word for choice in get_args(annotation) for word in words_of(choice)}


@pytest.mark.only("numpy")
@pytest.mark.parametrize(
    ("owner", "name"),
    [(owner, name) for owner, (_, names) in CHOICES.items() for name in names.split()],
    ids=lambda each: getattr(each, "__qualname__", each),
)
def test_a_literal_has_the_words_that_the_call_takes(owner, name):
    call, _ = CHOICES[owner]
    with pytest.raises(ValueError, match="it must be one of") as refusal:
        call(**{name: "none_of_them"})
    taken = re.findall(r"\w+", str(refusal.value).partition("it must be one of")[2])
    assert words_of(get_type_hints(owner)[name]) == set(taken)


def other_forms(x):
    """The calls that leave out a parameter that is shown as required."""
    best = topk(input=x, k=2)
    return best.indices, merge([best], 1, largest=True).indices, merge([best], k=1, largest=True).indices


@pytest.mark.only("numpy", "torch")
def test_a_required_argument_may_come_in_another_way(kind):
    x = kind.put(KEYS)
    assert kind.lists(other_forms(x)) == [[[1, 3], [0, 3]], [[1], [0]], [[1], [0]]]
    assert plan(input=x, k=2) == plan(x, 2)


@pytest.mark.only("torch")
def test_the_compiler_traces_those_ways(kind):
    def compiled(function):
        return kind.xp.compile(function, fullgraph=True, backend="eager")

    x = kind.put(KEYS)
    assert kind.lists(compiled(other_forms)(x)) == kind.lists(other_forms(x))
    best = compiled(topk)(input=x, k=2)
    assert kind.lists(best) == [[[9, 4], [8, 7]], [[1, 3], [0, 3]]]
    assert kind.lists(compiled(merge)([best], 1, largest=True)) == [[[9], [8]], [[1], [0]]]
