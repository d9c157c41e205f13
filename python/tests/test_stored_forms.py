"""Tests that the fields of result tuples and the parameters of operators do not change, since stored data uses them."""

from inspect import signature

import pytest

import cluster_topk

TUPLES = {
    "TopK": "values, indices",
    "Selected": "values, indices, raw_indices, item_counts, kth_values, better_counts, tie_counts",
    "Sampled": "tokens, survivors=None, probabilities=None",
    "Scored": "tokens, log_probabilities, survivors=None, probabilities=None",
    "LogSoftmaxTopK": "log_probabilities, indices, log_sum_exps",
    "Routed": "experts, weights",
    "Merged": "values, indices",
    "Packed": "values, indices, offsets",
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
    "log_softmax_topk": "(Tensor logits, SymInt k, Tensor? temperature_array=None, Tensor? mask=None, *, "
    "float temperature=1.) -> (Tensor, Tensor, Tensor)",
    "sparsify": "(Tensor x, SymInt k, Tensor? ks, *, SymInt? dim, bool flags, bool largest, bool by_magnitude, "
    "str nans, str tie_break) -> Tensor",
    "topk_packed": "(Tensor x, SymInt k, Tensor offsets, Tensor? ks, *, SymInt? size, SymInt? max_length, "
    "bool global_indices, bool largest, bool by_magnitude, str nans, str tie_break, str order) "
    "-> (Tensor, Tensor, Tensor)",
    "copy_for_backward": "(Tensor argument) -> Tensor",
    # The packages of AOTInductor name this one.
    "lean": "(Tensor x, str text, Tensor[]? tensors, SymInt[]? symbols) -> Tensor[]",
}


@pytest.mark.only("numpy")
@pytest.mark.parametrize("name", TUPLES)
def test_results(name):
    """A pickle has the fields by their places."""
    fields = signature(getattr(cluster_topk, name)).parameters.values()
    assert ", ".join(str(each.replace(annotation=each.empty)) for each in fields) == TUPLES[name]


@pytest.mark.only("torch")
@pytest.mark.parametrize("name", OPERATORS)
def test_operators(kind, name):
    """An exported program names them."""
    import cluster_topk.ops  # noqa: F401

    schema = OPERATORS[name]
    if added := {"sparsify": "mask", "topk_packed": "mask", "sample": "ids"}.get(name):
        # An operator's tensors must be positional. A call without the new one still means the same, but torch's
        # comparison lets parameters be added only at the very end.
        schema = schema.replace(", *,", f", Tensor? {added}=None, *,")
    stored = kind.xp._C.parse_schema(f"cluster_topk::{name}{schema}")
    assert getattr(kind.xp.ops.cluster_topk, name).default._schema.is_backward_compatible_with(stored)
