"""Cases of `sharded_ranks.py` with invalid arguments.

If every rank holds the argument, every rank raises the error of the call with the whole tensor.
"""

from functools import partial
from itertools import product

import pytest
import torch
from sharded_candidates import assert_same, mesh_of, tied
from torch.distributed.tensor import Replicate, Shard, distribute_tensor

from cluster_topk import log_softmax_topk, pack_mask, route, sample, select, topk
from cluster_topk._torch.sharded.rows import ADVICE_FOR_UNEQUAL_BATCHES

WHOLE = tied(4, 100)
DRAW = partial(sample, seed=[1, 2, 3, 4], position=0)
BEST = partial(topk, k=2)
COMPILED = {"fullgraph": True, "backend": "aot_eager"}
IDS = torch.arange(100).repeat(4, 1)
# A call, the name of its argument for each row, a valid value of it, and a wrong number for the last row.
PER_ROW = [
    (DRAW, "temperature", [1.0] * 4, -1.0),
    (partial(DRAW, k=3), "top_p", [0.5] * 4, 1.5),
    (DRAW, "min_p", [0.1] * 4, torch.nan),
    (partial(DRAW, max_k=3), "ks", [1, 2, 3, 3], 4),
    (DRAW, "ids", IDS, -2),
    (partial(DRAW, id_offset=9), "ids", IDS.int(), 2**31 - 5),
    (BEST, "lengths", [5] * 4, 101),
    (partial(select, k=2), "ks", [1] * 4, 3),
    (partial(BEST, lengths=[5] * 4), "starts", [0] * 4, 99),
    (partial(BEST, starts=[0] * 4), "ends", [5] * 4, 101),
    (partial(BEST, mask=WHOLE[:2] > 0), "mask_rows", [1] * 4, 2),
    (partial(BEST, index_dtype=torch.int32), "index_offsets", [0] * 4, 2**31 - 1),
    (partial(BEST, page_table=torch.zeros(2, 10).long(), page_size=10), "page_rows", [1] * 4, 2),
    (partial(BEST, page_size=100, index_dtype=torch.int32), "page_table", [[0]] * 4, 2**30),
    (lambda x, **options: log_softmax_topk(x, 2, **options)[1:], "temperature", [1.0] * 4, -1.0),
]


def assert_same_error(call, x, options, of_whole, whole=WHOLE):
    with pytest.raises((TypeError, ValueError)) as expected:
        call(whole, **of_whole)
    with pytest.raises(expected.type) as found:
        call(x, **options)
    assert str(found.value).removesuffix(ADVICE_FOR_UNEQUAL_BATCHES) == str(expected.value)


def with_last(valid, number):
    numbers = torch.as_tensor(valid).clone()
    numbers[-1] = number
    return numbers


def per_row_numbers(form, mesh):
    placements = [Shard(0), Shard(1)]
    x = distribute_tensor(WHOLE, mesh, placements)
    given = {
        "tensors": torch.clone,
        "lists": torch.Tensor.tolist,
        "replicated tensors": lambda numbers: distribute_tensor(numbers, mesh, [Replicate()] * 2),
    }[form]
    for call, name, valid, number in PER_ROW:
        wrong, valid = with_last(valid, number), torch.as_tensor(valid)
        assert_same_error(call, x, {name: given(wrong)}, {name: wrong})
        assert_same(call(x, **{name: given(valid)})[0].full_tensor(), call(WHOLE, **{name: valid})[0])


def a_sharded_number_raises_on_its_owner(mesh):
    for placements in ([Shard(0), Replicate()], [Shard(0), Shard(1)]):
        x = distribute_tensor(WHOLE, mesh, placements)
        for call, name, valid, number in PER_ROW:
            wrong = distribute_tensor(with_last(valid, number), mesh, [Shard(0), Replicate()])
            if mesh.get_local_rank(0) == 1:
                with pytest.raises(ValueError, match="must"):
                    call(x, **{name: wrong})
            else:
                expected = call(WHOLE, **{name: torch.as_tensor(valid)})[0]
                assert_same(call(x, **{name: wrong})[0].to_local(), expected[:2])


