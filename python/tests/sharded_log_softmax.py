"""Cases of `sharded_ranks.py` for log-probabilities and masks, with logits that are sharded along the vocabulary."""

from functools import partial
from itertools import product

import pytest
import torch
from sharded_candidates import LAYOUTS, ROWS, SEEDS, Sent, assert_same, assert_sends, mesh_of, sent_by, tied
from torch.distributed.tensor import DTensor, Replicate, Shard, distribute_tensor
from torch.testing import assert_close

from cluster_topk import log_softmax_topk, pack_mask, sample, select, topk

INF, NAN = torch.inf, torch.nan
# No later shard of two, three or four begins at a multiple of 32. With three or four, the last has only padding.
VOCABULARY, PADDED = 650, 1020
REAL = torch.arange(PADDED) < VOCABULARY
TEMPERATURES = torch.tensor([0.3, 1.0, 0.7, 3.0, 1.5])
assert_accurate = partial(assert_close, rtol=2**-24, atol=2e-6, check_dtype=False, equal_nan=True)


def logits(offset=0.0, length=PADDED):
    return 3 * torch.randn(ROWS, length, generator=torch.manual_seed(0)) + offset


def sharded(whole, layout):
    """None on a rank outside the mesh."""
    ranks, placements = LAYOUTS[layout]
    x = distribute_tensor(whole, mesh_of(ranks), placements)
    return None if x.device_mesh.get_coordinate() is None else x


def gathered(results):
    """Older versions of torch cannot gather empty shards of unequal shapes."""
    given = [each for each in results if each is not None]
    return [each.full_tensor() if each.numel() else each.to_local().new_empty(each.shape) for each in given]


def exact(whole, k, temperature=1.0, mask=None):
    scaled = whole.double() / torch.as_tensor(temperature)[..., None]
    scaled = scaled if mask is None else scaled.masked_fill(~mask, -INF)
    indices = scaled.argsort(descending=True, stable=True)[..., :k]
    return [torch.log_softmax(scaled, -1).gather(-1, indices), indices, scaled.logsumexp(-1)]


