"""Tests that no test file is missing from `run.sh`, which lists the files to run on a GPU by name."""

import re
from pathlib import Path

import pytest
from conftest import ADAPTERS

TUNING = ("emulated_tuning", "emulated_tuning_judge", "emulated_tuning_rules")
NOT_FOR_A_GPU = (
    "emulated",
    "emulated_cluster_width",
    "emulated_columns",
    "emulated_cooperation",
    "emulated_graphs",
    "emulated_jax",
    "main",
    "masked",
    "numpy",
    "layers",
    "run_script",
    "signatures",
    "stored",
    "stored_forms",
    "subclasses",
    "torch_anywhere",
    "torch_cache",
    "torch_cooperation",
    "torch_export",
    "torch_float_mode",
    "torch_private",
    "torch_programs",
    "torch_recipes",
    "torch_saved",
    "torch_speculative",
    "torch_variable",
    *TUNING,
    *ADAPTERS,
)


@pytest.mark.only("numpy")
def test_every_file_for_a_gpu_is_run():
    here = Path(__file__).parent
    listed = re.findall(r"test_(\w+)\.py", (here / "run.sh").read_text())
    assert {path.stem.removeprefix("test_") for path in here.glob("test_*.py")} == {*listed, *NOT_FOR_A_GPU}
