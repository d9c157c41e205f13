"""Tests that `select` can express the top-k calls of FlashInfer, SGLang and vLLM.

The expected results follow those projects' documentation. None of their code runs here.
"""

import numpy as np
import pytest

from cluster_topk import select, topk

K = 4
SCORES = np.random.default_rng(0).permutation(4 * 24).reshape(4, 24).astype("float32")
LENGTHS, STARTS, OFFSETS, BATCH = np.int32([[16, 3, 0, 9], [8, 0, 4, 11], [0, 100, 200, 300], [1, 1, 0, 2]])
TABLE = np.random.default_rng(1).permutation(4 * 24).reshape(4, 24).astype("int32")


def best(place=lambda row, at: at, starts=(0,) * 4, lengths=LENGTHS):
    """For each row the places of its best scores, in any order, and -1 for the rest."""
    windows = [SCORES[row, starts[row] :][: lengths[row]] for row in range(4)]
    rows = [[place(row, at) for at in np.argsort(-window)[:K]] for row, window in enumerate(windows)]
    return [sorted(row) + [-1] * (K - len(row)) for row in rows]


@pytest.fixture
def indexer(kind):
    """Unsorted indices of 32 bits, with the results in the order of `best`."""

    def call(**options):
        options = kind.put_all(options)
        found = select(kind.put(SCORES), K, sorted=False, values=False, index_dtype=kind.dtype("int32"), **options)
        arrays = [kind.get(array) for array in (found.indices, found.raw_indices) if array is not None]
        assert all(array.dtype == np.int32 for array in arrays)
        assert all(((array < 0) == np.sort(array < 0)).all() for array in arrays), "the padding is at the end"
        lists = [np.sort(array.view("uint32")).view("int32").tolist() for array in arrays]
        return lists[0] if len(lists) == 1 else lists

    return call


def test_flashinfer_top_k(kind):
    values, indices = map(kind.get, topk(input=kind.put(SCORES), k=K, sorted=False))
    assert (np.sort(indices).tolist(), indices.dtype) == (best(lengths=[24] * 4), np.int64)
    assert (values == np.take_along_axis(SCORES, indices, 1)).all()
    for tie_break, index in (("prefer_smaller_index", 0), ("prefer_larger_index", 2)):
        assert kind.get(topk(kind.put([1.0] * 3), 1, sorted=False, tie_break=tie_break).indices).tolist() == [index]


def test_flashinfer_top_k_page_table_transform(indexer):
    found = indexer(lengths=LENGTHS, page_table=TABLE, page_size=8, page_rows=BATCH, raw_indices=True)
    assert found == [best(lambda row, at: TABLE[BATCH[row], at // 8] * 8 + at % 8), best()]


def test_flashinfer_top_k_page_table_transform_with_row_starts(indexer):
    options = {"lengths": LENGTHS, "starts": STARTS, "page_table": TABLE, "page_rows": BATCH}
    found = indexer(page_size=1, index_offsets=STARTS, **options)
    assert found == best(lambda row, at: TABLE[BATCH[row], STARTS[row] + at], STARTS)
    found = indexer(page_size=8, index_offsets=BATCH * 8, **options)
    assert found == best(lambda row, at: TABLE[BATCH[row], BATCH[row] + at // 8] * 8 + at % 8, STARTS)


def test_flashinfer_top_k_ragged_transform_and_sglang_topk_transform_ragged_v2(indexer):
    found = indexer(lengths=LENGTHS, starts=STARTS, index_offsets=OFFSETS)
    assert found == best(lambda row, at: OFFSETS[row] + at, STARTS)


def test_sglang_topk_transform_paged_v2(indexer):
    out, raw = np.full((2, 4, K), 7, "int32")
    found = indexer(lengths=LENGTHS, page_table=TABLE[:, :6], page_size=4, indices=out, raw_indices=raw)
    assert found == [best(lambda row, at: TABLE[row, at // 4] * 4 + at % 4), best()]


def test_vllm_top_k_per_row_prefill(indexer):
    ends = STARTS + LENGTHS
    assert indexer(starts=STARTS, lengths=ends - STARTS) == best(starts=STARTS)


def test_vllm_top_k_per_row_decode(indexer):
    seq_lens, next_n = np.int32([20, 3]), 2
    lengths = (seq_lens[:, None] - next_n + 1 + np.arange(next_n)).reshape(-1)
    assert indexer(lengths=lengths) == best(lengths=[19, 20, 2, 3])


def test_vllm_persistent_topk(indexer):
    assert indexer(lengths=LENGTHS, indices=np.zeros((4, K), "int32")) == best()
