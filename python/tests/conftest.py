"""Runs each test once per kind of array, such as NumPy's or torch's, and provides the shared fixtures.

`--arrays` lists the kinds to test, and `--adapter` selects the tests of one adapter instead of the general tests. If a
requested kind or project is not installed, its tests fail instead of being skipped.
"""

import atexit
import gc
import importlib
import os
from dataclasses import dataclass
from typing import Any

import numpy as np
import pytest
from hypothesis import HealthCheck, settings

KINDS = ("numpy", "emulated", "torch", "torch-cuda", "cupy", "jax", "jax-cuda")
# `tuned_servers` tests both servers' adapters with tuning tables. It is separate because each table makes the adapters
# compile all earlier calls again.
ADAPTERS = ("transformers", "sglang", "vllm", "tuned_servers")
# Whether torch's GPU is the emulated driver, as set up by `emulated_cuda/run.sh`.
IS_CUDA_EMULATED = "EMULATED_CUDA" in os.environ

settings.register_profile(
    "tests", deadline=None, derandomize=True, database=None, suppress_health_check=list(HealthCheck)
)
settings.load_profile("tests")
# torch and the servers make millions of objects that stay, and the collector would go through them again and again.
gc.set_threshold(100_000)


@dataclass
class Kind:
    """One of `KINDS`, with its array module `xp`, and conversions to and from NumPy."""

    name: str
    xp: Any

    @property
    def device(self):
        return "cpu" if self.name in ("numpy", "torch", "jax") else "cuda"

    @property
    def is_torch(self):
        return self.name.startswith("torch")

    def put(self, values, dtype=None):
        """Returns `values` as a contiguous array of this kind."""
        values = np.array(values, dtype, order="C")
        return self.xp.from_numpy(values).to(self.device) if self.is_torch else self.xp.asarray(values)

    def put_all(self, arguments):
        """Returns a copy of the keyword `arguments` in which each NumPy array is converted to this kind."""
        return {name: self.put(value) if isinstance(value, np.ndarray) else value for name, value in arguments.items()}

    def get(self, array):
        """Asserts that `array` is of this kind, and returns it as a NumPy array."""
        assert type(array) is (self.xp.Tensor if self.is_torch else self.xp.ndarray)
        if self.is_torch:
            assert array.device.type == self.device
            return array.detach().cpu().numpy()
        return array if self.name == "numpy" else array.get()

    def lists(self, arrays):
        """Returns each of `arrays` as nested Python lists."""
        return [self.get(array).tolist() for array in arrays]

    def dtype(self, name):
        return getattr(self.xp, name) if self.is_torch else np.dtype(name)


def pytest_addoption(parser):
    parser.addoption("--arrays", default="numpy", help=f"some of {','.join(KINDS)}")
    parser.addoption("--adapter", choices=ADAPTERS, help="tests only that one, with the kind torch")


def pytest_configure(config):
    config.addinivalue_line("markers", "only(*kinds): the test is for these kinds of array")
    config.addinivalue_line("markers", "real_gpu(reason): with the kind torch-cuda, the emulated driver will not do")
    if unknown := set(config.getoption("arrays").split(",")) - set(KINDS):
        raise pytest.UsageError(f"--arrays: {unknown} is not among {KINDS}")
    if IS_CUDA_EMULATED and "torch-cuda" in config.getoption("arrays"):
        from emulated_cuda import kernels_on_cpu

        kernels_on_cpu.install()


def pytest_ignore_collect(collection_path, config):
    if collection_path.name.startswith("test_"):
        project = collection_path.stem.removeprefix("test_")
        if (project if project in ADAPTERS else None) != config.getoption("adapter"):
            return True
    # These files import what they are named after.
    for module in ("torch", "emulated", "cupy", "jax"):
        is_named = collection_path.name.startswith("test_") and module in collection_path.stem.split("_")
        if is_named and module not in config.getoption("arrays"):
            return True
    return None


def pytest_collection_modifyitems(config, items):
    def is_wanted(item):
        name, only = item.callspec.params["kind"], item.get_closest_marker("only")
        # The functions that most tests call take no array of JAX.
        is_meant = name in only.args if only else not name.startswith("jax")
        return name in config.getoption("arrays").split(",") and is_meant

    items[:] = filter(is_wanted, items)


def pytest_collection_finish():
    """Freezes the imported modules, so that no garbage collection has to scan them, even an explicit one."""
    gc.freeze()
    # Triton would report them as leaks.
    atexit.register(gc.unfreeze)


@pytest.fixture(params=KINDS, autouse=True)
def kind(request):
    """The kind of array under test. Every test is parametrised by it, and the mark `only` restricts the kinds."""
    real_gpu = request.node.get_closest_marker("real_gpu")
    if real_gpu and IS_CUDA_EMULATED and request.param == "torch-cuda":
        pytest.skip(f"it needs a real GPU: {real_gpu.args[0]}")
    return Kind(request.param, importlib.import_module(request.param.removesuffix("-cuda")))


@pytest.fixture(params=["plain", "checked"])
def quiet(request, monkeypatch):
    """Runs an adapter's test with and without `CLUSTER_TOPK_CHECK`, and yields whether the check is on.

    The test fails if the adapter logs a fallback to the original function, or a result that differs from it.
    """
    from adapters import complaints, logged

    monkeypatch.setenv("CLUSTER_TOPK_CHECK", str(int(request.param == "checked")))
    with logged() as lines:
        yield request.param == "checked"
    assert not complaints(lines)
