"""Cases of `sharded_ranks.py` for shards of any size, which `DTensor.from_local` accepts with or without `shape`."""

from functools import partial
from itertools import product

import pytest
import torch
from sharded_candidates import GATHERING_TOPK, assert_same, collectives_of, mesh_of, tied
from sharded_log_softmax import assert_accurate, exact
from torch.distributed.tensor import DTensor, Shard, distribute_tensor
from torch.testing import assert_close

from cluster_topk import log_softmax_topk, pack_mask, route, sample, select, topk

ROWS = 4
DRAW = partial(sample, seed=torch.arange(ROWS) + 3, position=2)
NAMES_SHAPE = "pass the full tensor's shape and stride to DTensor.from_local"


def distinct(rows, columns):
    return torch.randperm(rows * columns, generator=torch.manual_seed(0)).view(rows, columns) * (4 / rows / columns)


def cut(whole, sizes, dim, *, with_shape):
    """Returns a `DTensor` on as many ranks as there are sizes."""
    mesh = mesh_of(tuple(range(len(sizes))))
    own = whole.detach().split(sizes, dim)[mesh.get_local_rank()].contiguous()
    shape = {"shape": whole.shape, "stride": whole.stride()} if with_shape else {}
    return DTensor.from_local(own, mesh, [Shard(dim)], **shape)


def on_its_ranks(case, sizes, with_shape, _):
    if mesh_of(tuple(range(len(sizes)))).get_coordinate() is not None:
        case(sizes, partial(cut, with_shape=with_shape))


def local(results):
    return [each.to_local() for each in results if each is not None]


def given(results):
    return [each for each in results if each is not None]


def batches_make_no_collective(sizes, cut):
    rows = sum(sizes)
    whole, counts = distinct(rows, 40), torch.arange(rows) + 2
    flags = whole > 1
    for call, arrays in [
        (partial(topk, k=2), {}),
        (partial(topk, k=2), {"lengths": counts, "starts": counts, "mask": flags, "index_offsets": counts}),
        (partial(topk, k=2, page_size=40), {"mask": pack_mask(flags), "page_table": counts[:, None]}),
        (partial(select, k=2, item_counts=True), {"ks": counts % 3}),
        (partial(sample, position=0, max_k=20), {"seed": counts, "temperature": counts / 4, "ks": counts}),
        (partial(sample, position=0), {"seed": counts, "top_p": 1 / counts, "ids": whole.argsort()}),
        (partial(log_softmax_topk, k=2), {"temperature": counts / 4, "mask": flags}),
        (partial(route, k=2, activation="sigmoid"), {"padding": counts % 2 == 0}),
    ]:
        x = cut(whole, sizes, 0).requires_grad_()
        mesh, sharded = x.device_mesh, {name: cut(array, sizes, 0) for name, array in arrays.items()}
        results, collectives = collectives_of(mesh, partial(call, x, **sharded))
        expected = given(call(whole.requires_grad_(), **arrays))
        assert_same(local(results), [each.split(sizes)[mesh.get_local_rank()] for each in expected])
        assert (collectives, {len(each) for each in given(results)}) == (0, {len(x)})
        for ours, theirs in zip(local(results), expected, strict=True):
            if theirs.requires_grad:
                backward = partial(torch.autograd.grad, ours.sum(), x, retain_graph=True)
                (gradient,), collectives = collectives_of(mesh, backward)
                (of_whole,) = torch.autograd.grad(theirs.sum(), whole, retain_graph=True)
                assert collectives == 0
                assert_close(gradient.to_local(), of_whole.split(sizes)[mesh.get_local_rank()])


def groups_of_rows_make_no_collective(sizes, cut):
    whole, lengths = distinct(2 * sum(sizes), 40), torch.arange(sum(sizes)) + 3
    x = cut(whole, [2 * size for size in sizes], 0)
    call = partial(topk, x, 2, next_n=2, lengths=cut(lengths, sizes, 0))
    (_, indices), collectives = collectives_of(x.device_mesh, call)
    row_lengths = (lengths[:, None] + torch.tensor([-1, 0])).view(-1, 1)
    expected = whole.masked_fill(torch.arange(40) >= row_lengths, -1).topk(2).indices
    assert_same(indices.to_local(), expected.split([2 * size for size in sizes])[x.device_mesh.get_local_rank()])
    assert collectives == 0


