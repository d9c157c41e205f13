"""Normalises the order in which several mesh axes shard one dimension.

By default the axes apply in mesh order. Any other order is recorded only in the private spec of a `DTensor`. The
placements look the same, and `from_local` cannot give such an order to a result.
"""

from typing import Any

from torch.distributed.tensor import Replicate

from .. import private
from .strided import is_strided

_SPEC, _ORDER = private.SPEC.name, private.SHARD_ORDER.name


def in_default_order(x: Any) -> Any:
    """Gathers `x` along each dimension whose shards are not in mesh order."""
    dims = [placement.dim for placement in x.placements if placement.is_shard()]
    if is_strided(x.placements) or len(set(dims)) == len(dims):
        return x
    placements = list(x.placements)
    for entry in getattr(getattr(x, _SPEC), _ORDER, None) or ():
        if list(entry.mesh_dims) != sorted(entry.mesh_dims):
            for axis in entry.mesh_dims:
                placements[axis] = Replicate()
    return x if placements == list(x.placements) else x.redistribute(x.device_mesh, placements)
