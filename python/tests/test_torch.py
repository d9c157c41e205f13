"""Compares `topk` with `torch.topk`, and tests it with torch's autograd, compiler and tracers."""

import pytest
import torch
from process import python
from torch.autograd import forward_ad
from torch.fx.experimental.proxy_tensor import make_fx
from torch.testing import assert_close

from cluster_topk import Accumulator, sparsify, topk

pytestmark = pytest.mark.only("torch", "torch-cuda")


def distinct(kind, *shape):
    """Returns a tensor without ties, because torch does not specify how it breaks them."""
    return torch.randperm(torch.Size(shape).numel(), generator=torch.manual_seed(0)).view(shape).float().to(kind.device)


def assert_equal(results, wanted):
    assert_close(tuple(results), tuple(wanted), rtol=0, atol=0, equal_nan=True)


@pytest.mark.parametrize("dtype", ["bfloat16", "float32", "int64"])
@pytest.mark.parametrize(
    ("shape", "k", "dim"), [((4, 5, 6), 3, 0), ((4, 30), 30, -1), ((0, 3), 2, 1), ((3, 0), 0, 1), ((), 1, 0)]
)
def test_as_torch(kind, dtype, shape, k, dim):
    x = distinct(kind, *shape).to(kind.dtype(dtype))
    if x.is_floating_point():
        x[x == 7] = -torch.nan
    for largest in (True, False):
        results = topk(x, k, dim, largest)
        # On the CPU, where torch puts a NaN of either sign on top.
        assert_equal([result.cpu() for result in results], torch.topk(x.cpu(), k, dim, largest))
        assert all(result.is_contiguous() and result.device == x.device for result in results)


@pytest.mark.parametrize(("shape", "k", "dim"), [((4, 5, 6), 3, 1), ((9,), 2, -1), ((), 1, 0), ((3, 0), 0, 1)])
def test_gradient(kind, shape, k, dim):
    x = distinct(kind, *shape).requires_grad_()
    ours, theirs = topk(x, k, dim, index_dtype=torch.int32).values, torch.topk(x, k, dim).values
    weights = distinct(kind, *ours.shape) + 1
    assert_equal(torch.autograd.grad(ours, x, weights), torch.autograd.grad(theirs, x, weights))


def test_gradient_of_short_rows(kind):
    # No earlier call need have registered the operators.
    import cluster_topk.ops  # noqa: F401

    x, lengths = distinct(kind, 3, 6).double().requires_grad_(), kind.put([0, 2, 6])

    def values(x):
        return topk(x, 3, lengths=lengths, fill_value=0).values

    assert torch.autograd.gradcheck(values, x)
    assert torch.autograd.gradgradcheck(values, x)
    for options in ({"lengths": lengths, "fill_index": 0}, {"page_table": lengths[:, None], "page_size": 8}):
        assert torch.autograd.gradcheck(lambda x, given=options: topk(x, 3, fill_value=0, **given).values, x)
        assert torch.autograd.gradcheck(
            lambda x, given=options: torch.ops.cluster_topk.topk(x, 3, fill_value=0, **given)[0], x
        )


@pytest.mark.parametrize(("shape", "k", "dim"), [((4, 5, 3), 2, 1), ((), 1, 0)])
@pytest.mark.parametrize("transform", [torch.func.jacfwd, torch.func.jacrev])
def test_transforms_of_torch_func(kind, transform, shape, k, dim):
    x = distinct(kind, *shape) if shape else kind.put(2.5)
    ours, theirs = (transform(lambda x, f=f: f(x, k, dim).values)(x) for f in (topk, torch.topk))
    assert_close(ours, theirs, rtol=0, atol=0)


def test_forward_mode(kind):
    x, lengths = distinct(kind, 3, 6).double().requires_grad_(), kind.put([0, 2, 6])
    assert torch.autograd.gradcheck(lambda x: topk(x, 3).values, x, check_forward_ad=True)
    assert torch.autograd.gradcheck(
        lambda x: topk(x, 3, lengths=lengths, fill_value=0).values, x, check_forward_ad=True
    )
    with forward_ad.dual_level():
        dual = forward_ad.make_dual(x.detach(), 2 * x.detach())
        values, tangent = forward_ad.unpack_dual(topk(dual, 3, out=topk(x.detach(), 3)).values)
        assert_equal((values, tangent), (torch.topk(x, 3).values, 2 * torch.topk(x, 3).values))
        values, tangent = forward_ad.unpack_dual(topk(dual, 3, lengths=lengths, fill_index=0, fill_value=0).values)
        assert_equal([tangent], [2 * values])


