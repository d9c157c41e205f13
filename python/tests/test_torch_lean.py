"""The operator `lean`, by which Inductor's code makes its calls. No program here needs a kernel of Inductor's own."""

import pytest
import torch
from test_torch import assert_equal, distinct
from torch.autograd import forward_ad

import cluster_topk.ops  # noqa: F401
from cluster_topk import filter_logits, route, sample, select, sparsify, topk

pytestmark = pytest.mark.only("torch", "torch-cuda")


def of_each_operator(x, lengths, padding):
    """With every kind of argument. Its `k` is a symbol if the shape is."""
    k = x.shape[1] // 4
    found = select(x, 30, 0, False, indices=False, item_counts=True, fill_value=torch.inf)
    return (
        *topk(x, k),
        *topk(x, 3, lengths=lengths, index_dtype=torch.int32, tie_break="prefer_larger_index", fill_value=-0.1),
        *topk(x, k, by_magnitude=True),
        found.values,
        found.item_counts,
        *sample(x, None, seed=lengths, position=k, top_p=0.9, survivors=True),
        filter_logits(x, k, keep_ties=True),
        *route(x, 2, activation="sigmoid", weight_sum=2.5),
        *route(x, k, activation="softmax", padding=padding),
        sparsify(x, k, None),
    )


def operators_called_by(call):
    with torch.autograd.profiler.profile() as profile:
        call()
    return {event.name for event in profile.function_events if event.name.startswith("cluster_topk::")}


@pytest.mark.real_gpu("the compiler starts Triton")
@pytest.mark.parametrize(("dynamic", "mode"), [(False, torch.inference_mode), (True, torch.enable_grad)])
def test_inductor_makes_every_call_by_it(kind, dynamic, mode):
    torch._dynamo.reset()
    program = torch.compile(of_each_operator, fullgraph=True, dynamic=False)
    with mode():
        for length in (12, 20)[: 1 + dynamic]:
            arguments = distinct(kind, 3, length) / 8 - 2, kind.put([0, 2, 9]), kind.put([False, True, False])
            if dynamic:
                torch._dynamo.mark_dynamic(arguments[0], 1)
            assert_equal(program(*arguments), of_each_operator(*arguments))
        assert operators_called_by(lambda: program(*arguments)) == {"cluster_topk::lean"}


@pytest.mark.real_gpu("the compiler starts Triton")
def test_it_names_a_wrong_word(kind):
    program = torch.compile(lambda x: topk(x, 1, nans='it\'s "last"'), fullgraph=True)
    with pytest.raises(ValueError, match=r"nans is .*it.*s .*last"):
        program(distinct(kind, 3))


# As a cache of Inductor holds it.
STORED_TEXT = (
    "('select', {'dim': ('literal', '1'), 'index_dtype': ('dtype', 'int32'), 'fill_value': ('float', 'inf'), "
    "'order': ('word', 'sorted_by_index'), 'item_counts': ('literal', 'True')}, ['lengths', 'k'])"
)


def test_a_stored_text_keeps_its_meaning(kind):
    x = kind.put([[2, 1, 3], [5, 6, 7]], "float32")
    results = torch.ops.cluster_topk.lean(x, STORED_TEXT, [kind.put([3, 1])], [2])
    assert kind.lists(results) == [[[2, 3], [5, torch.inf]], [[0, 2], [0, -1]], [2, 1]]
    assert results[1].dtype == torch.int32


def test_it_loses_no_tangent(kind):
    x = kind.put([[2, 1, 3], [5, 6, 7]], "float32")
    with forward_ad.dual_level():
        values, _, _ = torch.ops.cluster_topk.lean(forward_ad.make_dual(x, -x), STORED_TEXT, [kind.put([3, 1])], [2])
        assert forward_ad.unpack_dual(values).tangent.tolist() == [[-2, -3], [-5, 0]]
