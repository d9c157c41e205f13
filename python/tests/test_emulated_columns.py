"""Tests which kernels a call with a small `k` launches, along an inner dimension or on short rows."""

import emulated
import numpy as np
import pytest
from oracle import assert_same, expected, keys

from cluster_topk import topk

pytestmark = pytest.mark.only("emulated")


@pytest.fixture
def kernels(monkeypatch, tmp_path):
    """Returns a function that runs `topk`, and returns the names of the kernels that it launched."""

    def run(*arguments, **options):
        log = tmp_path / "work.csv"
        emulated.call("cuCtxSynchronize")
        log.write_text("")
        with monkeypatch.context() as patch:
            patch.setenv("EMULATED_PROFILE", str(tmp_path))
            topk(*arguments, **options)
            emulated.call("cuCtxSynchronize")
        return [line.split(",")[0] for line in log.read_text().splitlines() if not line.startswith("memset")]

    return run


@pytest.mark.parametrize(
    ("shape", "dtype", "k", "wanted"),
    [
        ((3, 40, 9), "float32", 3, ["columns_32_k4"]),
        ((2, 20, 130), "float16", 16, ["columns_16_k16"]),
        ((1, 40_000, 3), "float32", 2, ["columns_32_k2"] * 2),
        ((600, 32), "float64", 1, ["columns_64_k1"]),
    ],
)
def test_only_the_column_kernel_runs(kind, kernels, shape, dtype, k, wanted):
    assert kernels(kind.put(keys(shape, dtype)), k, 1) == wanted


@pytest.mark.parametrize(("shape", "mask_shape"), [((300, 23), (300, 23)), ((3, 40, 9), (3, 40, 9)), ((3, 40, 9), 40)])
def test_booleans_are_not_packed_for_it(kind, kernels, shape, mask_shape):
    mask = kind.put(np.ones(mask_shape, bool))
    assert kernels(kind.put(keys(shape)), 2, 1, mask=mask) == ["columns_32_k2"]


def test_booleans_are_packed_once_for_another_kernel(kind, kernels):
    launched = kernels(kind.put(keys((30, 23))), 9, mask=kind.put(np.ones((30, 23), bool)))
    assert [name.startswith("pack") for name in launched] == [True] + [False] * (len(launched) - 1)
    assert not any(name.startswith("columns") for name in launched)


def test_a_batch_of_transposed_matrices_is_read_in_place(kind, kernels):
    stored = keys((2, 4096, 400))
    x = emulated.moveaxis(kind.put(stored), 1, 2)
    assert {name.split("_")[0] for name in kernels(x, 1)} == {"columns"}
    assert_same(kind, topk(x, 1), expected(stored.transpose(0, 2, 1), 1))