def test_autograd_sees_that_out_is_written(kind):
    out = topk(distinct(kind, 9), 2)
    product = (torch.ones(2, device=kind.device, requires_grad=True) * out.values).sum()
    topk(distinct(kind, 9), 2, out=out)
    with pytest.raises(RuntimeError, match="modified by an inplace operation"):
        product.backward()


class Subclass(torch.Tensor):
    """A tensor subclass, which makes the package's calls go through its torch operators."""


def test_out_through_the_operator(kind):
    x, out = distinct(kind, 2, 9).as_subclass(Subclass), (distinct(kind, 2, 3), distinct(kind, 2, 3).int())
    with torch.no_grad():
        with pytest.raises(ValueError, match=r"out\[1\] has the shape \[3\]: it must be \[2, 3\]"):
            topk(x, 3, out=(out[0], out[1][0]))
        with pytest.raises(ValueError, match=r"out\[1\] is read-only or broadcast"):
            topk(x, 3, out=(out[0], out[1][0].expand(2, 3)))
        with pytest.raises(TypeError, match=r"out\[0\] has the dtype torch.float64"):
            topk(x, 3, out=(out[0].double(), out[1]))
        with pytest.raises(TypeError, match="unexpected keyword argument 'lenghts'"):
            topk(x, 3, lenghts=None)
        assert_close(out[0], distinct(kind, 2, 3))
        topk(x, 3, out=out)
        assert_equal((out[0], out[1].long()), torch.topk(x, 3))


class Weight(torch.nn.Parameter):
    """As servers have them."""


@pytest.mark.parametrize("cls", [torch.nn.Parameter, Weight])
def test_a_parameter_that_needs_no_gradient_is_a_plain_tensor(kind, cls):
    def allocated(call):
        """The most bytes of one allocation on the CPU, and the operators of the package."""
        with torch.autograd.profiler.profile(profile_memory=True) as profile:
            call()
        events = profile.function_events
        return max([0, *(event.cpu_memory_usage for event in events)]), [e.name for e in events if "topk::" in e.name]

    x = distinct(kind, 8, 500)
    w, same = cls(x.clone()), x.clone()
    product = (w * w).sum()
    with torch.no_grad():
        assert_equal(Accumulator(2).add(w), torch.topk(x, 2))
        sparsify(x.clone(), 9, dim=None)
        assert allocated(lambda: sparsify(w, 9, dim=None, out=w)) == allocated(
            lambda: sparsify(same, 9, None, out=same)
        )
    assert_equal([w.detach()], [x.where(x >= 4000 - 9, 0)])
    with pytest.raises(RuntimeError, match="modified by an inplace operation"):
        product.backward()
    assert_equal(Accumulator(2).add(cls(x, requires_grad=False)), torch.topk(x, 2))
    with pytest.raises(RuntimeError, match="leaf Variable"):
        sparsify(w, 9, out=w)


def test_the_gradient_does_not_keep_x(kind):
    """`torch.topk` does not either, and `x` may be the logits of a whole batch."""
    x = distinct(kind, 3, 50).requires_grad_()
    for options in ({}, {"lengths": [1, 9, 50]}, {"always_first": 1}):
        saved = []
        with torch.autograd.graph.saved_tensors_hooks(saved.append, lambda _: None):
            topk(x, 2, **options)
        assert 0 < max(each.numel() for each in saved) <= 3 * 2


def test_inference_mode(kind):
    with torch.inference_mode():
        x = distinct(kind, 2, 9)
        assert_equal(topk(x, 3, out=topk(-x, 3)), torch.topk(x, 3))


def test_tensors_that_are_more_than_their_memory(kind):
    x = distinct(kind, 2, 9)
    negated = torch.complex(x, x).conj().imag
    assert negated.is_neg()
    assert_equal(topk(negated, 3), torch.topk(-x, 3))
    assert_equal(torch.vmap(lambda row: topk(row, 3))(x), torch.topk(x, 3))
    assert [(result.shape, result.is_meta) for result in topk(x.to("meta"), 3)] == [((2, 3), True)] * 2
    with pytest.raises(RuntimeError, match=r"^x cannot be exported.*storage.*$"):
        topk(x.to_sparse(), 3)
    with pytest.raises(TypeError, match=r"^x is quantized: .*$"):
        topk(torch.quantize_per_tensor(x, 1.0, 0, torch.qint8), 3)


