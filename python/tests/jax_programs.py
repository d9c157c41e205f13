"""JAX programs with several `top_k` calls, each of which depends on the previous one.

Their arithmetic is exact if the keys are whole numbers.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import jax
import numpy as np
from jax.sharding import PartitionSpec as P

LAYERS = 6
# XLA options that put a whole program in one CUDA graph. By default, XLA builds no graph for a few launches, or for a
# whole loop.
IN_ONE_GRAPH = {"xla_gpu_graph_min_graph_size": 1, "xla_gpu_enable_command_buffer": "FUSION,CUSTOM_CALL,WHILE"}
TopK = Callable[[Any, int], tuple[Any, Any]]
# The keys, the sum of all values so far, and that of the indices.
State = tuple[Any, Any, Any]


def by_numpy(x: Any, k: int) -> tuple[np.ndarray, np.ndarray]:
    """The oracle for a matrix without NaNs. For speed, it sorts only the keys that are at least the k-th key."""
    indices = np.empty((len(x), k), np.int32)
    for row, best in zip(x, indices, strict=True):
        places = np.flatnonzero(row >= np.partition(row, -k)[-k])
        best[:] = places[np.argsort(-row[places], kind="stable")[:k]]
    return np.take_along_axis(x, indices, axis=-1), indices


def layer(top_k: TopK, k: int, state: State) -> State:
    """Adds a selection to the sums, and puts the selected keys behind all others."""
    x, sum_of_values, sum_of_indices = state
    values, indices = top_k(x, k)
    return x - (x >= values[..., -1:]).astype(x.dtype) * 2**21, sum_of_values + values, sum_of_indices + indices


def start(x: Any, k: int) -> State:
    shape = (*x.shape[:-1], k)
    return x, np.zeros(shape, x.dtype), np.zeros(shape, np.int32)


def layers(top_k: TopK, x: Any, k: int) -> tuple[Any, ...]:
    """Runs `LAYERS` unrolled selections, and returns the sum of their values and the sum of their indices."""
    state = start(x, k)
    for _ in range(LAYERS):
        state = layer(top_k, k, state)
    return state[1:]


def loop(top_k: TopK, x: Any, k: int) -> tuple[Any, ...]:
    """Like `layers`, but with a `scan`. It stacks no results, because XLA would keep those copies out of a graph."""
    state, _ = jax.lax.scan(lambda state, _: (layer(top_k, k, state), None), start(x, k), length=LAYERS)
    return state[1:]


def of_divided_rows(top_k: TopK, mesh: Any, x: Any, k: int) -> tuple[Any, Any]:
    """Selects from rows that are sharded along the automatic mesh axis `v`, as the manual recommends."""

    @partial(jax.shard_map, mesh=mesh, in_specs=P(None, "v"), out_specs=P(None, "v"))
    def candidates(part: Any) -> tuple[Any, Any]:
        values, indices = top_k(part, k)
        return values, indices + jax.lax.axis_index("v") * part.shape[1]

    values, indices = candidates(x)
    values, places = top_k(values, k)
    return values, jax.numpy.take_along_axis(indices, places, axis=1)
