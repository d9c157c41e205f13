"""Compiles FlashInfer's `sampled_topk_sm90` for an H200, without a GPU: `sampled_export.py FILE.o`."""

import importlib
import os
import sys
from typing import Any
from unittest import mock

os.environ["CUTE_DSL_ARCH"] = "sm_90a"
cutlass: Any = importlib.import_module("cutlass")
cute: Any = importlib.import_module("cutlass.cute")

# Mock torch and the rest of FlashInfer. The kernel's module needs them only for its Python launcher.
rest = mock.MagicMock(**{"is_cute_dsl_available.return_value": False})
sys.modules |= dict.fromkeys(["torch", "flashinfer.jit.cute_dsl_core", "flashinfer.cute_dsl.availability"], rest)
kernel: Any = importlib.import_module("flashinfer.topk_varlen.kernels.sampled_topk_sm90")
# Otherwise the compiler would mistake the mock for the real torch.
del sys.modules["torch"]


def tensor(dtype: Any, dimensions: int, alignment: int) -> Any:
    """Returns a fake tensor for the compiler, with a symbolic shape and a contiguous last dimension."""
    strides = (*[cute.sym_int64() for _ in range(dimensions - 1)], 1)
    sizes = tuple(cute.sym_int() for _ in range(dimensions))
    return cute.runtime.make_fake_tensor(dtype, sizes, strides, assumed_align=alignment)


scores = [tensor(dtype, 2, 16) for dtype in (cutlass.Int32, cutlass.Float32)]
starts_lengths_and_offsets = [tensor(cutlass.Int32, 1, 4) for _ in range(3)]
results = [tensor(dtype, 2, 4) for dtype in (cutlass.Int32, cutlass.Float32)]
stream = cute.runtime.make_fake_stream(use_tvm_ffi_env_stream=True)
# Configure the kernel as `top_k_ragged_transform` does: nondeterministic, and writing only indices.
arguments = *scores, *starts_lengths_and_offsets, *results, cutlass.Int32(0), stream, False
compiled = cute.compile(kernel._topk_host, *arguments, options="--enable-tvm-ffi")
compiled.export_to_c(sys.argv[1], function_name="sampled_topk", host_cpu="x86-64")
