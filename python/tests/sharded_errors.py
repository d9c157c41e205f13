"""Cases of `sharded_ranks.py` with invalid arguments. Every rank must raise the error of the unsharded call."""

from functools import partial
from itertools import product

import pytest
import torch
from sharded_candidates import assert_same, mesh_of, tied
from torch.distributed.tensor import Replicate, Shard, distribute_tensor

from cluster_topk import sample, select, topk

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
]


def assert_same_error(call, x, options, of_whole):
    with pytest.raises((TypeError, ValueError)) as expected:
        call(WHOLE, **of_whole)
    with pytest.raises(expected.type) as found:
        call(x, **options)
    assert str(found.value) == str(expected.value)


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
        "sharded tensors": lambda numbers: distribute_tensor(numbers, mesh, [Shard(0), Replicate()]),
    }[form]
    for call, name, valid, number in PER_ROW:
        wrong, valid = with_last(valid, number), torch.as_tensor(valid)
        assert_same_error(call, x, {name: given(wrong)}, {name: wrong})
        assert_same(call(x, **{name: given(valid)})[0].full_tensor(), call(WHOLE, **{name: valid})[0])


def per_row_numbers_outside_the_mesh(_):
    x = distribute_tensor(WHOLE, mesh_of((0, 1)), [Shard(0)])
    options = {"temperature": torch.tensor([1, 1, 1, -1.0])}
    assert_same_error(DRAW, x, options, options)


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
    for form in ("tensors", "lists", "replicated tensors", "sharded tensors")
} | {case.__name__: case for case in (per_row_numbers_outside_the_mesh, per_row_numbers_in_compiled_code, contracts)}
