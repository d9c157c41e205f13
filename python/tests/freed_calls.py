"""Calls every function with one tensor whose storage has been shrunk, or freed as FSDP does."""

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from typing import Any

import torch
from torch import Tensor
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_flatten, tree_unflatten

import cluster_topk as ct


class Watching(TorchDispatchMode):
    """A dispatch mode that changes nothing, but makes the package's calls go through its torch operators."""

    def __torch_dispatch__(self, operator: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        return operator(*args, **kwargs or {})


class Tagged(Tensor):
    """A subclass with memory of its own, as torchvision's images are."""


def accumulate(x: Tensor, **options: Any) -> Any:
    return ct.Accumulator(2).add(x, **options)


def calls(device: str) -> list[tuple[Callable[..., Any], dict[str, Any]]]:
    """Returns valid calls of every function, each as the function and its keyword arguments."""

    def of(*numbers: Any, dtype: torch.dtype | None = None) -> Tensor:
        return torch.tensor(numbers, dtype=dtype).to(device)

    x, flat = torch.arange(16.0).view(2, 8).to(device), torch.arange(8.0).to(device)
    ids, flags, words = x.long(), x > 1, of([255], [255], dtype=torch.int32)
    values, indices = x[:, :2].clone(), ids[:, :2].clone()
    each, floats, offsets = of(1, 2), of(0.5, 0.5), of(0, 3, 8)
    filters = {"logits": x, "ks": each, "temperature": floats, "top_p": floats, "min_p": floats, "mask": flags}
    return [
        (ct.topk, {"x": x, "k": 2, "out": (values, indices)}),
        (ct.topk, {"x": x, "k": 2, "ks": each, "mask": words, "index_offsets": each}),
        (ct.topk, {"x": x, "k": 2, "lengths": each, "starts": each, "mask": flags}),
        (ct.topk, {"x": x, "k": 2, "page_table": indices, "page_size": 4, "page_rows": of(0, 1)}),
        (ct.topk, {"x": flat, "k": 2, "offsets": offsets, "mask": flags[0]}),
        (ct.topk, {"x": flat, "k": 2, "begins": each, "ends": of(5, 6), "mask": flags[0]}),
        (
            ct.select,
            {"x": x, "k": 2, "indices": indices, "kth_values": of(0.0, 0.0), "mask": flags, "mask_rows": of(0, 1)},
        ),
        (ct.sample, {**filters, "seed": each, "position": each}),
        (ct.filter_logits, {**filters, "out": x.clone()}),
        (ct.filter_logits, {**filters, "min_tokens_to_keep": 2, "keep_ties": True}),
        (ct.log_softmax_topk, {"logits": x, "k": 2, "temperature": floats, "mask": flags}),
        (ct.route, {"logits": x, "k": 2, "activation": "sigmoid", "bias": flat, "padding": flags[:, 0]}),
        (ct.route, {"logits": x, "k": 2, "activation": "softmax", "out": (indices.int(), values.clone())}),
        (ct.merge, {"values": x, "ids": ids, "k": 2, "largest": True, "id_offsets": each}),
        (
            ct.merge,
            {"values": [flat, flat[:1], flat[:1]], "ids": [ids[0]] + 2 * [ids[0, :1]], "k": 2, "id_offsets": offsets}
            | {"largest": True},
        ),
        (ct.merge, {"values": [x, values], "ids": [ids, indices], "k": 2, "largest": True}),
        (ct.merge, {"values": [x[0], x[1, :2]], "ids": ids.clamp(max=1).where(ids < 10, -1), "k": 2, "largest": True}),
        (accumulate, {"x": x, "ids": ids, "mask": flags}),
        (accumulate, {"x": x, "ids": ids.to(torch.uint32)}),
        (ct.sparsify, {"x": x, "k": 2, "ks": each, "mask": flags, "out": x.clone()}),
        (ct.sparsify, {"x": x, "k": 2, "dim": None, "mask": flags, "flags": True, "out": flags.clone()}),
        (ct.topk_packed, {"x": flat, "offsets": offsets, "ks": each, "mask": flags[0]}),
        (ct.pack_mask, {"allowed": flags}),
        (ct.token_mask, {"tokens": ids, "length": 40, "allowed": True}),
    ]


def like(x: Tensor, form: str) -> Tensor:
    """A copy that does not begin with its storage."""
    step = 2 if form == "with gaps" else 1
    view = x.new_empty(8 + step * x.numel())[8::step].view(x.shape).copy_(x).detach()
    if form == "of a subclass":
        return view.as_subclass(Tagged)
    if form == "negated" and x.is_floating_point():
        return view.neg_()._neg_view()
    return view.requires_grad_(form == "with a gradient" and x.is_floating_point())


def attempt(function: Callable[..., Any], arguments: dict[str, Any], form: str) -> Exception | None:
    try:
        with Watching() if form == "in a mode" else nullcontext():
            function(**arguments)
    except Exception as error:
        return error
    return None


def cases(device: str, form: str, is_freed: bool) -> Iterator[tuple[str, Callable[[], Exception | None]]]:
    """Yields a name and a callable for each tensor of each call, with that tensor's storage freed or shrunk.

    The callable makes the call, and returns its exception or None. If `is_freed` is false, the storage lacks only one
    byte of the last element.
    """
    for number, (function, given) in enumerate(calls(device)):
        leaves, tree = tree_flatten(given)
        for place in (place for place, leaf in enumerate(leaves) if isinstance(leaf, Tensor)):
            tensor = like(leaves[place], form)
            arguments = tree_unflatten([*leaves[:place], tensor, *leaves[place + 1 :]], tree)
            # Some functions take no gradient or mode.
            if error := attempt(function, arguments, form):
                assert form not in ("plain", "with gaps"), (number, error)
                continue
            gap = tensor.element_size() if form == "with gaps" else 0
            tensor.untyped_storage().resize_(0 if is_freed else tensor.untyped_storage().nbytes() - gap - 1)
            yield (
                f"call {number}, of {function.__name__}, leaf {place}",
                lambda function=function, arguments=arguments: attempt(function, arguments, form),  # type: ignore[misc]
            )
