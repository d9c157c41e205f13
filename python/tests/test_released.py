"""What a program could use up to commit 120e26cc is still there. Names, words and optional parameters may be added."""

from inspect import Parameter, signature
from operator import attrgetter
from typing import get_args, get_type_hints

import pytest

import cluster_topk

pytestmark = pytest.mark.only("numpy")

STARRED = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)

CALLS = {
    "topk": "x=None, k=None, dim=-1, largest=True, sorted=True, *, out=None, input=None, axis=None, **options",
    "select": "x, k, dim=-1, largest=True, sorted=True, *, values=True, indices=True, raw_indices=False, "
    "item_counts=False, kth_values=False, better_counts=False, tie_counts=False, axis=None, **options",
    "plan": "x=None, k=None, dim=-1, largest=True, sorted=True, *, out=None, file=None, input=None, axis=None, "
    "values=None, indices=None, raw_indices=None, item_counts=None, kth_values=None, better_counts=None, "
    "tie_counts=None, **options",
    "sample": "logits, k=None, *, seed, position, temperature=1.0, min_p=0.0, top_p=1.0, ks=None, mask=None, "
    "survivors=False, log_probabilities=None",
    "route": "logits, k, *, activation, groups=1, best_groups=1, group_score='best_two', bias=None, weight_sum=None, "
    "weight_factor=None, unpadded_tokens=None, select_by_logits=False, padding=None, out=None",
    "filter_logits": "logits, k=None, *, ks=None, temperature=1.0, min_p=0.0, top_p=1.0, keep_ties=False, mask=None, "
    "min_tokens_to_keep=None, out=None",
    "sparsify": "x, k, dim=-1, largest=True, *, by_magnitude=False, ks=None, flags=False, nans='largest', "
    "tie_break='prefer_smaller_index', out=None",
    "topk_packed": "x, k=None, *, offsets, ks=None, largest=True, by_magnitude=False, global_indices=False, size=None, "
    "max_length=None, nans='largest', tie_break='prefer_smaller_index', order='stable_sorted'",
    "tuning": "path, *, seconds=30",
    "set_dependent_launches": "enabled",
    "merge": "values, ids=None, k=None, *, largest=True, id_offsets=None, nans='largest'",
    "pack_mask": "allowed",
    "token_mask": "tokens, length, *, allowed",
    "prepare": "dtype, device",
    "Accumulator": "k, *, largest=True, nans='largest'",
    "Accumulator.add": "self, x, *, ids=None, mask=None",
}
# These defaults have become markers, by which a call knows that nothing was given. They give the same results.
MARKERS = {
    **{(name, "axis"): ... for name in ("topk", "select", "plan")},
    **{(name, "largest"): ... for name in ("merge", "Accumulator")},
    **{(name, "nans"): ... for name in ("merge", "Accumulator")},
    ("route", "best_groups"): None,
    ("topk_packed", "order"): None,
}
TUPLES = {
    "TopK": "values, indices",
    "Selected": "values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts",
    "Sampled": "tokens, survivors=None, probabilities=None",
    "Scored": "tokens, log_probabilities, survivors=None, probabilities=None",
    "Routed": "experts, weights",
    "Merged": "values, indices",
    "Packed": "values, indices, offsets",
}
OPTIONS = {
    *("lengths", "starts", "offsets", "begins", "ends", "max_length", "ks", "mask", "mask_rows"),
    *("skip_negative_infinity", "always_first", "always_last", "index_offsets", "page_table", "page_rows", "page_size"),
    *("fill_value", "fill_index", "index_dtype", "next_n", "by_magnitude"),
}
WORDS = {
    "nans": {"largest", "smallest", "last", "by_sign_and_payload"},
    "determinism": {"gpu_to_gpu", "run_to_run", "not_guaranteed"},
    "tie_break": {"prefer_smaller_index", "prefer_larger_index", "unspecified"},
    "order": {"stable_sorted", "sorted", "unsorted", "sorted_by_index"},
}
_FIRST = (
    "Tensor x, SymInt k, SymInt dim=-1, bool largest=True, bool sorted=True, Tensor? lengths=None, Tensor? ks=None, "
    "Tensor? mask=None, Tensor? page_table=None"
)
_NAMED = (
    "SymInt? page_size=None, Scalar? fill_value=None, SymInt? fill_index=None, ScalarType? index_dtype=None, "
    "str? nans=None, str? determinism=None, str? tie_break=None, str? order=None"
)
OPERATORS = {
    "topk": f"({_FIRST}, *, {_NAMED}) -> (Tensor, Tensor)",
    "select": f"({_FIRST}, Tensor? starts=None, Tensor? index_offsets=None, Tensor? mask_rows=None, "
    f"Tensor? page_rows=None, Tensor? offsets=None, Tensor? begins=None, Tensor? ends=None, *, {_NAMED}, "
    "SymInt? max_length=None, SymInt? always_first=None, SymInt? always_last=None, bool? skip_negative_infinity=None, "
    "bool values=True, bool indices=True, bool raw_indices=False, bool item_counts=False, bool kth_values=False, "
    "bool better_counts=False, bool tie_counts=False, SymInt? next_n=None, bool? by_magnitude=None) "
    "-> (Tensor, Tensor, Tensor, Tensor, Tensor, Tensor, Tensor)",
    "sample": "(Tensor logits, SymInt? k, Tensor? ks=None, Tensor? mask=None, Tensor? seed_array=None, "
    "Tensor? position_array=None, Tensor? temperature_array=None, Tensor? min_p_array=None, Tensor? top_p_array=None, "
    "*, SymInt seed=0, SymInt position=0, float temperature=1., float min_p=0., float top_p=1., bool survivors=False, "
    "str? log_probabilities=None) -> Tensor[]",
    "route": "(Tensor logits, SymInt k, Tensor? bias=None, Tensor? unpadded_tokens=None, *, str activation, "
    "SymInt groups=1, SymInt best_groups=1, str group_score='best_two', float? weight_sum=None, "
    "float? weight_factor=None, bool select_by_logits=False) -> (Tensor, Tensor)",
    "merge": "(Tensor values, Tensor ids, SymInt k, Tensor? id_offsets=None, *, bool largest=True, str nans='largest') "
    "-> (Tensor, Tensor)",
    "route_padded": "(Tensor logits, SymInt k, Tensor? bias, Tensor? unpadded_tokens, Tensor padding, *, "
    "str activation, SymInt groups, SymInt best_groups, str group_score, float? weight_sum, float? weight_factor, "
    "bool select_by_logits) -> (Tensor, Tensor)",
    "filter_logits": "(Tensor logits, SymInt? k, Tensor? ks=None, Tensor? temperature_array=None, "
    "Tensor? min_p_array=None, Tensor? top_p_array=None, Tensor? mask=None, *, float temperature=1., float min_p=0., "
    "float top_p=1., bool keep_ties=False) -> Tensor",
    "sparsify": "(Tensor x, SymInt k, Tensor? ks, *, SymInt? dim, bool flags, bool largest, bool by_magnitude, "
    "str nans, str tie_break) -> Tensor",
    "topk_packed": "(Tensor x, SymInt k, Tensor offsets, Tensor? ks, *, SymInt? size, SymInt? max_length, "
    "bool global_indices, bool largest, bool by_magnitude, str nans, str tie_break, str order) "
    "-> (Tensor, Tensor, Tensor)",
    # The packages of AOTInductor name this one.
    "lean": "(Tensor x, str text, Tensor[]? tensors, SymInt[]? symbols) -> Tensor[]",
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
def test_signatures(name, monkeypatch):
    call = attrgetter(name)(cluster_topk)
    # What the call takes counts, and not what `help` shows.
    monkeypatch.delattr(call.__init__ if isinstance(call, type) else call, "__signature__", raising=False)
    released, today = parse(CALLS[name]), parameters(call)
    for parameter, (kind, default, place) in released.items():
        now, default = today.pop(parameter), MARKERS.get((name, parameter), default)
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


@pytest.mark.only("torch")
@pytest.mark.parametrize("name", OPERATORS)
def test_operators(kind, name):
    """An exported program names them."""
    import cluster_topk.ops  # noqa: F401

    schema = OPERATORS[name]
    if name in ("sparsify", "topk_packed"):
        # An operator's tensors must be positional. A call without the new one still means the same, but torch's
        # comparison lets parameters be added only at the very end.
        schema = schema.replace(", *,", ", Tensor? mask=None, *,")
    released = kind.xp._C.parse_schema(f"cluster_topk::{name}{schema}")
    assert getattr(kind.xp.ops.cluster_topk, name).default._schema.is_backward_compatible_with(released)
