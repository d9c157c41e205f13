"""Tests how many blocks a grid kernel uses in a job with several ranks, for each way of calling the package."""

from typing import Any

import pytest
from conftest import IS_CUDA_EMULATED
from launches import A100, seen_by, watching_driver

pytestmark = [
    pytest.mark.only("torch-cuda"),
    pytest.mark.skipif(not IS_CUDA_EMULATED, reason="it watches the emulated driver"),
]
WAYS = ["topk", "gradient", "patch", "DTensor", "operator", "compiled", "vLLM", "SGLang", "other arrays"]
GROUPS = """
from torch.testing._internal.distributed.fake_pg import FakeStore

def join(ranks):
    if torch.distributed.is_initialized():
        torch.distributed.destroy_process_group()
    torch.distributed.init_process_group("fake", store=FakeStore(), rank=0, world_size=ranks)
"""
EVERY_WAY = f"""
import torch
from emulated_cuda import kernels_on_cpu
kernels_on_cpu.install()
import cluster_topk.ops, emulated
from types import SimpleNamespace
from cluster_topk import set_cooperative_share, topk
from cluster_topk.integrations import sglang, vllm
from cluster_topk.integrations.torch import counts, patch
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.tensor import DTensor, Shard
{GROUPS}
x, other = torch.empty(1, LENGTH, device="cuda"), emulated.empty((1, LENGTH), "float32")
out, lengths = torch.empty(1, K, dtype=torch.int32, device="cuda"), torch.tensor([LENGTH], dtype=torch.int32).cuda()
table = torch.zeros(1, LENGTH // 64, dtype=torch.int32).cuda()
compiled = torch.compile(lambda x: topk(x, K), fullgraph=True, backend="aot_eager")

def patched():
    with patch():
        x.topk(K)

def sharded():
    mesh = init_device_mesh("cuda", (torch.distributed.get_world_size(),))
    topk(DTensor.from_local(x, mesh, [Shard(0)]), K)

ways = {{
    "topk": lambda: topk(x, K),
    "gradient": lambda: topk(x.detach().requires_grad_(), K),
    "patch": patched,
    "DTensor": sharded,
    "operator": lambda: torch.ops.cluster_topk.topk(x, K),
    "compiled": lambda: compiled(x),
    "vLLM": lambda: vllm.forward(SimpleNamespace(_backend="auto"), x, lengths, 1, out, K, LENGTH),
    "SGLang": lambda: sglang.topk_transform_paged_v2(x, lengths, table, out, 64, None),
    "other arrays": lambda: topk(other, K),
}}
seen = {{name: [] for name in ways}}
for ranks, share in [(1, None), (2, None), (2, 0), (1, 0.5)]:
    join(ranks)
    set_cooperative_share(share)
    for name, call in ways.items():
        seen[name].append(cooperating_blocks(call))
seen["counts"] = counts()
"""


@pytest.fixture(scope="module")
def a100(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return {**A100, "LD_LIBRARY_PATH": watching_driver(tmp_path_factory.mktemp("driver"))}


@pytest.fixture(scope="module")
def seen(a100: dict[str, str]) -> Any:
    return seen_by(EVERY_WAY, **a100)


@pytest.mark.parametrize("way", WAYS)
def test_a_long_row_gets_the_whole_gpu_unless_a_share_is_set(seen: Any, way: str) -> None:
    assert seen[way] == [108, 108, 0, 54]


def test_the_patch_serves_every_call(seen: Any) -> None:
    assert seen["counts"] == [4, 0]


def test_the_patch_obeys_the_limit_on_clusters(a100: dict[str, str]) -> None:
    program = """
    import torch
    from emulated_cuda import kernels_on_cpu
    kernels_on_cpu.install()
    from cluster_topk import set_max_cluster_width
    from cluster_topk.integrations.torch import patch
    x, seen = torch.empty(16, 131_072, device="cuda"), []
    with patch():
        for width in (None, 8):
            set_max_cluster_width(width)
            seen.append(widest_cluster(lambda: x.topk(50)))
    """
    limited, unlimited = seen_by(program, **{**a100, "EMULATED_GPU": "H200"}, CLUSTER_TOPK_MAX_CLUSTER_WIDTH="2")
    assert limited <= 2 < unlimited
