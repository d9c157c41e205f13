"""Tests every function in every torch execution mode, such as eager, compiled, exported or under `vmap`.

The values and gradients must match torch's own, or the call must raise an error that gives the reason.
"""

import re
from contextlib import contextmanager, nullcontext
from functools import cache, partial
from itertools import accumulate

import numpy as np
import pytest
import torch
from test_torch import distinct
from torch.autograd import forward_ad
from torch.func import jacfwd, jacrev
from torch.fx.experimental.proxy_tensor import make_fx
from torch.multiprocessing.reductions import StorageWeakRef
from torch.nn.functional import normalize
from torch.testing import assert_close
from torch.utils.checkpoint import checkpoint
from torch.utils.flop_counter import FlopCounterMode

import cluster_topk.ops  # noqa: F401
from cluster_topk import (
    Accumulator,
    filter_logits,
    log_softmax_topk,
    merge,
    route,
    sample,
    select,
    sparsify,
    token_mask,
    topk,
    topk_packed,
)

pytestmark = pytest.mark.only("torch", "torch-cuda")
DRAW = {"seed": 1, "position": 2}
GONE = -99.0


def only(x, places, otherwise=0.0):
    return torch.full_like(x, otherwise).scatter(-1, places, x.gather(-1, places))


def odd(x):
    return torch.arange(x.shape[-1], device=x.device) % 2 == 1


def best_odd(x, k):
    return x.masked_fill(~odd(x), -torch.inf).topk(k).indices


def by_magnitude(x, k):
    return x.gather(-1, x.abs().topk(k).indices)


def cuts(x):
    """The offsets of the rows of `x`, flattened."""
    return torch.arange(4, device=x.device) * 8


def packed(x, **options):
    return topk_packed(x.reshape(-1), 2, offsets=cuts(x), size=6, **options).values.view(3, 2)


def merged(x):
    """Of parts that are cut into pieces."""
    parts = x[:, :6], x[:, 6:7], x[:, 7:]
    ids = [torch.ones_like(part, dtype=torch.int64) for part in parts]
    return merge(parts, ids, 3, largest=True).values


# For `x` of the shape (3, 8): a call, and the same by torch's own functions.
WITH_GRADIENT = {
    "topk": (lambda x: topk(x, 2).values, lambda x: x.topk(2).values),
    "topk by magnitude": (lambda x: topk(x, 2, by_magnitude=True).values, lambda x: by_magnitude(x, 2)),
    "topk with fill_index": (
        lambda x: topk(x, 2, mask=odd(x), fill_index=0).values,
        lambda x: x.gather(-1, best_odd(x, 2)),
    ),
    "select": (
        lambda x: select(x, 2, 0, largest=False, indices=False).values,
        lambda x: x.topk(2, 0, largest=False).values,
    ),
    "sparsify": (lambda x: sparsify(x, 2), lambda x: only(x, x.topk(2).indices)),
    "sparsify with a mask": (lambda x: sparsify(x, 2, mask=odd(x)), lambda x: only(x, best_odd(x, 2))),
    "sparsify of all": (
        lambda x: sparsify(x, 5, None, by_magnitude=True),
        lambda x: only(x.reshape(-1), x.abs().reshape(-1).topk(5).indices).view(3, 8),
    ),
    "topk_packed": (packed, lambda x: x.topk(2).values),
    "topk_packed with a mask": (
        lambda x: packed(x, mask=odd(x.reshape(-1)), by_magnitude=True),
        lambda x: by_magnitude(x[:, 1::2], 2),
    ),
    "filter_logits": (lambda x: filter_logits(x, 2).clamp(min=GONE), lambda x: only(x, x.topk(2).indices, GONE)),
    "filter_logits with a mask": (
        lambda x: filter_logits(x, 1, mask=odd(x), min_tokens_to_keep=2, keep_ties=True).clamp(min=GONE),
        lambda x: only(x, best_odd(x, 2), GONE),
    ),
    "log_softmax_topk": (
        lambda x: log_softmax_topk(x, 2).log_probabilities,
        lambda x: x.double().log_softmax(-1).topk(2).values.float(),
    ),
    "log-sum-exp with a mask": (
        lambda x: log_softmax_topk(x, 1, temperature=2.0, mask=odd(x)).log_sum_exps,
        lambda x: (x[:, 1::2].double() / 2).logsumexp(-1).float(),
    ),
    "route": (lambda x: route(x, 2, activation="identity").weights, lambda x: x.topk(2).values.float()),
    "route with padding": (
        lambda x: route(x, 2, activation="sigmoid", weight_sum=2.0, padding=odd(x.T)).weights,
        lambda x: (2 * normalize(x.topk(2).values.float().sigmoid(), 1)).masked_fill(odd(x.T)[:, None], 0),
    ),
    "tokens": (lambda x: x * sample(x, 1, **DRAW).tokens[:, None], lambda x: x * x.argmax(-1, keepdim=True)),
}
WITHOUT_GRADIENT = {
    "kth_values": (lambda x: select(x, 2, kth_values=True).kth_values, lambda x: x.topk(2).values[:, 1]),
    "probabilities": (
        lambda x: sample(x, 2, survivors=True, **DRAW).probabilities,
        lambda x: x.topk(2).values.float().softmax(-1),
    ),
    "merge": (merged, lambda x: x.topk(3).values),
    "merge of results": (
        lambda x: merge([topk(x[:, :4], 2), topk(x[:, 4:], 2)], 2, largest=True, id_offsets=[0, 4]).values,
        lambda x: x.topk(2).values,
    ),
    "Accumulator": (lambda x: Accumulator(2).add(x).values, lambda x: x.topk(2).values),
}


