"""Tests that a tensor whose storage is freed or too small raises an exception.

The calls run in child processes, because a missed check could crash the process or break its CUDA context.
"""

import pytest
import torch
from freed_calls import Watching
from test_torch_patch import in_process, with_interface

from cluster_topk import merge, topk

pytestmark = pytest.mark.only("torch", "torch-cuda")


def test_every_tensor_of_all_functions(kind):
    program = """
        import sys
        from freed_calls import cases
        for form in ("plain", "with gaps", "with a gradient", "negated", "of a subclass", "in a mode"):
            for name, call in [*cases(device, form, is_freed=True), *cases(device, form, is_freed=False)]:
                print(form, name, file=sys.stderr, flush=True)
                error = call()
                assert isinstance(error, BufferError) and "no memory" in str(error), repr(error)
                print(name)
        print(torch.ones(1).to(device).item())
    """
    lines, _ = in_process(kind, program)
    assert len(lines) > 500
    assert lines[-1] == "1.0"


def test_tensors_of_zeros_and_tensors_for_numbers(kind):
    program = """
        from cluster_topk import filter_logits, topk
        from freed_calls import Tagged

        zeros, keys = torch._efficientzerotensor(64, device=device), torch.ones(8, 4).to(device)
        lengths = torch._efficientzerotensor(64, dtype=torch.int64, device=device)[8:16]
        number = torch.empty(10**8, dtype=torch.int64, device=device)[-1]
        number.untyped_storage().resize_(16)
        for call in [
            lambda: topk(zeros, 2),
            lambda: topk(zeros[8:], 2),
            lambda: topk(torch.nn.Parameter(zeros[8:]), 2),
            lambda: topk(keys, 2, lengths=lengths),
            lambda: topk(keys, 2, lengths=lengths.as_subclass(Tagged)),
            lambda: topk(keys, number),
            lambda: filter_logits(keys, number),
            lambda: topk(keys, 2, lengths=[number] * 8),
            lambda: topk(keys, 2, lengths=[1] * 8, fill_value=number),
        ]:
            try:
                call()
            except BufferError as error:
                print("no memory" in str(error))
    """
    assert in_process(kind, program)[0] == ["True"] * 9


def test_an_operator_refuses_an_option_on_the_meta_device(kind):
    with Watching(), pytest.raises(ValueError, match="lengths is on meta"):
        topk(kind.put([[1.0, 2.0]]), 1, lengths=torch.tensor([1], device="meta"))


@pytest.mark.only("torch")
def test_the_check_runs_no_python_wherever_the_keys_lie(kind):
    """A Python that is not position-independent, such as Debian's, has its heap at such low addresses."""
    program = """
        import mmap, sys
        from cluster_topk import topk

        def functions_for(x):
            seen = []
            topk(x, 2)
            sys.setprofile(lambda frame, event, _: event == "call" and seen.append(frame.f_code.co_name))
            topk(x, 2)
            sys.setprofile(None)
            return seen

        MAP_32BIT = 0x40
        x = torch.frombuffer(mmap.mmap(-1, 4096, mmap.MAP_PRIVATE | MAP_32BIT), dtype=torch.float32)
        print(*functions_for(x), *functions_for(torch.nn.Parameter(x, requires_grad=False)))
    """
    (functions,), _ = in_process(kind, program)
    assert "topk" in functions
    assert not {"expect_readable", "any_lacks_memory"} & set(functions.split())


@pytest.mark.only("torch")
def test_a_function_mode_does_not_see_the_check(kind):
    """`torch.device` is one, and each function that it sees takes microseconds."""
    seen = []

    class Seeing(torch.overrides.TorchFunctionMode):
        def __torch_function__(self, function, types, args=(), kwargs=None):
            seen.append(function.__name__)
            return function(*args, **kwargs or {})

    x, lengths = torch.ones(2, 4), torch.tensor([1, 2])
    with Seeing():
        merge([topk(x, 1, lengths=lengths)] * 2, 1, largest=True, id_offsets=0)
        # Parts that are not contiguous are stacked by torch.
        merge([x[:, :2]] * 2, [lengths.expand(2, 2)] * 2, 1, largest=True, id_offsets=0)
    assert "stack" in seen
    assert not {"untyped_storage", "storage_offset"} & set(seen)


@with_interface
def test_the_patch(kind):
    program = """
        patch()
        views = [lambda x: x, lambda x: x[8:], lambda x: x[8::2], lambda x: x.view(4, 4, 4)[1:, 1:]]
        for view in views:
            # Freed, and one key short.
            for size in (0, 4 * 62):
                x = view(torch.empty(64, device=device))
                x.untyped_storage().resize_(size)
                try:
                    x.topk(2)
                except RuntimeError as error:
                    print(str(error).splitlines()[0])
        print(torch.arange(4.0).to(device)[1:].topk(1).values.item(), *counts())
    """
    lines, errors = in_process(kind, program)
    assert ["its storage has been freed or is too small" in line for line in lines[:-1]] == [True] * 8
    assert (lines[-1], errors) == ("3.0 1 8", "")
