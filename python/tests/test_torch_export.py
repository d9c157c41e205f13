"""Tests that dynamic sizes stay unconstrained in `torch.export`: no check of a limit may add a guard on them."""

import pytest
import torch
from test_torch import assert_equal, distinct
from test_torch_modes import Calling

from cluster_topk import filter_logits, log_softmax_topk, merge, route, sample, select, sparsify, topk

pytestmark = pytest.mark.only("torch")


def best_of_halves(x):
    return [topk(half, k) for half, k in zip(x.chunk(2, 1), (2, 3), strict=True)]


CALLS = {
    "merge of results": lambda x: merge(best_of_halves(x), 2, largest=True, id_offsets=[0, 4]),
    "merge of lists": lambda x: merge([x, -x], [x.long()] * 2, 2, largest=True),
    "merge of a list of ids": lambda x: merge(torch.stack([x, -x]), [x.long()] * 2, 2, largest=True),
    "merge along the batch": lambda x: merge([x, -x], [x.long()] * 2, 2, largest=True, dim=0),
    "topk of all": lambda x: topk(x, 2, axis=None),
    "sparsify of all": lambda x: [sparsify(x, 2, None)],
    "select": lambda x: select(x, 2, mask=x > 3)[:2],
    "sample": lambda x: sample(x, 3, seed=1, position=0, survivors=True),
    "filter_logits": lambda x: [filter_logits(x, 3, top_p=0.9)],
    "log_softmax_topk": lambda x: log_softmax_topk(x, 3, temperature=x.select(1, 0) + 1, mask=x > 3),
    "route": lambda x: route(x, 2, activation="sigmoid"),
}


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize("name", CALLS)
def test_a_batch_without_an_upper_bound(kind, name, strict):
    def call(x):
        return tuple(CALLS[name](x))

    torch.compiler.reset()
    batch = {0: torch.export.Dim("batch", min=2)}
    program = torch.export.export(Calling(call), (distinct(kind, 3, 8),), dynamic_shapes=(batch,), strict=strict)
    for rows in (3, 11):
        x = distinct(kind, rows, 8)
        assert_equal(program.module()(x), call(x))