class Calling(torch.nn.Module):
    """Wraps a function in a module, for exporting or tracing."""

    def __init__(self, call):
        super().__init__()
        self.call = call

    def forward(self, x):
        return self.call(x)


def exported(call, example):
    return torch.export.export(Calling(call), (example,)).module()


def compiled(call, example):
    torch._dynamo.reset()
    return torch.compile(call, fullgraph=True, backend="aot_eager")


def mapped(call, example):
    """The other item of the batch has other results."""
    return lambda x: torch.vmap(call, 1)(torch.stack([-x, x], 1))[1]


def autocast(call, example):
    def cast(x):
        with torch.autocast(x.device.type, dtype=torch.bfloat16):
            return call(x)

    return cast


# For each mode, a function that takes a call and an example input without a gradient, and returns the callable to run.
MODES = {
    "eager": lambda call, example: call,
    "compiled": compiled,
    "exported": exported,
    "exported with a gradient": lambda call, example: exported(call, example.requires_grad_()),
    "make_fx": lambda call, example: make_fx(lambda x: call(x))(example),
    # torch 2.16 has no `jit.trace`.
    **(
        {"jit.trace": lambda call, example: torch.jit.trace(Calling(call), example)}
        if hasattr(torch.jit, "trace")
        else {}
    ),
    "vmap": mapped,
    "func.grad": lambda call, example: call,
    "autocast": autocast,
}


@contextmanager
def without_loops_of_vmap():
    torch._C._functorch._set_vmap_fallback_enabled(False)
    try:
        yield
    finally:
        torch._C._functorch._set_vmap_fallback_enabled(True)


@contextmanager
def refused(cause="no gradient"):
    """Expects a `TypeError` that matches `cause`, or the compiler's wrapper around it.

    In older versions of torch, the wrapper does not keep the message.
    """
    with pytest.raises(
        Exception, match=cause if torch.__version__ >= "2.13" else f"{cause}|^Observed exception"
    ) as caught:
        yield
    assert caught.type is TypeError or caught.type.__module__.startswith("torch._dynamo")


def gradient(mode, call, x):
    def loss(x):
        # With a path around the call, a lost gradient is a wrong one, and no error.
        return x.sum() + call(x).square().sum()

    if mode == "func.grad":
        return torch.func.grad(loss)(x)
    x = x.clone().requires_grad_()
    return torch.autograd.grad(loss(x), x)[0]


@pytest.mark.filterwarnings("ignore::torch.jit.TracerWarning" if hasattr(torch.jit, "TracerWarning") else "default")
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("name", WITH_GRADIENT | WITHOUT_GRADIENT)
def test_every_function_in_every_mode(kind, name, mode):
    ours, theirs = (WITH_GRADIENT | WITHOUT_GRADIENT)[name]
    # No two have the same magnitude. float16 is not the dtype of the autocast.
    x = ((distinct(kind, 3, 8) - 11.25) / 4).to(torch.float16 if mode == "autocast" else torch.float32)
    example = x.flip(0, 1).contiguous()
    has_gradient = name in WITH_GRADIENT
    is_traced = mode not in ("eager", "func.grad", "autocast")
    if (name == "Accumulator" and is_traced) or (not has_gradient and mode == "exported with a gradient"):
        with refused("cannot.be.traced" if name == "Accumulator" else "no gradient"):
            gradient(mode, MODES[mode](ours, example), x)
        return
    call = MODES[mode](ours, example)
    with without_loops_of_vmap():
        assert_close(call(x), theirs(x))
        if has_gradient:
            assert_close(gradient(mode, call, x), gradient("eager", theirs, x))
        else:
            with refused():
                gradient(mode, call, x)


def backward(call):
    return lambda x: torch.autograd.functional.jacobian(call, x)


def forward(call):
    """Returns a function that computes a tangent of `call` by forward-mode differentiation."""

    def tangent(x):
        with forward_ad.dual_level():
            return forward_ad.unpack_dual(call(forward_ad.make_dual(x, x.cos()))).tangent

    return tangent


