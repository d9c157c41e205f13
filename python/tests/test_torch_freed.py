"""A tensor whose storage has been freed is an exception. The calls run in processes of their own, since they could
crash one, or cost it its CUDA context."""

import pytest
from test_torch_patch import in_process, with_interface

pytestmark = pytest.mark.only("torch", "torch-cuda")


def test_every_tensor_of_every_function(kind):
    program = """
        import sys
        from freed_calls import cases
        for form in ("plain", "with gaps", "with a gradient", "negated", "of a subclass", "in a mode"):
            for name, call in cases(device, form):
                print(form, name, file=sys.stderr, flush=True)
                error = call()
                assert isinstance(error, BufferError) and "no memory" in str(error), repr(error)
                print(name)
        print(torch.ones(1).to(device).item())
    """
    lines, _ = in_process(kind, program)
    assert len(lines) > 250
    assert lines[-1] == "1.0"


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
