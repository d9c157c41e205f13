"""Tests that a NumPy array subclass gives the results of a plain array, even if it overrides NumPy's functions."""

from collections.abc import Callable
from typing import Any, NoReturn

import numpy as np
import pytest

from cluster_topk import Accumulator, filter_logits, merge, pack_mask, route, sample, sparsify, token_mask, topk
from cluster_topk import topk_packed as packed

pytestmark = [pytest.mark.only("numpy"), pytest.mark.filterwarnings("ignore:the matrix subclass")]


class Opinionated(np.ndarray):
    """As an array with units or labels may, it has its own idea of every computation."""

    def refuse(self, *arguments: Any, **keywords: Any) -> NoReturn:
        raise AssertionError("the subclass was asked")

    __array_function__ = __array_ufunc__ = __getitem__ = __setitem__ = astype = reshape = tolist = refuse


X = np.float32([[9, 8, 1, 4], [3, 7, 5, 6]])
IDS = np.arange(8).reshape(2, 4)
EACH, OFFSETS = np.array([1, 2]), np.array([0, 3, 8])
# Each gets a function that is applied to its arrays.
CALLS: dict[str, Callable[[Callable[[Any], Any]], Any]] = {
    "booleans": lambda of: topk(of(X), 2, mask=of(X < 9), ks=of(EACH)),
    "booleans along columns": lambda of: topk(of(X), 1, 0, mask=of(X < 9), lengths=of(np.array([1, 2, 2, 1]))),
    "booleans with starts": lambda of: topk(of(X), 2, mask=of(X < 8), starts=of(EACH), lengths=of(EACH)),
    "booleans of ragged rows": lambda of: packed(of(X.ravel()), 2, offsets=of(OFFSETS), mask=of(X.ravel() < 9)),
    "words": lambda of: topk(of(X), 2, mask=of(np.int32([[14, 0], [7, 0]])[:, :1])),
    "reversed rows": lambda of: topk(of(X[:, ::-1]), 2, page_table=of(IDS[:, ::2]), page_size=2),
    "out with gaps": lambda of: topk(of(X[::-1]), 1, 0, out=(of(X.copy()[:1, ::-1]), of(IDS.copy()[:1]))),
    "the whole array": lambda of: [sparsify(of(X), 1, dim=None, mask=of(X < 9))],
    "the whole array by a row": lambda of: [sparsify(of(X), 1, dim=None, mask=of(X[:1] < 9))],
    "flags along columns": lambda of: [sparsify(of(X), 1, 0, flags=True, out=of(X > 0))],
    "equal parts": lambda of: merge([of(X), of(X + 1)], [of(IDS), of(IDS + 8)], 3, largest=True),
    "uneven parts": lambda of: merge([of(X), of(X[:, :1])], [of(IDS), of(IDS[:, :1])], 3, largest=True),
    "parts in pieces": lambda of: merge(
        [of(X), *[of(X[:, :1])] * 3], [of(IDS), *[of(IDS[:, :1])] * 3], 5, id_offsets=of(IDS[0] * 10), largest=True
    ),
    "one array of ids": lambda of: merge([of(X[0]), of(X[1, :2])], of(np.where(IDS < 6, IDS, -1)), 3, largest=True),
    "one array of values": lambda of: merge(of(np.stack([X, X])), [of(IDS), of(IDS + 8)], 3, largest=True),
    "chunks": lambda of: Accumulator(2).add(of(X), ids=of(IDS.astype("uint32")), mask=of(X < 9)),
    "sample": lambda of: sample(
        of(X), 9, seed=of(EACH), position=0, top_p=of(EACH / 2), mask=of(X < 9), survivors=True
    ),
    "filter": lambda of: [filter_logits(of(X), ks=of(EACH), keep_ties=True, min_tokens_to_keep=2, mask=of(X < 9))],
    "route": lambda of: route(of(X), 2, activation="identity", bias=of(IDS[0]), padding=of(EACH > 1)),
    "masks": lambda of: [pack_mask(of(X < 9)), token_mask(of(IDS), 40, allowed=True)],
}
SUBCLASSES = {
    "matrix": lambda x: x.view(np.matrix) if x.ndim == 2 else x,
    "masked": np.ma.array,
    "opinionated": lambda x: x.view(Opinionated),
}


@pytest.mark.parametrize("subclass", SUBCLASSES)
@pytest.mark.parametrize("name", CALLS)
def test_as_for_plain_arrays(name: str, subclass: str) -> None:
    for found, wanted in zip(CALLS[name](SUBCLASSES[subclass]), CALLS[name](np.asarray), strict=True):
        np.testing.assert_array_equal(np.asarray(found), wanted, strict=True)


def test_matrices() -> None:
    m = np.matrix([[9.0, 8], [3, 7]])
    assert sparsify(m, 1, dim=None, mask=m < 9).tolist() == [[0, 8], [0, 0]]
    assert [each.tolist() for each in merge([m, m], [np.eye(2, dtype=int)] * 2, 1, largest=True)] == [
        [[9], [7]],
        [[1], [1]],
    ]
    assert sparsify(m, 1, 0, out=m) is m
    assert m.tolist() == [[9, 8], [0, 0]]