TRANSFORMS = {
    "backward": backward,
    "forward": forward,
    "jacrev": jacrev,
    "jacfwd": jacfwd,
    "hessian": lambda call: jacfwd(jacrev(call)),
    "vmap of jacrev": lambda call: lambda x: torch.vmap(jacrev(call))(torch.stack([-x, x]))[1],
}
PROGRAMS = {
    **{
        name: MODES[name] for name in ("eager", "compiled", "exported", "make_fx", "jit.trace", "vmap") if name in MODES
    },
    # These record the differentiable forms.
    "make_fx with a gradient": lambda call, example: MODES["make_fx"](call, example.requires_grad_()),
    "exported and decomposed": lambda call, example: (
        torch.export.export(Calling(call), (example.requires_grad_(),)).run_decompositions().module()
    ),
}
COMPOSITIONS = [
    *(f"{transform} around {program}" for transform in TRANSFORMS for program in PROGRAMS),
    *(f"{transform} within {program}" for transform in TRANSFORMS for program in ("compiled", "make_fx")),
]
# A call for each operator. They make one function, since a trace takes its time whatever it holds.
OF_EACH_OPERATOR = (
    "topk",
    "select",
    "sparsify",
    "topk_packed",
    "filter_logits",
    "log_softmax_topk",
    "route",
    "route with padding",
    "tokens",
)


def losses(calls):
    """With a path around the calls, a lost derivative is a wrong one, and no error."""
    return lambda x: torch.stack([x.sum() + call(x).square().sum() for call in calls])


OUR_LOSSES = losses([WITH_GRADIENT[name][0] for name in OF_EACH_OPERATOR])
THEIR_LOSSES = losses([WITH_GRADIENT[name][1] for name in OF_EACH_OPERATOR])
LOSS_OF_TORCHS_TOPK = losses([lambda x: x.topk(2).values])
# These are traced from the example alone, so one trace serves all transforms around it.
FIXED_PROGRAMS = ("exported", "exported and decomposed", "make_fx", "make_fx with a gradient")


@cache
def fixed_program(program, call, device):
    return PROGRAMS[program](call, example_on(device))


def example_on(device):
    return (torch.arange(24.0, device=device).view(3, 8) - 11.25) / 4


def composed(composition, call, x):
    if " around " in composition:
        transform, program = composition.split(" around ")
        if program in FIXED_PROGRAMS:
            return TRANSFORMS[transform](fixed_program(program, call, x.device))(x)
        return TRANSFORMS[transform](PROGRAMS[program](call, example_on(x.device)))(x)
    transform, program = composition.split(" within ")
    return PROGRAMS[program](TRANSFORMS[transform](call), example_on(x.device))(x)


def eagerly(composition, call, x):
    return TRANSFORMS[re.split(" around | within ", composition)[0]](call)(x)


def skip_unless_torch_has(composition, x):
    """That depends on its version."""
    try:
        assert_close(composed(composition, LOSS_OF_TORCHS_TOPK, x), eagerly(composition, LOSS_OF_TORCHS_TOPK, x))
    except Exception as error:
        pytest.skip(f"torch cannot do this with its own topk: {type(error).__name__}")


def assert_derivatives(composition, x):
    # This turns off the fuser of `jit.trace`, whose kernels lose tangents and refuse the tensors of `torch.func`.
    with torch.jit.optimized_execution(False) if "jit.trace" in composition else nullcontext():
        found = composed(composition, OUR_LOSSES, x)
    wanted = eagerly(composition, THEIR_LOSSES, x)
    assert_close(*(dict(zip(OF_EACH_OPERATOR, each, strict=True)) for each in (found, wanted)), rtol=1e-4, atol=1e-4)


@pytest.mark.parametrize("composition", COMPOSITIONS)
def test_every_transform_of_every_program(kind, composition):
    x = (distinct(kind, 3, 8) - 11.25) / 4
    skip_unless_torch_has(composition, x)
    assert_derivatives(composition, x)


@pytest.fixture
def fuser_on_the_cpu():
    """It is on for GPUs. On the CPU a build without LLVM has it off, but can interpret its kernels."""
    was_on, needed_llvm = torch._C._jit_can_fuse_on_cpu(), torch._C._jit_get_te_must_use_llvm_cpu()
    torch._C._jit_override_can_fuse_on_cpu(True)
    torch._C._jit_set_te_must_use_llvm_cpu(False)
    yield
    torch._C._jit_override_can_fuse_on_cpu(was_on)
    torch._C._jit_set_te_must_use_llvm_cpu(needed_llvm)


@pytest.mark.only("torch")
@pytest.mark.skipif("jit.trace" not in MODES, reason="torch has no jit.trace")
@pytest.mark.parametrize("transform", ["forward", "jacfwd"])
def test_transforms_around_jit_trace_are_right_where_torch_could_fuse(kind, fuser_on_the_cpu, transform):
    x = (distinct(kind, 3, 8) - 11.25) / 4

    def sines(x):
        return x.sum() + (x.sin() * x).sum()

    # The fault is torch's: with none of our operators, all that it fuses loses its tangent.
    assert_close(forward(torch.jit.trace(sines, x))(x), x.cos().sum())
    assert_derivatives(f"{transform} around jit.trace", x)


