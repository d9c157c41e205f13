"""A call on a rank outside the mesh, which has no element of a `DTensor` and takes part in no collective.

The call is made with meta tensors of the whole shapes. That gives the shapes and dtypes of the results.
"""

from typing import Any

import torch
from torch import Tensor

from .rows import Rows, from_local
from .strided import is_strided, redistribute_like


class _Dependent(torch.autograd.Function):  # type: ignore[misc]
    """A result that depends on `x`, so that this rank can run the same backward pass as the others."""

    @staticmethod
    def forward(ctx: Any, x: Any, result: Any) -> Any:
        ctx.x = x.detach()
        return result.clone()

    @staticmethod
    def backward(ctx: Any, of_result: Any) -> tuple[Any, None]:
        return torch.zeros_like(ctx.x), None


class AbsentRows(Rows):
    is_in_mesh = False

    def _part(self, array: Any, placements: list[Any]) -> Tensor:
        return torch.empty(array.shape, dtype=array.dtype, device="meta", requires_grad=array.requires_grad)

    def whole(self, value: Any) -> Any:
        return self._part(value, []) if isinstance(value, Tensor) else value

    def joined(self, part: Tensor, *, has_items: bool = True) -> Any:
        mesh = self.x.device_mesh
        placements = self.item_placements if has_items else self.row_placements
        nothing = torch.empty((), dtype=part.dtype, device=self.x.device)
        result = from_local(nothing, mesh, placements, part.shape)
        if is_strided(placements):
            result = redistribute_like(result, placements, self.x)
        return _Dependent.apply(self.x, result) if part.requires_grad else result