def a_plain_argument_needs_chunks_of_rows(sizes, cut):
    with pytest.raises(ValueError, match=r"torch\.chunk gives. For the shape \[8, 40\], .* shard the per-row"):
        topk(cut(distinct(8, 40), sizes, 0), 2, lengths=[5] * 8)


def candidates_fit_any_shards(sizes, cut):
    whole = distinct(ROWS, sum(sizes))
    x, mask = cut(whole, sizes, 1).requires_grad_(), whole < 3
    for k in (2, 60):
        (values, indices), collectives = collectives_of(x.device_mesh, partial(topk, x, k))
        assert_same([*local([values, indices]), collectives], [*whole.topk(k), 1])
        assert_same(local(topk(x, k, mask=cut(mask, sizes, 1))), list(whole.masked_fill(~mask, -1).topk(k)))
        results = local(log_softmax_topk(x, k, temperature=0.5))
        expected = exact(whole.requires_grad_(), k, 0.5)
        assert_accurate(results, expected)
        (gradient,) = torch.autograd.grad(results[0].sum() + results[2].sum() + values.to_local().sum(), x)
        (of_whole,) = torch.autograd.grad(expected[0].sum() + expected[2].sum() + whole.topk(k).values.sum(), whole)
        assert_close(gradient.to_local(), of_whole.split(sizes, 1)[x.device_mesh.get_local_rank()])
    # The padding of a short shard must not displace the worst keys.
    whole = tied(ROWS, sum(sizes))
    for call in (
        partial(topk, k=100, nans="last"),
        partial(select, k=110, largest=False, item_counts=True),
        partial(DRAW, k=50, top_p=0.9, id_offset=7, survivors=True),
        partial(DRAW, ks=[1, 2, 3, 50], max_k=50, survivors=True),
    ):
        assert_same(local(call(cut(whole, sizes, 1))), given(call(whole)))


def compiled_candidates_fit_any_shards(sizes, cut):
    whole = distinct(ROWS, sum(sizes))
    torch.compiler.reset()
    compiled = partial(torch.compile, fullgraph=True, backend="aot_eager")
    assert_same(local(compiled(partial(topk, k=3))(cut(whole, sizes, 1))), list(whole.topk(3)))
    with pytest.raises(RuntimeError, match=NAMES_SHAPE):
        compiled(lambda x: DRAW(x).tokens)(cut(whole, sizes, 1))


def k_is_limited_by_the_true_length(sizes, cut):
    with pytest.raises(ValueError, match="k is 101: it must be at most 100, the length of a row"):
        topk(cut(distinct(ROWS, 100), sizes, 1), 101)


def calls_that_need_the_offset_name_shape(sizes, cut):
    whole = distinct(ROWS, sum(sizes))
    x, mask = cut(whole, sizes, 1), whole[0] > 1
    with_mask = product([partial(topk, k=2), partial(log_softmax_topk, k=2)], [mask, pack_mask(mask)])
    for call in (DRAW, *(partial(call, mask=mask) for call, mask in with_mask)):
        with pytest.raises(ValueError, match=NAMES_SHAPE):
            call(x)


def whole_shards_must_be_chunks(sizes, cut):
    x = cut(distinct(ROWS, sum(sizes)), sizes, 1)
    for call in (partial(GATHERING_TOPK, k=2), partial(DRAW, top_p=0.9), partial(route, k=2, activation="sigmoid")):
        for needs_gradient in (False, True):
            with pytest.raises(ValueError, match=r"sizes that torch\.chunk gives"):
                call(x.detach().requires_grad_(needs_gradient))