@pytest.mark.parametrize(
    "composition", ["jacfwd within compiled", "jacfwd around exported", "jacrev around exported", "forward around vmap"]
)
@pytest.mark.parametrize("name", ["kth_values", "probabilities", "merge of results"])
def test_no_transform_loses_a_refusal(kind, name, composition):
    x = distinct(kind, 3, 8)
    skip_unless_torch_has(composition, x)
    with refused():
        composed(composition, losses([WITHOUT_GRADIENT[name][0]]), x)


def test_forward_mode_needs_no_derivative_of_a_detached_tensor(kind):
    x = distinct(kind, 3, 8)
    ours, theirs = WITHOUT_GRADIENT["merge"]
    assert_close(*(jacfwd(lambda x, call=call: x[:, :3] * call(x.detach()))(x) for call in (ours, theirs)))


def scored(x, **options):
    return sample(x, 2, log_probabilities="survivors", **DRAW, **options).log_probabilities


# Calls whose results depend on a number `s`, after the name of its argument.
OF_A_NUMBER = {
    "temperature": lambda x, s: scored(x, temperature=s),
    "temperature in a list": lambda x, s: scored(x, temperature=[s, 1.0, s]),
    "min_p": lambda x, s: sample(x, 2, min_p=s, survivors=True, **DRAW).probabilities,
    "top_p": lambda x, s: scored(x, top_p=s),
    "fill_value": lambda x, s: topk(x, 5, mask=odd(x), fill_value=s).values,
    "fill_value of select": lambda x, s: select(x, 9, fill_value=s).values,
}


@pytest.mark.parametrize("name", OF_A_NUMBER)
def test_the_tangent_of_another_argument_is_refused(kind, name):
    x, s = distinct(kind, 3, 8), kind.put(0.5, "float32")
    call = partial(OF_A_NUMBER[name], x)
    for transformed in (
        forward(call),
        jacfwd(call),
        lambda s: forward(call)(s.clone().requires_grad_()),
        # The inner transform hides the tangent.
        jacfwd(lambda s: jacrev(lambda factor: factor * call(s))(torch.ones_like(s))),
    ):
        with pytest.raises(TypeError, match=f"no gradient for {name.split()[0]}, which has a derivative"):
            transformed(s)
    # Without a tangent it is a constant, in both modes.
    assert_close(jacfwd(lambda factor: factor * call(s))(s), call(0.5))


@pytest.mark.parametrize(
    "composition", ["jacfwd within compiled", "jacfwd around exported", "forward around make_fx", "forward around vmap"]
)
def test_no_program_loses_the_tangent_of_a_temperature(kind, composition):
    x = distinct(kind, 3, 8)
    skip_unless_torch_has(composition, x)
    with refused("no gradient for temperature"):
        composed(composition, lambda x: scored(x.detach(), temperature=x[:, 0].abs() + 1), x)


def test_an_argument_that_only_selects_may_have_a_tangent(kind):
    x, s = distinct(kind, 3, 8), kind.put(0.5, "float32")
    for call in (
        lambda s: route(x, 2, activation="sigmoid", bias=s * x[0]).weights,
        lambda s: filter_logits(x, temperature=s, top_p=s).clamp(min=GONE),
        lambda s: sample(x, temperature=s, **DRAW).tokens,
        lambda s: select(x, 9, values=False, fill_value=s).indices,
    ):
        assert_close(jacfwd(lambda s, call=call: s * call(s))(s), call(s).float())


@pytest.mark.parametrize("transform", [jacrev, jacfwd])
@pytest.mark.parametrize("factor", [None, -2.0])
def test_an_infinite_weight_has_its_derivative(kind, transform, factor):
    x = kind.put([torch.inf, 1, 2], "float32")
    found = transform(lambda x: route(x, 2, activation="identity", weight_factor=factor).weights)(x)
    assert_close(found, transform(lambda x: x.topk(2).values * (factor or 1))(x))


def test_a_traced_program_without_a_gradient_runs_forward_for_any_input(kind):
    x = distinct(kind, 3, 8)
    for name in ("kth_values", "probabilities", "merge"):
        ours, theirs = WITHOUT_GRADIENT[name]
        assert_close(exported(ours, x)(x.clone().requires_grad_()), theirs(x))


def test_an_accumulator_runs_between_compiled_graphs(kind):
    ours, theirs = WITHOUT_GRADIENT["Accumulator"]
    x = distinct(kind, 3, 8)
    torch._dynamo.reset()
    assert_close(torch.compile(lambda x: ours(x * 2) + 1, backend="aot_eager")(x), theirs(x * 2) + 1)