# torch 2.16 has no `jit.trace`.
@pytest.mark.parametrize("tracer", ["make_fx", "export", *(["jit"] if hasattr(torch.jit, "trace") else [])])
def test_tracers_see_the_call(kind, tracer):
    class Best(torch.nn.Module):
        def forward(self, x):
            return tuple(topk(x, 3))

    x = distinct(kind, 2, 9)
    traced = {
        "make_fx": lambda: make_fx(Best())(x),
        "jit": lambda: torch.jit.trace(Best(), x),
        "export": lambda: torch.export.export(Best(), (x,)).module(),
    }[tracer]()
    assert_equal(traced(-x), torch.topk(-x, 3))


@pytest.mark.parametrize("case", range(4))
def test_opcheck(kind, case):
    import cluster_topk.ops  # noqa: F401

    x = distinct(kind, 3, 40).requires_grad_()
    arguments, options = [
        ((x, 5), {}),
        ((x.detach().T, 2, 0, False), {"index_dtype": torch.int32}),
        ((x, 5, -1, True, True, kind.put([2, 9, 40]), kind.put([5, 1, 3])), {"fill_value": 0.5, "nans": "last"}),
        ((x.detach()[0, 0], 1), {}),
    ][case]
    assert set(torch.library.opcheck(torch.ops.cluster_topk.topk.default, arguments, options).values()) == {"SUCCESS"}


@pytest.fixture
def scalar_loops():
    """Inductor would compile a probe for each set of vector instructions, and their headers for each of its loops."""
    from torch._inductor import config

    with config.patch({"cpp.vec_isa_ok": False}):
        yield


@pytest.mark.real_gpu("the compiler makes kernels of Triton")
@pytest.mark.parametrize("dynamic", [False, True])
@pytest.mark.usefixtures("scalar_loops")
def test_compile_with_gradient(kind, dynamic):
    def loss(select, x, k):
        best = select(x * 2, k, dim=1)
        return (best.values * best.indices).sum()

    compiled = torch.compile(lambda x, k: loss(topk, x, k), fullgraph=True, dynamic=dynamic)
    for length, k in [(30, 4), (50, 7)][: 1 + dynamic]:
        x = distinct(kind, 3, length).requires_grad_()
        ours, theirs = compiled(x, k), loss(torch.topk, x, k)
        assert_equal((ours, *torch.autograd.grad(ours, x)), (theirs, *torch.autograd.grad(theirs, x)))


def test_compile_with_options_and_out(kind):
    @torch.compile(fullgraph=True, backend="aot_eager")
    def select(x, lengths, out):
        topk(x, 2, out=out, lengths=lengths, fill_value=-torch.inf, tie_break="prefer_larger_index")

    out = torch.zeros(2, 2, device=kind.device), torch.zeros(2, 2, dtype=torch.int32, device=kind.device)
    select(torch.ones(2, 5, device=kind.device), kind.put([1, 4]), out)
    assert kind.lists(out) == [[[1, -torch.inf], [1, 1]], [[0, -1], [2, 3]]]


@pytest.mark.only("torch")
def test_an_old_torch_is_named():
    program = """
import cluster_topk, numpy, torch
torch.__version__ = "2.4.1"
print(cluster_topk.topk(numpy.array([1.0, 3, 2]), 1).indices.item())
cluster_topk.topk(torch.ones(3), 1)
"""
    done = python("-c", program)
    assert done.stdout == "1\n", done.stderr
    assert "needs torch 2.5 or newer: this is 2.4.1" in done.stderr


@pytest.mark.only("torch")
def test_the_first_call_may_be_a_compiled_one():
    program = """
import cluster_topk, torch
torch._dynamo.config.error_on_recompile = True
best = torch.compile(lambda x: cluster_topk.topk(x, 1), fullgraph=True, backend="eager")
x = torch.tensor([1, 3, 2])
print(*(select(x).indices.item() for select in (best, lambda x: cluster_topk.topk(x, 1), best)))
"""
    done = python("-c", program)
    assert done.stdout == "1 1 1\n", done.stderr