def gathering_names_shape(sizes, cut):
    length = sum(sizes)
    whole = distinct(ROWS, length)
    x = cut(whole, sizes, 1)
    for call in (
        partial(GATHERING_TOPK, k=2),
        partial(select, k=2, tie_counts=True),
        partial(DRAW, top_p=0.9),
        partial(route, k=2, activation="sigmoid"),
        partial(log_softmax_topk, k=30_000),
        # For these, one rank would send candidates, and the other its whole shard.
        partial(topk, k=sizes[-1] // 2),
        partial(log_softmax_topk, k=sizes[-1] // 2),
        partial(DRAW, k=length),
    ):
        with pytest.raises(ValueError, match=NAMES_SHAPE):
            call(x)
    torch.compiler.reset()
    with pytest.raises(RuntimeError, match=NAMES_SHAPE):
        torch.compile(partial(GATHERING_TOPK, k=2), fullgraph=True, backend="aot_eager")(x)
    # The ranks are still in step, and a large k works if all of them send candidates.
    assert_same(local(topk(x, 3000)), list(whole.topk(3000)))


def gathering_an_argument_names_shape(sizes, cut):
    whole = distinct(ROWS, sum(sizes))
    bias, ids = cut(whole[0], sizes, 0), cut(whole[0].argsort(), sizes, 0)
    x = distribute_tensor(whole, bias.device_mesh, [Shard(0)])
    for call in (partial(route, k=2, activation="sigmoid", bias=bias), partial(DRAW, ids=ids)):
        with pytest.raises(ValueError, match=NAMES_SHAPE):
            call(x)


def arguments_for_all_rows_name_shape(sizes, cut):
    whole, counts = distinct(8, 40), torch.arange(8) + 2
    for call in (
        partial(topk, k=2, lengths=counts),
        partial(topk, k=2, lengths=counts[:2], next_n=4),
        partial(topk, k=2, mask=whole > 1),
        partial(topk, k=2, mask=pack_mask(whole > 1)),
        partial(sample, seed=counts, position=0),
        partial(sample, seed=1, position=0),
        partial(log_softmax_topk, k=2, temperature=counts / 4),
        partial(route, k=2, activation="sigmoid", padding=counts > 6),
    ):
        with pytest.raises(ValueError, match=r"without shape, DTensor\.from_local assumes that every rank has as many"):
            call(cut(whole, sizes, 0))


def unpadded_tokens_points_to_padding(sizes, cut):
    with pytest.raises(ValueError, match="in place of unpadded_tokens, pass a sharded padding"):
        route(cut(distinct(8, 40), sizes, 0), 2, activation="sigmoid", unpadded_tokens=torch.tensor(4))


def a_mask_with_other_shards_raises_on_every_rank(sizes, cut):
    whole = distinct(ROWS, sum(sizes))
    x = cut(whole, sizes, 1)
    with pytest.raises(ValueError, match="a sharded mask must have the same shard sizes"):
        topk(x, 2, mask=distribute_tensor(whole > 1, x.device_mesh, x.placements))


GPT_2 = [25_129, 25_128]
# Two of these shards have the size that `torch.chunk` gives.
PARTLY_CHUNKS = [25, 30, 25, 20]
BOTH, WITH_SHAPE, WITHOUT_SHAPE = (True, False), (True,), (False,)
CASES = {
    f"{case.__name__}: {sizes}, {'with' if with_shape else 'without'} shape": partial(
        on_its_ranks, case, sizes, with_shape
    )
    for case, all_sizes, shapes in [
        (batches_make_no_collective, [[3, 5], [2, 0, 5, 1]], BOTH),
        (groups_of_rows_make_no_collective, [[1, 2]], BOTH),
        (a_plain_argument_needs_chunks_of_rows, [[3, 5]], WITH_SHAPE),
        (candidates_fit_any_shards, [GPT_2, PARTLY_CHUNKS, [3, 0, 97]], BOTH),
        (compiled_candidates_fit_any_shards, [[64, 36]], BOTH),
        (k_is_limited_by_the_true_length, [[64, 36]], BOTH),
        (calls_that_need_the_offset_name_shape, [GPT_2, [33, 32], PARTLY_CHUNKS], WITHOUT_SHAPE),
        (calls_that_need_the_offset_name_shape, [PARTLY_CHUNKS], WITH_SHAPE),
        (whole_shards_must_be_chunks, [[64, 36], PARTLY_CHUNKS], WITH_SHAPE),
        (gathering_names_shape, [GPT_2], WITHOUT_SHAPE),
        (gathering_an_argument_names_shape, [[33, 32]], WITHOUT_SHAPE),
        (arguments_for_all_rows_name_shape, [[3, 5]], WITHOUT_SHAPE),
        (unpadded_tokens_points_to_padding, [[3, 5]], WITH_SHAPE),
        (a_mask_with_other_shards_raises_on_every_rank, [PARTLY_CHUNKS], WITH_SHAPE),
    ]
    for sizes, with_shape in product(all_sizes, shapes)
}
