"""Handles a call on a rank outside the mesh, which holds no data of a `DTensor` and joins no collective.

The local call runs on meta tensors with the full shapes, which yields the shapes and dtypes of the results.
"""

from typing import Any

import torch
from torch import Tensor

from .rows import Rows, from_local
from .strided import is_strided, redistribute_like


class _ConnectToInput(torch.autograd.Function):  # type: ignore[misc]
    """Connects a result to `x` in the autograd graph, so that this rank can call `backward` like the others."""

    @staticmethod
    def forward(ctx: Any, x: Any, result: Any) -> Any:
        ctx.x = x.detach()
        return result.clone()

    @staticmethod
    def backward(ctx: Any, grad_result: Any) -> tuple[Any, None]:
        return torch.zeros_like(ctx.x), None


class AbsentRows(Rows):
    """The `Rows` of a rank outside the mesh. Arguments become meta tensors, and results have no local data."""

    is_in_mesh = False

    def _local_part(self, array: Any, placements: list[Any]) -> Tensor:
        return torch.empty(array.shape, dtype=array.dtype, device="meta", requires_grad=array.requires_grad)

    def to_full(self, value: Any) -> Any:
        return self._local_part(value, []) if isinstance(value, Tensor) else value

    def to_dtensor(self, part: Tensor, *, has_items: bool = True) -> Any:
        mesh = self.x.device_mesh
        placements = self.item_placements if has_items else self.row_placements
        placeholder = torch.empty((), dtype=part.dtype, device=self.x.device)
        result = from_local(placeholder, mesh, placements, part.shape)
        if is_strided(placements):
            result = redistribute_like(result, placements, self.x)
        return _ConnectToInput.apply(self.x, result) if part.requires_grad else result