def test_arrays_that_differ_within_a_batch(kind):
    x = distinct(kind, 4, 3, 8) / 16
    n = kind.put([[2, 0, 1], [1, 1, 2], [0, 2, 2], [2, 1, 0]])
    for call in (
        lambda x, n: [sparsify(x, 2, ks=n, mask=x[0] > 2)],
        lambda x, n: [sparsify(x, 2, 0, mask=n > 0, flags=True)],
        lambda x, n: [sparsify(x, 2, None, ks=n[0], mask=x < 3), sparsify(x[0, 0], 1, ks=n[0] // 2, mask=n[1] > 0)],
        lambda x, n: [filter_logits(x, ks=n + 1, top_p=n[0] / 2, mask=n[:1].int() + 100)],
        lambda x, n: sample(x, seed=n, position=n[0], temperature=n + 1.0, mask=x[0] > 1, survivors=True),
        lambda x, n: log_softmax_topk(x, 2, temperature=n + 1.0, mask=x[0] > 1),
        lambda x, n: log_softmax_topk(x[0], 2, temperature=n[0] + 1.0, mask=n[:1].int() + 100),
        lambda x, n: route(x, 2, activation="sigmoid", padding=n > 1),
        lambda x, n: route(x, 2, activation="sigmoid", bias=x[0], unpadded_tokens=n[0]),
        lambda x, n: merge(x, (x * 16).long(), 3, id_offsets=n, largest=True),
        lambda x, n: merge(x, (x * 16).long(), 3, id_offsets=[0, 100, 200], largest=True),
        lambda x, n: topk_packed(x.reshape(-1), 2, offsets=cuts(x), ks=n, size=5),
    ):
        wanted = [torch.stack(results) for results in zip(*map(call, x, n), strict=True)]
        with without_loops_of_vmap():
            assert_close(list(torch.vmap(call)(x, n)), wanted, rtol=0, atol=0)
    with pytest.raises(ValueError, match="pass a size"):
        torch.vmap(lambda x, n: topk_packed(x.reshape(-1), 2, offsets=cuts(x), ks=n))(x, n)


def test_vmap_makes_one_call_of_a_batch(kind):
    x = distinct(kind, 4, 3, 8)
    for name in ("sparsify", "sparsify of all", "filter_logits", "log_softmax_topk", "route", "tokens", "merge"):
        # Otherwise the rows of each item would count from 0 under their one seed, which takes a loop.
        randomness = "different" if name == "tokens" else "error"
        graph = make_fx(torch.vmap((WITH_GRADIENT | WITHOUT_GRADIENT)[name][0], randomness=randomness))(x).graph
        assert sum(str(node.target).startswith("cluster_topk") for node in graph.nodes) == 1, name


def test_vmap_item_by_item_under_autocast(kind):
    x, n = distinct(kind, 2, 3).half(), kind.put([[0], [10]])
    for call in (
        lambda x, n: topk_packed(x, 1, offsets=[0, 3]).values,
        lambda x, n: merge(x[None], x[None].long(), 1, id_offsets=n, largest=True).values,
    ):
        with torch.autocast(kind.device, dtype=torch.bfloat16):
            found = torch.vmap(call)(x, n), torch.vmap(torch.vmap(call))(x[None], n[None])[0]
        assert_close(found, [x.amax(1, keepdim=True)] * 2)
    call = autocast(torch.vmap(lambda x: topk_packed(x, 1, offsets=[0, 3]).values), None)
    for mode in ("eager", "func.grad"):
        assert_close(gradient(mode, call, x), gradient("eager", lambda x: x.amax(1), x))


def test_an_empty_batch_is_named(kind):
    x = distinct(kind, 2, 3)[:0]
    for call in (lambda x: topk_packed(x, 1, offsets=[0, 3]), lambda x: topk(x, 1, offsets=[0, 3])):
        with pytest.raises(ValueError, match="the batch of vmap is empty"):
            torch.vmap(call)(x)


def test_traced_parts_with_fewer_or_more_ids(kind):
    def call(x, ids):
        return merge([x[0], x[1, :2]], [ids[0], ids[1, :1]], 4, largest=True)

    x, ids = distinct(kind, 2, 3), kind.put([[0, 1, 2], [3, -1, -1]])
    assert_close(compiled(call, None)(x, ids), call(x, ids))


@pytest.mark.parametrize("surplus", [-1, 9])
@pytest.mark.parametrize("are_listed", [False, True])
def test_a_trace_and_vmap_ignore_surplus_ids(kind, surplus, are_listed):
    def call(x, ids):
        parts = [ids[0], ids[1]] if are_listed else ids
        return tuple(merge([x[0], x[1, :1]], parts, 4, largest=True))

    # All values are negative, so that a padding of zeros would win.
    x, ids = kind.put([[-5.0, -4.0], [-3.0, 7.0]]), kind.put([[0, 1], [2, surplus]])
    wanted = [[-3, -4, -5, -torch.inf], [2, 1, 0, -1]]
    assert kind.lists(make_fx(call)(x, ids)(x, ids)) == wanted
    assert kind.lists(compiled(call, None)(x, ids)) == wanted
    assert kind.lists(result[0] for result in torch.vmap(call)(x[None], ids[None])) == wanted
    assert kind.lists(result[0] for result in torch.vmap(call, (0, None))(x[None], ids)) == wanted


def test_out_within_vmap_is_named(kind):
    for call in (
        lambda x: sparsify(x, 1, out=x),
        lambda x: filter_logits(x, 1, out=x),
        lambda x: topk(x, 8, out=(x, x.long())),
    ):
        with pytest.raises(RuntimeError, match=r"within vmap.*without out"):
            torch.vmap(call)(distinct(kind, 3, 8))


class Positive(Calling):
    """The length of the call's argument depends on data."""

    def forward(self, x):
        return self.call(x[x > 0])


OF_ANY_LENGTH = {
    "topk": lambda x: topk(x, 2).values,
    "by_magnitude": lambda x: topk(x, 2, by_magnitude=True).values,
    "always_first": lambda x: topk(x, 2, always_first=1).values,
    "fill_index": lambda x: topk(x, 2, fill_index=0).values,
    "select": lambda x: select(x, 5, fill_value=0).values,
    "sparsify": lambda x: sparsify(x, 2),
    "topk_packed": lambda x: topk_packed(x, 2, offsets=x.new_tensor([0, 2]).long(), size=2).values,
    "filter_logits": lambda x: filter_logits(x, 1, min_tokens_to_keep=2, keep_ties=True).clamp(min=GONE),
}


@pytest.mark.parametrize("requires_grad", [False, True])
@pytest.mark.parametrize("name", OF_ANY_LENGTH)
def test_exported_with_a_length_that_depends_on_data(kind, name, requires_grad):
    module, x = Positive(OF_ANY_LENGTH[name]), kind.put([1.0, -4, 3, 2, -5], "float32")
    program = torch.export.export(module, (x.clone().requires_grad_(requires_grad),)).module()
    for given in (x, -x):
        assert_close(program(given), module(given))
        assert_close(gradient("eager", program, given), gradient("eager", module, given))
    if name == "by_magnitude":
        with pytest.raises((RuntimeError, ValueError), match=r"k is 2|Runtime assertion failed"):
            program(x - 2)


@pytest.mark.skipif("jit.trace" not in MODES, reason="this torch has none")
@pytest.mark.parametrize(
    "call",
    [
        lambda x, n: topk(x, n).values,
        lambda x, n: select(x, 3, always_first=n).values,
        lambda x, n: sparsify(x, n),
        lambda x, n: sample(x, n, **DRAW).tokens,
        lambda x, n: route(x, n, activation="sigmoid").weights,
        lambda x, n: filter_logits(x, n),
    ],
)
def test_jit_trace_warns_of_a_size_that_it_freezes(kind, call):
    x = distinct(kind, 4)
    with pytest.warns(torch.jit.TracerWarning, match="Converting a tensor to a Python integer"):
        traced = torch.jit.trace(lambda x: call(x, x.shape[0] // 2), x, check_trace=False)
    assert_close(traced(-x), call(-x, 2))


def test_an_exported_k_that_varies_is_raised_to_min_tokens(kind):
    module = Calling(lambda x: filter_logits(x, x.shape[0] - 2, min_tokens_to_keep=3, keep_ties=True))
    lengths = ({0: torch.export.Dim.AUTO},)
    program = torch.export.export(module, (distinct(kind, 4),), dynamic_shapes=lengths).module()
    assert program(kind.put([9, 5, 2, 2], "float32")).tolist() == [9, 5, 2, 2]


def peak_bytes(kind, call):
    """The most memory that the call holds at one time, its results included."""
    if kind.device == "cuda":
        before = torch.cuda.memory_allocated()
        torch.cuda.reset_peak_memory_stats()
        call()
        return torch.cuda.max_memory_allocated() - before
    with torch.autograd.profiler.profile(profile_memory=True) as profile:
        call()
    changes = [event for event in profile.kineto_results.events() if event.name() == "[memory]"]
    return max(accumulate(event.nbytes() for event in sorted(changes, key=lambda event: event.start_ns())))


# For logits of the shape (2, 8, 1000). `merge` has no gradient.
OF_A_VIEW = {
    "topk": lambda x: topk(x[..., :990], 4).values,
    "topk of the last position": lambda x: topk(x[:, -1], 4).values,
    "topk along another dimension": lambda x: topk(x.view(2, 1000, 8), 4, 1).values,
    "topk with a mask": lambda x: topk(x[..., :990], 4, skip_negative_infinity=True).values,
    "topk of ragged rows": lambda x: topk(x.view(-1)[::2], 4, offsets=[0, 3000, 8000]).values,
    "select": lambda x: select(x[..., :990], 4).values,
    "topk_packed": lambda x: topk_packed(x.view(-1)[::2], 4, offsets=[0, 3000, 8000], size=8).values,
    "sparsify": lambda x: sparsify(x[..., :990], 4),
    "filter_logits": lambda x: filter_logits(x[..., :990], 4),
    "route": lambda x: route(x[..., :990], 4, activation="sigmoid").weights,
    "sample": lambda x: sample(x[..., :990], 4, **DRAW).tokens,
}


@pytest.mark.parametrize("name", OF_A_VIEW)
def test_a_gradient_takes_no_copy_of_a_view(kind, name):
    call, x = OF_A_VIEW[name], distinct(kind, 2, 8, 1000)
    leaf = x.clone().requires_grad_()
    assert_close(call(leaf), call(x))
    without = peak_bytes(kind, lambda: call(x))
    if name in ("topk", "select", "sample"):
        assert without < x.nbytes / 2
    added = peak_bytes(kind, lambda: call(leaf)) - without
    # These keep a boolean for each logit. All keep a few small arrays, each of at least 512 bytes on a GPU.
    booleans = x.numel() if name in ("sparsify", "filter_logits") else 0
    assert added < booleans + (16_000 if name == "route" else 7000)


@pytest.mark.parametrize("transform", ["backward", "forward", "hessian", "vmap of jacrev"])
def test_the_derivatives_of_a_view(kind, transform):
    def squares(function):
        return TRANSFORMS[transform](lambda x: function(x[..., :5], 2, 1).values.square())

    x = distinct(kind, 2, 3, 6)
    with without_loops_of_vmap():
        found = squares(topk)(x)
    assert_close(found, squares(torch.topk)(x))


# Rows with a stride, and rows with gaps between them.
NOT_FLAT = {"first dimension": lambda f, x: f(x, 2, 0), "slice": lambda f, x: f(x[:, :3], 2)}


@pytest.mark.parametrize("strategy", ["forward-mode", "reverse-mode"])
@pytest.mark.parametrize("name", NOT_FLAT)
def test_a_vectorized_hessian_of_a_view(kind, name, strategy):
    def hessian(function):
        return torch.autograd.functional.hessian(
            lambda x: NOT_FLAT[name](function, x).values.square().sum(),
            distinct(kind, 3, 4),
            vectorize=True,
            outer_jacobian_strategy=strategy,
        )

    assert_close(hessian(topk), hessian(torch.topk))


@pytest.mark.parametrize("mode", ["eager", "func.grad", "make_fx"])
@pytest.mark.parametrize("name", NOT_FLAT)
def test_the_backward_pass_of_a_view_scatters(kind, name, mode):
    """`index_put` takes a CPU several times as long, and a GPU sorts for it."""
    x = distinct(kind, 3, 4)
    ours = MODES[mode](lambda x: NOT_FLAT[name](topk, x).values, x.clone().requires_grad_())
    with torch.autograd.profiler.profile() as profile:
        found = gradient(mode, ours, x)
    assert_close(found, gradient("eager", lambda x: NOT_FLAT[name](torch.topk, x).values, x))
    names = " ".join(event.name for event in profile.function_events)
    assert "scatter_add" in names
    assert "index_put" not in names


@pytest.mark.parametrize("name", NOT_FLAT)
def test_the_backward_pass_keeps_no_view_alive(kind, name):
    logits = distinct(kind, 3, 4).requires_grad_() * 2
    memory = StorageWeakRef(logits.untyped_storage())
    values = NOT_FLAT[name](topk, logits).values
    del logits
    assert values.requires_grad
    assert memory.expired()


AROUND_ONE_PASS = {"a dispatch mode": partial(FlopCounterMode, display=False), "forward mode": forward_ad.dual_level}


@pytest.mark.parametrize("in_mode", ["first pass", "second pass"])
@pytest.mark.parametrize("mode", AROUND_ONE_PASS)
def test_the_passes_of_a_checkpoint_may_differ_in_their_mode(kind, mode, in_mode):
    def loss(function, of_each_operator, x):
        views = [NOT_FLAT[name](function, x * 2).values.square().sum() for name in NOT_FLAT]
        return sum(views) + of_each_operator(x).sum() + of_each_operator(x.T.contiguous().T).sum()

    x = ((distinct(kind, 3, 8) - 11.25) / 4).requires_grad_()
    with AROUND_ONE_PASS[mode]() if in_mode == "first pass" else nullcontext():
        ours = checkpoint(partial(loss, topk, OUR_LOSSES), x, use_reentrant=False)
    with AROUND_ONE_PASS[mode]() if in_mode == "second pass" else nullcontext():
        ours.backward()
    assert_close(x.grad, *torch.autograd.grad(loss(torch.topk, THEIR_LOSSES, x), x), rtol=1e-4, atol=1e-4)


def test_a_view_may_be_written_within_a_transform(kind):
    def loss(function, x):
        logits = x * 2
        values = function(logits[..., :5], 2).values
        logits.zero_()
        return values.square().sum()

    x = distinct(kind, 2, 3, 6)
    assert_close(*(torch.func.grad(partial(loss, function))(x) for function in (topk, torch.topk)))


def test_a_view_may_be_written_before_the_backward_pass(kind):
    def found(function):
        x = distinct(kind, 2, 3, 6).requires_grad_()
        logits = x * 2
        values = function(logits[..., :5], 2).values
        logits.zero_()
        return torch.autograd.grad(values.square().sum(), x)

    assert_close(found(topk), found(torch.topk))


def test_the_indices_of_a_view_may_be_written_before_the_backward_pass(kind):
    x = distinct(kind, 2, 3, 6).requires_grad_()
    values, indices = topk(x[..., :5], 2)
    indices += 100
    expected = torch.topk(x[..., :5], 2).values
    assert_close(*(torch.autograd.grad(each.square().sum(), x) for each in (values, expected)))


def compiled_as_eager(call, *arguments, backend="aot_eager"):
    """Calls one compiled function with each tuple of arguments."""
    torch._dynamo.reset()
    program = torch.compile(call, fullgraph=True, backend=backend)
    for each in arguments:
        assert_close(program(*each), call(*each))
    return program


TORCH_READS_UINT64 = np.lib.NumpyVersion(np.__version__) >= "2.6.0"


def test_compiled_sampling_takes_numbers_of_numpy(kind):
    def call(x, seed, position, temperature, share):
        filters = {"temperature": temperature, "min_p": share / 4, "top_p": share}
        return (
            sample(x, seed=seed, position=position, survivors=True, **filters),
            sample(x, seed=np.int64(3), position=0).tokens,
            sample(x, seed=[position, 7], position=0, temperature=[temperature, 1]).tokens,
            filter_logits(x, **filters),
        )

    x = distinct(kind, 2, 40) / 16
    seeds = np.uint64([2**63 + 5, 4]) if TORCH_READS_UINT64 else np.int64([-5, 4])
    first = x, seeds[0], np.int32(1), np.float32(3), np.float64(0.9)
    second = x, seeds[1], np.int32(2), np.float32(0.5), np.float64(0.7)
    program = compiled_as_eager(call, first, second)
    with pytest.raises(ValueError, match="temperature is -1"):
        program(*second[:3], np.float32(-1), second[4])
    with pytest.raises(TypeError, match="seed"):
        sample(x.requires_grad_(), seed=torch.tensor(1.0), position=0)


@pytest.mark.parametrize(
    "call",
    [
        lambda x, number: sample(x, seed=number, position=0).tokens,
        lambda x, number: sample(x, seed=1, position=[number, 7]).tokens,
    ],
)
def test_a_compiled_uint64_works_or_names_the_numpy_that_it_needs(kind, call):
    x = distinct(kind, 2, 40) / 16
    if TORCH_READS_UINT64:
        compiled_as_eager(call, (x, np.uint64(4)))
    else:
        with pytest.raises(RuntimeError, match=f"needs numpy 2.6 or newer: this is {np.__version__}"):
            compiled_as_eager(call, (x, np.uint64(4)))


@pytest.mark.skipif(torch.__version__ < "2.11", reason="its compiler makes no uint64")
def test_compiled_code_may_make_a_uint64_with_any_numpy(kind):
    compiled_as_eager(lambda x: sample(x, seed=np.uint64(3), position=0).tokens, (distinct(kind, 2, 40) / 16,))


needs_integers_of_data = pytest.mark.skipif(torch.__version__ < "2.11", reason="fullgraph=True does not trace them")


def with_any_k(x, k):
    return (
        topk(x, k).values,
        sample(x, k, **DRAW).tokens,
        filter_logits(x, k),
        filter_logits(x, k, min_tokens_to_keep=1),
        filter_logits(x, k, min_tokens_to_keep=2, keep_ties=True),
        filter_logits(x, 1, min_tokens_to_keep=k),
        route(x, k, activation="sigmoid").weights,
        sparsify(x, k),
    )


@needs_integers_of_data
@pytest.mark.parametrize("dtype", [np.int64, np.int32])
def test_compiled_counts_may_be_numbers_of_numpy(kind, dtype):
    def call(x, k):
        return *with_any_k(x, k), topk(x, 2, lengths=[k, 9], index_offsets=k).indices

    x = distinct(kind, 2, 20)
    compiled_as_eager(call, (x, dtype(3)), (x, dtype(5)))


@needs_integers_of_data
def test_a_compiled_k_may_depend_on_data(kind):
    x = distinct(kind, 2, 20)
    compiled_as_eager(
        lambda x: with_any_k(x, x[0][x[0] >= x[0].max().clamp(max=25)].shape[0]), (x,), (x.flip(0),), (-x,)
    )


def test_a_compiled_token_mask_takes_any_length(kind):
    def call(x, ids):
        return [token_mask(ids, x.shape[-1], allowed=allowed) for allowed in (False, True)]

    compiled_as_eager(call, *((distinct(kind, 2, length), kind.put([1, 45])) for length in (40, 70, 64)))
