"""The order in which several axes of a mesh cut one dimension.

By default it is their order in the mesh. Any other is recorded only in the private spec of a `DTensor`: its placements
look the same, and `from_local` cannot give it to a result.
"""

from typing import Any

from torch.distributed.tensor import Replicate

from .. import private
from .strided import is_strided

_SPEC, _ORDER = private.SPEC.name, private.SHARD_ORDER.name


def in_default_order(x: Any) -> Any:
    """`x`, gathered along each dimension that has another order."""
    dims = [each.dim for each in x.placements if each.is_shard()]
    if is_strided(x.placements) or len(set(dims)) == len(dims):
        return x
    placements = list(x.placements)
    for entry in getattr(getattr(x, _SPEC), _ORDER, None) or ():
        if list(entry.mesh_dims) != sorted(entry.mesh_dims):
            for axis in entry.mesh_dims:
                placements[axis] = Replicate()
    return x if placements == list(x.placements) else x.redistribute(x.device_mesh, placements)
