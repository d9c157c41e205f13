"""Compiles the GVR V2 kernels for an H200 and generates their launch code for `gvr.cu`. Needs no GPU.

    python3 gvr_export.py FOLDER --indexer ROWS,LENGTH,K... --prefill ROWS,LENGTH,K... --packed ROWS,LENGTH,K...

Writes `kernels.a` and `launches.hpp` to FOLDER. FlashInfer's own planner chooses each shape's kernel and arguments.
"""

import argparse
import importlib
import inspect
import itertools
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

MULTIPROCESSORS, SHARED_BYTES, PAGE_SHIFT = 132, 228 << 10, 6
PACKED_REQUESTS = 4

parser = argparse.ArgumentParser()
parser.add_argument("folder", type=Path)
for option in ("--indexer", "--prefill", "--packed"):
    parser.add_argument(option, nargs="+", required=True)
arguments = parser.parse_args()
folder = arguments.folder
folder.mkdir(exist_ok=True)


def export(name: str, compile_kernel: Callable[[], Any]) -> str:
    """Compiles a kernel to `FOLDER/<name>.o` and returns `name`. Replaces FlashInfer's kernel cache.

    Compiling a kernel takes seconds, so an object file from an earlier build is reused.
    """
    if not (folder / f"{name}.o").exists():
        compile_kernel().export_to_c(str(folder / "part"), function_name=name, host_cpu="x86-64")
        (folder / "part").rename(folder / f"{name}.o")
    return name


os.environ["CUTE_DSL_ARCH"] = "sm_90a"
kernels: Any = importlib.import_module("gvr2_topk_decode")
kernels._persist = export
# The compiler queries the local GPU to decide how to partition an SM's memory, so mock an H200's answers.
compiler: Any = importlib.import_module("cutlass.cutlass_dsl.cutlass")
compiler.cuda_helpers = mock.Mock(wraps=compiler.cuda_helpers, cuda=compiler.cuda_helpers.cuda)
compiler.cuda_helpers.get_compute_capability_major_minor.return_value = (9, 0)
compiler.cuda_helpers.get_device_attribute.return_value = SHARED_BYTES

# The planner spreads a small batch of long rows over a B200's 148 SMs, which would take two waves on an H200.
planner: dict[str, Any] = {}
with mock.patch.dict(sys.modules, torch=mock.MagicMock()):
    source = inspect.getsource(importlib.import_module("gvr2_topk_host"))
    assert source.count("148 // b") == 2
    exec(source.replace("148 // b", f"{MULTIPROCESSORS} // b"), planner)
planner.update(_device=lambda: kernels, _sm_count=lambda: MULTIPROCESSORS, _gate_first_call=lambda name: name)

names, launches = set(), []
for shape, is_paged in itertools.product(arguments.indexer, (False, True)):
    rows, length, k = map(int, shape.split(","))
    family, name, *numbers = planner["_varlen_launcher"](
        rows, length, k, length, next_n=1, cr=1, hint_free=True, page_shift=PAGE_SHIFT if is_paged else None
    )
    if family == "main":
        values = ["of.indices", "of.workspace", *numbers[0], "of.lengths", *numbers[1]]
    else:
        values = ["of.lengths", "of.indices", *(numbers if family == "reg_clus" else numbers[0])]
    call = f"launch(__tvm_ffi_{name}, of.scores, of.extra, {', '.join(map(str, values))})"
    launches.append(f'{{"f32,{shape}", {int(is_paged)}, [](const Tensors& of) {{ {call}; }}}},')
    names.add(name)

prefills = []
for shape in arguments.prefill + arguments.packed:
    rows, length, k = map(int, shape.split(","))
    # The maximum segment length, which must match `bound_of` in `keys.cuh`.
    bound = length // PACKED_REQUESTS - 1 if shape in arguments.packed else length
    bucket = planner["_prefill_bucket_for"](bound, k)
    family, name, *numbers = planner["_prefill_get"](rows, k, bound, bucket, compile_ok=True)
    if family == "main":
        # Each row is handled by one block, so five scalar arguments are unused.
        sizes = [length, length, k, *numbers[0], 1, *[0] * 5]
        values = ["of.indices", "of.workspace", *sizes, "of.lengths", *numbers[1]]
    else:
        values = ["of.lengths", "of.indices", length, *numbers[0]]
    call = f"launch(__tvm_ffi_{name}, of.scores, of.extra, {', '.join(map(str, values))})"
    prefills.append(f'{{"f32,{shape}", {bound}, [](const Tensors& of) {{ {call}; }}}},')
    names.add(name)

lines = [f'extern "C" int __tvm_ffi_{name}(void*, const TVMFFIAny*, int32_t, TVMFFIAny*);' for name in sorted(names)]
lines += [
    f"constexpr long WORKSPACE_WORDS = {planner['WS_BYTES'] // 4};",
    "const Launch LAUNCHES[] = {",
    *launches,
    "};",
    "const PrefillLaunch PREFILL_LAUNCHES[] = {",
    *prefills,
    "};\n",
]
(folder / "launches.hpp").write_text("\n".join(lines))
subprocess.run(["ar", "rcs", "kernels.a", *(f"{name}.o" for name in sorted(names))], cwd=folder, check=True)