def ranks_without_rows(_):
    """Of the first two ranks, only one has a row. The other two are outside the mesh."""
    whole, draw = WHOLE[:1], partial(sample, seed=[1], position=0)
    x = distribute_tensor(whole, mesh_of((0, 1)), [Shard(0)])
    for call, options in [
        *product([draw, partial(log_softmax_topk, k=2)], [{"temperature": each} for each in (-1.0, -1, [-1.0])]),
        (draw, {"temperature": torch.tensor(-1.0)}),
        (draw, {"temperature": torch.tensor([-1.0])}),
        (draw, {"top_p": torch.tensor(2)}),
        (draw, {"min_p": torch.tensor(torch.nan)}),
        (draw, {"ids": torch.arange(100) - 2}),
        (partial(log_softmax_topk, k=2), {"temperature": torch.tensor(-1.0)}),
        (BEST, {"index_offsets": 2**31 - 1, "index_dtype": torch.int32}),
        (BEST, {"index_offsets": torch.tensor(2**31 - 1), "index_dtype": torch.int32}),
        (BEST, {"page_table": torch.tensor([[2**30]]), "page_size": 100, "page_rows": [0], "index_dtype": torch.int32}),
        (BEST, {"page_table": torch.tensor([[0]]), "page_size": 10}),
    ]:
        assert_same_error(call, x, options, options, whole)


def the_shapes_in_a_message_are_the_callers(mesh):
    flags, column = WHOLE > 0, torch.ones(4, 1, dtype=torch.int64)
    masks = [flags[:3], flags[:, :50], flags[0, :50], pack_mask(flags[:, :50]), pack_mask(flags[:3]), flags.int()]
    for placements, (call, options) in product(
        ([Shard(0), Replicate()], [Shard(0), Shard(1)], [Shard(1), Replicate()]),
        [
            *product([BEST, DRAW, partial(log_softmax_topk, k=2)], [{"mask": mask} for mask in masks]),
            (BEST, {"lengths": column}),
            (BEST, {"lengths": column[:, 0], "next_n": 2}),
            (BEST, {"lengths": column[:1, 0], "next_n": 3}),
            (DRAW, {"temperature": column}),
            (DRAW, {"ids": IDS[:, :50]}),
            (partial(route, k=2, activation="sigmoid"), {"padding": column > 0}),
        ],
    ):
        assert_same_error(call, distribute_tensor(WHOLE, mesh, placements), options, options)


def per_row_numbers_in_compiled_code(mesh):
    x = distribute_tensor(WHOLE, mesh, [Shard(0), Replicate()])
    for call, name, valid, number in (PER_ROW[0], PER_ROW[4], PER_ROW[6]):
        torch.compiler.reset()
        compiled = torch.compile(lambda x, numbers, call=call, name=name: call(x, **{name: numbers})[0], **COMPILED)
        valid = torch.as_tensor(valid)
        assert_same(compiled(x, valid).full_tensor(), call(WHOLE, **{name: valid})[0])
        with pytest.raises(ValueError, match=r"\[3\] is|an id"):
            compiled(x, with_last(valid, number))


def contracts(mesh):
    wrong = [
        {"determinism": determinism, "tie_break": tie_break}
        for determinism in ("not_guaranteed", "run_to_run")
        for tie_break in ("prefer_smaller_index", "prefer_larger_index")
    ]
    wrong += [{"sorted": False, "order": "sorted"}, {"determinism": "always"}, {"tie_break": 1}, {"order": "best"}]
    wrong += [{"sorted": 1}, {"largest": None}, {"nans": "first"}, {"index_dtype": torch.int8}, {"unknown": None}]
    for placement, function, options in product((Replicate(), Shard(0), Shard(1)), (topk, select), wrong):
        x = distribute_tensor(WHOLE, mesh, [placement] * 2)
        assert_same_error(partial(function, k=2), x, options, options)


CASES = {
    f"wrong numbers for one row, in {form}": partial(per_row_numbers, form)
    for form in ("tensors", "lists", "replicated tensors")
} | {
    case.__name__: case
    for case in (
        a_sharded_number_raises_on_its_owner,
        ranks_without_rows,
        the_shapes_in_a_message_are_the_callers,
        per_row_numbers_in_compiled_code,
        contracts,
    )
}
