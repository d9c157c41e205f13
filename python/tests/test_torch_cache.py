"""Tests that torch's compile cache does not reuse a derivative from another version of the package."""

import os
import shutil
import sys
from pathlib import Path

import pytest
from process import run

import cluster_topk

pytestmark = pytest.mark.only("torch")
# In a thread, since newer versions of torch have their settings for each.
PROGRAM = """
import threading, torch, cluster_topk.ops
from torch._dynamo.utils import counters

def train():
    x = torch.tensor([1.0, 3.0], requires_grad=True)
    torch.compile(lambda x: cluster_topk.sparsify(x, 1), fullgraph=True)(x).sum().backward()
    print(x.grad.tolist(), counters["aot_autograd"]["autograd_cache_hit"])

thread = threading.Thread(target=train)
thread.start()
thread.join()
"""


def test_inductor_compiles_anew_after_an_upgrade(kind, tmp_path):
    package = tmp_path / "cluster_topk"
    shutil.copytree(Path(cluster_topk.__file__).parent, package, ignore=shutil.ignore_patterns("__pycache__"))
    variables = {"PYTHONPATH": os.pathsep.join([str(tmp_path), *sys.path])}
    # The kernels that other tests have compiled save time.
    variables["TORCH_COMPILE_CACHE_KEY_TAG"] = str(tmp_path)
    hits = int(kind.xp.__version__ >= "2.7")
    assert [run(PROGRAM, **variables) for _ in range(2)] == ["[0.0, 1.0] 0\n", f"[0.0, 1.0] {hits}\n"]
    source = package / "_torch" / "derivatives" / "kept.py"
    source.write_text(source.read_text().replace("return x.where(is_kept, 0)", "return (2 * x).where(is_kept, 0)"))
    assert run(PROGRAM, **variables) == "[0.0, 2.0] 0\n"


PROFILED = """
import torch, cluster_topk.ops
from torch._dynamo.utils import counters

compiled = torch.compile(lambda x: cluster_topk.topk(x, 2).values * 2, backend="aot_eager")
for length in (5, 6):
    compiled(torch.randn(length))
print(counters["stats"]["unique_graphs"])
"""


def test_a_job_finds_its_profile_of_dynamic_shapes(kind, tmp_path):
    if kind.xp.__version__ < "2.9":
        pytest.skip("the version of the package is in the tag, which the profile's key has, too")
    variables = {"TORCH_COMPILE_JOB_ID": "job", "TORCHINDUCTOR_CACHE_DIR": str(tmp_path)}
    assert [run(PROFILED, **variables) for _ in range(2)] == ["2\n", "1\n"]
