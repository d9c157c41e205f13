"""Computes torch's own CUDA kernels on the CPU, because the emulated driver cannot run them.

torch's allocator, streams, graphs, plain copies, DLPack, autograd and autocast are not replaced. Each replaced kernel
waits for the current stream, so none can be captured in a graph.
"""

import warnings
from contextlib import contextmanager
from functools import partial

import torch
from torch import Tensor
from torch.utils._pytree import tree_leaves, tree_map

# These launch nothing: they allocate, describe memory, or copy plain bytes.
KEPT = {
    *("empty", "empty_like", "empty_strided", "_efficientzerotensor", "_empty_affine_quantized"),
    *("resize_", "resize_as_", "set_", "is_set_to", "record_stream", "is_pinned", "_pin_memory"),
    *("as_strided", "as_strided_", "view", "view_as_complex", "view_as_real", "_reshape_alias", "unfold"),
    "_local_scalar_dense",
}
LIBRARY = torch.library.Library("aten", "IMPL")
# How many kernels and plain copies torch would have given a GPU.
launch_count = 0


@contextmanager
def unobserved():
    """No mode, transform or tracer sees into a kernel."""
    with (
        torch._C._DisableTorchDispatch(),
        torch._C.DisableTorchFunction(),
        torch._C._DisableFuncTorch(),
        torch._C._DisableAutocast(),
        torch._C._AutoDispatchBelowADInplaceOrView(),
    ):
        yield


class Mirror:
    """The arguments of one call in host memory. Tensors that share memory on the GPU share it here."""

    def __init__(self):
        self.device = torch.device("cuda")
        self.storages = {}
        # By the `id` of a tensor on the host: it, and the one that it stands for.
        self.pairs = {}

    def to_host(self, argument):
        if isinstance(argument, torch.device) and argument.type == "cuda":
            self.device = argument
            return torch.device("cpu")
        if isinstance(argument, torch.Generator) and argument.device.type == "cuda":
            return None
        if not isinstance(argument, Tensor) or not argument.is_cuda:
            return argument
        self.device = argument.device
        storage = argument.untyped_storage()
        if storage._cdata not in self.storages:
            self.storages[storage._cdata] = storage.cpu()
        host = torch.empty(0, dtype=argument.dtype, device="cpu")
        host.set_(self.storages[storage._cdata], argument.storage_offset(), argument.shape, argument.stride())
        torch._C._set_neg(host, argument.is_neg())
        torch._C._set_conj(host, argument.is_conj())
        self.pairs[id(host)] = host, argument
        return host

    def write_back(self, host):
        if id(host) not in self.pairs:
            return
        _, original = self.pairs[id(host)]
        if original.shape != host.shape:
            original.resize_(host.shape)
        original.untyped_storage().copy_(host.untyped_storage())

    def to_device(self, result):
        if id(result) in self.pairs:
            return self.pairs[id(result)][1]
        if not isinstance(result, Tensor):
            return result
        if result.is_sparse or result.is_quantized:
            return result.to(self.device)
        # The clone has no gaps, and no memory but its own.
        result = result.clone()
        moved = torch.empty_strided(result.shape, result.stride(), dtype=result.dtype, device=self.device)
        moved.untyped_storage().copy_(result.untyped_storage())
        return moved


def count_launch():
    global launch_count
    launch_count += 1


def on_cpu(operator, *arguments, **keywords):
    count_launch()
    for argument in tree_leaves((arguments, keywords)):
        if isinstance(argument, Tensor) and argument.is_cuda:
            with torch.cuda.device(argument.device):
                if torch.cuda.is_current_stream_capturing():
                    raise RuntimeError(f"{operator} is computed on the CPU, so no graph can hold it: mark it real_gpu")
    parameters, mirror = operator._schema.arguments, Mirror()
    with unobserved():
        arguments, keywords = tree_map(mirror.to_host, (arguments, keywords))
        given = dict(zip((parameter.name for parameter in parameters), arguments, strict=False)) | keywords
        # A number that torch had wrapped in a tensor arrives as a number, which only another overload takes.
        has_number = any(
            str(parameter.type) == "Tensor" and isinstance(given.get(parameter.name), (int, float))
            for parameter in parameters
        )
        results = (operator.overloadpacket if has_number else operator)(*arguments, **keywords)
        written = tree_leaves([given.get(parameter.name) for parameter in parameters if parameter.is_write])
        for host in written:
            mirror.write_back(host)
        # The target of a copy may be on the host, where it stays.
        if any(results is host and id(host) not in mirror.pairs for host in written):
            return results
        return tree_map(mirror.to_device, results)


def copy(torchs_own, to, source, non_blocking=False):
    def form(x):
        return x.dtype, x.shape, x.is_neg(), x.is_conj()

    is_between_gpus = to.is_cuda and source.is_cuda and to.device != source.device
    if form(to) == form(source) and to.is_contiguous() and source.is_contiguous() and not is_between_gpus:
        if to.is_cuda and source.is_cuda:
            count_launch()
        return torchs_own.call_boxed(torch.DispatchKeySet(torch.DispatchKey.CUDA), to, source, non_blocking)
    return on_cpu(torch.ops.aten.copy_.default, to, source)


def install():
    kernels = {"copy_": partial(copy, torch.library.get_kernel("aten::copy_", "CUDA"))}
    for qualified in torch._C._dispatch_get_all_op_names():
        namespace, _, name = qualified.partition("::")
        base, _, overload = name.partition(".")
        if (
            namespace == "aten"
            and base not in KEPT
            and torch._C._dispatch_has_kernel_for_dispatch_key(qualified, "CUDA")
        ):
            kernels.setdefault(name, partial(on_cpu, getattr(getattr(torch.ops.aten, base), overload or "default")))
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # that a kernel is overridden
        for name, kernel in kernels.items():
            # `LIBRARY.impl` would refuse the operators that torch itself has given a kernel in Python.
            LIBRARY.m.impl(name, "CUDA", torch._disable_dynamo(kernel), False)
    # The emulated driver starts a kernel only when something waits for it, which is all that a sleep is for.
    torch.cuda._sleep = lambda cycles: None
    # It would compile kernels for the programs of `jit.trace`.
    torch._C._jit_set_texpr_fuser_enabled(False)
