"""The oracle, which computes top-k row by row with Python's stable sort, and helpers for inputs and comparisons."""

import numpy as np


def expected(x, k, dim=-1, largest=True, *, lengths=None, ks=None, allowed=None, fill=(0, -1), larger_index=False):
    """Returns the expected values and indices, in stable sorted order, with NaNs as the largest keys.

    `allowed` is a boolean mask with the shape of `x`, but with `dim` moved last. `fill` is the value and the index that
    pad a short row. `larger_index` selects the ties with the largest indices instead of the smallest.
    """
    rows = np.moveaxis(x, dim, -1)
    values = np.full((*rows.shape[:-1], k), fill[0], x.dtype)
    indices = np.full(values.shape, fill[1], np.int64)
    for at in np.ndindex(rows.shape[:-1]):
        row = rows[at].tolist()
        rank = [(True, 0) if key != key else (False, key) for key in row].__getitem__
        places = range(len(row) if lengths is None else int(lengths[at]))
        places = [place for place in places if allowed is None or allowed[at][place]]
        best = sorted(places[::-1] if larger_index else places, key=rank, reverse=largest)
        best = sorted(sorted(best[: k if ks is None else int(ks[at])]), key=rank, reverse=largest)
        values[at][: len(best)], indices[at][: len(best)] = rows[at][best], best
    return np.moveaxis(values, -1, dim), np.moveaxis(indices, -1, dim)


def assert_same(kind, results, wanted):
    """Asserts that `results` equal `wanted` bit for bit, so that the sign of a zero matters too."""
    for result, want in zip(map(kind.get, results), wanted, strict=True):
        np.testing.assert_array_equal(result, want, strict=True)
        assert result.tobytes() == want.tobytes()


def words(allowed):
    """Packs booleans along the last dimension into the int32 words of a bitmask."""
    padding = [(0, 0)] * (allowed.ndim - 1) + [(0, -allowed.shape[-1] % 32)]
    return np.ascontiguousarray(np.packbits(np.pad(allowed, padding), axis=-1, bitorder="little")).view(np.int32)


def keys(shape, dtype="float32", seed=0):
    """Returns random keys with many ties, including the extreme values of their type."""
    rng, dtype = np.random.default_rng(seed), np.dtype(dtype)
    if dtype.kind == "f":
        pool = [np.nan, np.inf, -np.inf, 0.0, -0.0, *rng.normal(size=20)]
    else:
        pool = [np.iinfo(dtype).min, np.iinfo(dtype).max, *range(9), *(range(-9, 0) if dtype.kind == "i" else ())]
    return np.asarray(rng.choice(np.array(pool, dtype), shape))
