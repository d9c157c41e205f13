"""The operators `sparsify` and `topk_packed`, and the calls that go through them. Gradients come from torch's own."""

from functools import partial
from typing import Any

import torch
from torch import Tensor

from . import _native
from ._operands import array, expect_k, flag, from_front, integer, may_need_gradient, word, written
from ._sparse import packed
from ._torch import TORCH

_ORDER = "bool largest, bool by_magnitude, str nans, str tie_break"
_SPARSIFY = f"(Tensor x, SymInt k, Tensor? ks, *, SymInt? dim, bool flags, {_ORDER}) -> Tensor"
_PACKED = (
    "(Tensor x, SymInt k, Tensor offsets, Tensor? ks, *, SymInt? size, SymInt? max_length, bool global_indices, "
    f"{_ORDER}, str order) -> (Tensor, Tensor, Tensor)"
)


def _sparsify(x: Tensor, k: int, ks: Any, **options: Any) -> Any:
    return _native.sparsify(TORCH, x, {"k": k, "ks": ks, "out": None, **options})


def _topk_packed(x: Tensor, k: int, offsets: Tensor, ks: Any, **options: Any) -> Any:
    return tuple(packed(TORCH, x, {"k": k, "offsets": offsets, "ks": ks, **options}))


def _fake_sparsify(x: Tensor, k: int, ks: Any, *, dim: Any, flags: bool, **options: Any) -> Tensor:
    expect_k(k, x.numel() if dim is None else (x.shape or [1])[from_front(x, dim)])
    return x.new_empty(x.shape, dtype=torch.bool if flags else x.dtype)


def _fake_packed(x: Tensor, k: int, offsets: Tensor, ks: Any, *, size: Any, **options: Any) -> Any:
    size, rows = torch.library.get_ctx().new_dynamic_size() if size is None else size, max(offsets.shape[0], 1)
    return x.new_empty(size), x.new_empty(size, dtype=torch.int64), x.new_empty(rows, dtype=torch.int64)


_operator = partial(torch.library.custom_op, mutates_args=())
_operator("cluster_topk::sparsify", _sparsify, schema=_SPARSIFY).register_fake(_fake_sparsify)
_operator("cluster_topk::topk_packed", _topk_packed, schema=_PACKED).register_fake(_fake_packed)


def _checked(options: dict[str, Any]) -> dict[str, Any]:
    """The arguments that are no arrays."""

    def checked(name: str, value: Any) -> Any:
        if name in ("dim", "size", "max_length"):
            return None if value is None else integer(name, value)
        return word(value) if name in ("nans", "tie_break", "order") else flag(name, value)

    return {name: checked(name, value) for name, value in options.items()}


def sparsify(x: Tensor, k: int, ks: Any, out: Any, **given: Any) -> Any:
    if out is not None and not isinstance(out, Tensor):
        raise TypeError(f"out is of {type(out)}: it must be of {Tensor}")
    options = _checked(given)
    has_gradient = not options["flags"] and may_need_gradient(x)
    options["flags"] = options["flags"] or has_gradient
    result = torch.ops.cluster_topk.sparsify.default(x.detach(), integer("k", k), array("ks", ks, x), **options)
    return written([x.where(result, 0) if has_gradient else result], {"out": out})[0]


def topk_packed(x: Tensor, k: int, offsets: Any, ks: Any, **given: Any) -> Any:
    if (offsets := array("offsets", offsets, x)) is None:
        raise TypeError(f"offsets is of {type(None)}: it must be of {Tensor}")
    options, has_gradient = _checked(given), may_need_gradient(x)
    operands, are_global = (x.detach(), integer("k", k), offsets, array("ks", ks, x)), options["global_indices"]
    options["global_indices"] = are_global or has_gradient
    values, indices, of_rows = torch.ops.cluster_topk.topk_packed.default(*operands, **options)
    if not has_gradient or not x.numel() or not offsets.numel():
        return values + x[:0].sum() if has_gradient else values, indices, of_rows
    is_item, begins = indices >= 0, offsets.long().contiguous()
    values = x[indices].where(is_item, values)
    if not are_global:
        indices = (indices - begins[torch.searchsorted(begins, indices, right=True) - 1]).where(is_item, indices)
    return values, indices, of_rows