def assert_sends_sums(call, x, items):
    """The header, the candidates' logits and columns, and the shard's best logit and its log-probability."""
    rows, itemsize = len(x.to_local()), x.dtype.itemsize
    parts = [16, rows * items * itemsize, rows * items * 4, rows * itemsize, rows * 4]
    first, *further = sent_by(call, x)
    assert first == sum(-(-part // 16) * 16 for part in parts)
    assert len(further) == sum(each.is_shard(1) for each in x.placements) - 1


def masks(x):
    """Each form of a mask, and its booleans."""
    each = REAL & (logits() < 4)
    forms = [(REAL, REAL), (REAL.tolist(), REAL), (pack_mask(REAL), REAL), (each, each), (pack_mask(each), each)]
    forms.append((pack_mask(REAL).view(torch.uint32), REAL))
    return [*forms, (distribute_tensor(each, x.device_mesh, x.placements), each)]


def best_log_probabilities(layout, _):
    for whole in (logits(), logits(30_000), logits().bfloat16()):
        if (x := sharded(whole, layout)) is None:
            return
        for k, options in [(20, {}), (0, {"temperature": 0.7}), (20, {"temperature": TEMPERATURES, "mask": REAL})]:
            call = partial(log_softmax_topk, k=k, **options)
            assert_accurate(gathered(call(x)), exact(whole, k, **options))
            assert_sends_sums(call, x, max(k, 1))
    for mask, allowed in masks(x):
        call = partial(log_softmax_topk, k=5, mask=mask)
        assert_accurate(gathered(call(x)), exact(whole, 5, mask=allowed))
        assert_sends_sums(call, x, 5)
    assert_accurate(gathered(log_softmax_topk(x, 600, mask=REAL)), exact(whole, 600, mask=REAL))
    # So many candidates would be more than the shards.
    long = logits(length=3000)
    assert_accurate(gathered(log_softmax_topk(sharded(long, layout), 2500)), exact(long, 2500))


def special_values(_):
    whole = tied(ROWS + 1, PADDED).nan_to_num(nan=-INF, neginf=-INF)
    whole[0], whole[1, 5:], whole[2, [3, 600]], whole[3] = -INF, -INF, INF, whole[3].clamp(max=0)
    # The first NaN is masked.
    whole[4, -1] = whole[5, 300] = NAN
    for temperature in (0, 1e-42, 1, INF):
        call = partial(log_softmax_topk, k=9, temperature=temperature, mask=REAL)
        assert_accurate(gathered(call(sharded(whole, "four ranks"))), list(call(whole)), rtol=2**-23)
    subnormal = logits() * 1e-40
    x, call = sharded(subnormal, "four ranks"), partial(log_softmax_topk, k=9, temperature=1e-40)
    torch.set_flush_denormal(True)
    found = gathered(call(x))
    torch.set_flush_denormal(False)
    assert_accurate(found, list(call(subnormal)), rtol=2**-23)
    # The last rank has no column.
    call = partial(log_softmax_topk, k=1)
    assert_accurate(gathered(call(sharded(logits(length=9), "four ranks"))), exact(logits(length=9), 1))


def log_probabilities_of_draws(layout, _):
    for whole in (logits(30_000), logits().bfloat16()):
        if (x := sharded(whole, layout)) is None:
            return
        nothing_in_one_row = REAL & (torch.arange(ROWS) != 1)[:, None]
        for options, items in [
            ({}, 1),
            ({"mask": nothing_in_one_row, "temperature": TEMPERATURES}, 1),
            ({"k": 20, "top_p": 0.9, "mask": pack_mask(REAL), "survivors": True}, 20),
            ({"ks": [1, 9, 2, 7, 9], "max_k": 9, "mask": nothing_in_one_row}, 9),
        ]:
            call = partial(sample, **SEEDS, **options, log_probabilities="vocabulary")
            (tokens, found, *survivors), expected = gathered(call(x)), call(whole)
            assert_same([tokens, *survivors], [expected.tokens, *expected[2 : 2 + len(survivors)]])
            of_tokens = torch.log_softmax(whole.double(), -1).gather(-1, tokens.long().clamp(min=0)[:, None])
            assert_accurate(found, of_tokens[:, 0].masked_fill(tokens < 0, -INF))
            assert_sends_sums(call, x, items)


def masked_draws_and_selections(layout, _):
    whole = tied(ROWS, PADDED)
    if (x := sharded(whole, layout)) is None:
        return
    for (mask, allowed), (function, items) in product(
        masks(x),
        [(partial(sample, **SEEDS), 1), (partial(sample, k=7, top_p=0.9, **SEEDS), 7), (partial(topk, k=7), 7)],
    ):
        found = gathered(function(x, mask=mask))
        assert_same(found, list(function(whole, mask=allowed))[: len(found)])
        assert sent_by(partial(function, mask=mask), x)[0] <= 48 + len(x.to_local()) * items * 8


def fewer_allowed_keys_than_k(_):
    few = torch.arange(PADDED) % 400 == 299
    wanted = {"raw_indices": True, "item_counts": True, "kth_values": True, "better_counts": True}
    for options in ({}, {"largest": False, "index_dtype": torch.int32}, {"order": "sorted_by_index"}):
        assert_sends(partial(select, k=5, mask=few, **wanted, **options), tied(ROWS, PADDED), "four ranks", 5)
    x = distribute_tensor(tied(PADDED, 3), mesh_of((0, 1, 2, 3)), [Shard(0)])
    call = partial(topk, k=5, dim=0, mask=few, index_dtype=torch.uint32)
    assert_same([each.to_local() for each in call(x)], list(call(tied(PADDED, 3))))


def gradients(layout, _):
    of_best, of_sums = logits(length=6), TEMPERATURES - 1
    for whole, options in [
        (logits(), {}),
        (logits(100), {"temperature": TEMPERATURES, "mask": REAL}),
        (logits().bfloat16(), {"mask": REAL}),
    ]:
        if (x := sharded(whole, layout)) is None:
            return
        best, _, log_sum_exps = log_softmax_topk(x.requires_grad_(), 6, **options)
        given = [distribute_tensor(each, x.device_mesh, best.placements) for each in (of_best, of_sums)]
        with Sent() as sent:
            (gradient,) = torch.autograd.grad([best, log_sum_exps], x, given)
        assert (gradient.placements, sent.bytes) == (x.placements, [])
        expected = exact(whole.requires_grad_(), 6, **options)[::2]
        assert_accurate(gathered([best, log_sum_exps]), expected)
        (of_whole,) = torch.autograd.grad(expected, whole, [of_best.double(), of_sums.double()])
        assert_close(gradient.full_tensor(), of_whole, rtol=max(torch.finfo(whole.dtype).eps, 1e-4), atol=1e-5)


def gradients_of_special_values(_):
    def gradient(x):
        best, _, log_sum_exps = log_softmax_topk(x.requires_grad_(), 6, temperature=[1, 1, 1, 0, INF], mask=REAL)
        return torch.autograd.grad(best.square().sum() + log_sum_exps.square().sum(), x)[0]

    whole = logits()
    whole[0, 3:], whole[1], whole[2, :VOCABULARY], whole[:, -1] = -INF, -INF, -INF, NAN
    found = gradient(sharded(whole, "four ranks")).full_tensor()
    assert found.nonzero().tolist() == [[0, 0], [0, 1], [0, 2]]
    assert_close(found, gradient(whole))


def diverged_rows(layout, _):
    whole = logits()
    # Two rows have nothing but -inf beyond the first shard, and the last row's only NaN is masked.
    whole[0, 300], whole[1, 7], whole[2, 5], whole[2:4, 6:], whole[3, :6], whole[4, -1] = NAN, INF, INF, -INF, NAN, NAN
    if (x := sharded(whole, layout)) is None:
        return
    (expected,) = torch.autograd.grad(exact(whole.requires_grad_(), 2, mask=REAL)[0].sum(), whole)
    for temperature in (1.0, 0.0):
        best, _, log_sum_exps = log_softmax_topk(x.requires_grad_(), 2, temperature=temperature, mask=REAL)
        is_nan = torch.cat([best.full_tensor(), log_sum_exps.full_tensor()[:, None]], 1).isnan()
        assert is_nan.tolist() == [[row in (0, 3)] * 3 for row in range(ROWS)]
        (gradient,) = torch.autograd.grad(best.to_local().sum(), x)
        assert_close(gradient.full_tensor(), expected * temperature, equal_nan=True)
    for k in (None, 5):
        call = partial(sample, k=k, mask=REAL, log_probabilities="vocabulary", **SEEDS)
        tokens, found = gathered(call(x.detach()))
        assert_same(tokens, call(whole.detach().nan_to_num(-INF, INF, -INF)).tokens)
        assert found.isnan().tolist() == whole.isnan().any(-1).tolist()


def gradients_of_large_logits_and_tiny_temperatures(_):
    def gradient(row, temperature, result):
        x = sharded(torch.tensor([[row[0], *[-INF] * 98, row[1]]]), "four ranks").requires_grad_()
        found = log_softmax_topk(x, 1, temperature=temperature)[result]
        return torch.autograd.grad(found.to_local().sum(), x)[0].full_tensor()[0, ::99]

    assert_close(gradient([1e7, 1e7 + 1], 3.0, 2), torch.tensor([0, 1 / 3]).softmax(0) / 3)
    for row, result in ([0, -1], 0), ([1, 0], 0), ([1, 0], 2):
        assert gradient(row, 1e-39, result).tolist() == [0, 0]
    assert_close(gradient([100, 100], 1e-37, 0), torch.tensor([0.5e37, -0.5e37]))
    # The difference of two logits overflows within the first shard.
    whole = torch.tensor([[3e38, -3e38, 0, 0, 0, 0, 0, 0]])
    x = sharded(whole, "four ranks").requires_grad_()
    (found,) = torch.autograd.grad(log_softmax_topk(x, 2, temperature=3e38)[2].to_local().sum(), x)
    assert_close(found.full_tensor().double() * 3e38, (whole.double() / 3e38).softmax(-1), rtol=1e-4, atol=0)


def arguments_from_inference_mode(_):
    with torch.inference_mode():
        options = {"temperature": TEMPERATURES.clone(), "mask": REAL.clone()}
    whole = logits().requires_grad_()
    (expected,) = torch.autograd.grad(exact(whole, 2, TEMPERATURES, REAL)[0].sum(), whole)

    def call(x):
        return log_softmax_topk(x, 2, **options)[0]

    torch.compiler.reset()
    program = torch.compile(call, fullgraph=True, backend="aot_eager")
    for layout, function in [("four ranks", call), ("divided rows", call), ("divided rows", program)]:
        x = sharded(logits(), layout).requires_grad_()
        (gradient,) = torch.autograd.grad(function(x).to_local().sum(), x)
        assert_close(gradient.full_tensor(), expected)


def second_derivatives(_):
    def second(function, x):
        best, _, log_sum_exps = function(x.requires_grad_(), 3, temperature=2.0, mask=REAL)
        (gradient,) = torch.autograd.grad(best.square().sum() + log_sum_exps.square().sum(), x, create_graph=True)
        return torch.autograd.grad(gradient.square().sum(), x)[0]

    found = second(log_softmax_topk, sharded(logits(), "four ranks")).full_tensor()
    assert_close(found, second(exact, logits()), rtol=1e-4, atol=1e-4)


def compiled(_):
    def call(x):
        drawn = sample(x.detach(), 5, mask=REAL, log_probabilities="vocabulary", **SEEDS)
        return *log_softmax_topk(x, 3, temperature=0.5, mask=words), drawn.tokens, drawn.log_probabilities

    words, whole, x = pack_mask(REAL), logits().requires_grad_(), sharded(logits(), "divided rows").requires_grad_()
    found, expected = torch.compile(call, fullgraph=True, backend="aot_eager")(x), call(whole)
    assert_close(gathered(found), list(expected))
    (gradient,) = torch.autograd.grad(found[0].to_local().sum() + found[2].to_local().sum(), x)
    assert_close(gradient.full_tensor(), *torch.autograd.grad(expected[0].sum() + expected[2].sum(), whole))


def other_layouts(mesh):
    whole = logits()
    for placements in ([Shard(0), Replicate()], [Replicate()] * 2):
        x = distribute_tensor(whole, mesh, placements)
        call = partial(log_softmax_topk, k=4, temperature=TEMPERATURES, mask=REAL)
        assert_same(gathered(call(x)), list(call(whole)))
        assert sent_by(call, x) == []
    row = distribute_tensor(whole[0], mesh_of((0, 1, 3, 2)), [Shard(0)])
    for mask in (REAL, pack_mask(REAL)):
        assert_accurate(gathered(log_softmax_topk(row, 4, mask=mask)), exact(whole[0], 4, mask=REAL))
    outside = log_softmax_topk(distribute_tensor(whole, mesh_of((0, 1)), [Shard(1)]), 4, mask=REAL)
    assert [each.shape for each in outside] == [(ROWS, 4), (ROWS, 4), (ROWS,)]


def refusals(_):
    """On all ranks, or some would wait for the others."""
    whole = logits()
    for layout, options in product(
        ["four ranks", "divided rows"],
        [
            {"k": -1},
            {"temperature": [1, 1, 1, 1, -1]},
            {"mask": REAL[:VOCABULARY]},
            {"mask": REAL[: PADDED // 4]},
            {"mask": pack_mask(REAL[:VOCABULARY])},
            {"mask": REAL.float()},
            {"temperature": TEMPERATURES.clone().requires_grad_()},
        ],
    ):
        with pytest.raises((TypeError, ValueError)) as expected:
            log_softmax_topk(whole, **{"k": 2, **options})
        with pytest.raises(expected.type) as found:
            log_softmax_topk(sharded(whole, layout), **{"k": 2, **options})
        assert str(found.value) == str(expected.value)
    with pytest.raises(TypeError, match=r"logits has the dtype .*float64"):
        log_softmax_topk(sharded(whole.double(), "four ranks").requires_grad_(), 2)
    with pytest.raises(TypeError, match="no gradient"):
        sample(sharded(whole, "four ranks").requires_grad_(), log_probabilities="vocabulary", **SEEDS)
    mesh = mesh_of((0, 1, 2, 3))
    own = whole.split([255, 55, 255, 455], 1)[mesh.get_local_rank()].contiguous()
    uneven = DTensor.from_local(own, mesh, [Shard(1)], shape=whole.shape, stride=whole.stride())
    for mask in (REAL, pack_mask(REAL)):
        with pytest.raises(ValueError, match=r"sizes that torch\.chunk gives"):
            log_softmax_topk(uneven, 2, mask=mask)


ON_SEVERAL_LAYOUTS = [best_log_probabilities, log_probabilities_of_draws, masked_draws_and_selections, gradients]
ON_SEVERAL_LAYOUTS.append(diverged_rows)
ON_ONE_LAYOUT = [special_values, fewer_allowed_keys_than_k, gradients_of_special_values, compiled, other_layouts]
ON_ONE_LAYOUT += [gradients_of_large_logits_and_tiny_temperatures, arguments_from_inference_mode, refusals]
# In older versions `to_local` may have no second derivative.
if torch.__version__ >= "2.16":
    ON_ONE_LAYOUT.append(second_derivatives)
CASES = {
    f"a split vocabulary: {case.__name__}, on {layout}": partial(case, layout)
    for case, layout in product(ON_SEVERAL_LAYOUTS, ("three ranks", "two axes", "divided rows"))
} | {f"a split vocabulary: {case.__name__}": case for case in ON_ONE_LAYOUT}
