"""Records the sizes of kernel launches, with a small C library that wraps the emulated driver."""

import ctypes
import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from textwrap import dedent
from typing import Any

from process import run

# The structures are `CUlaunchAttribute` and `CUlaunchConfig`.
SOURCE = """
#include <dlfcn.h>
#include <string.h>

struct attribute { int id; char padding[4]; unsigned value[16]; };
struct launch { unsigned grid[3], block[3], shared_bytes; void *stream; struct attribute *attributes; unsigned count; };
enum { CLUSTER_DIMENSION = 4 };

unsigned cooperating_blocks, widest_cluster;
static void *cooperative[256];
static unsigned count;

int cuModuleGetFunction(void **function, void *module, const char *name) {
    int (*real)(void **, void *, const char *) = dlsym(dlopen(DRIVER, RTLD_NOW), "cuModuleGetFunction");
    int result = real(function, module, name);
    if (strstr(name, "sampled_cooperative") || strstr(name, "sort_grid")) cooperative[count++ % 256] = *function;
    return result;
}

int cuLaunchKernelEx(struct launch *launch, void *function, void *parameters, void *extra) {
    for (unsigned i = 0; i < 256; i++)
        if (cooperative[i] == function && launch->grid[0] > 1 && launch->grid[0] > cooperating_blocks)
            cooperating_blocks = launch->grid[0];
    for (unsigned i = 0; i < launch->count; i++)
        if (launch->attributes[i].id == CLUSTER_DIMENSION && launch->attributes[i].value[0] > widest_cluster)
            widest_cluster = launch->attributes[i].value[0];
    int (*real)(void *, void *, void *, void *) = dlsym(dlopen(DRIVER, RTLD_NOW), "cuLaunchKernelEx");
    return real(launch, function, parameters, extra);
}
"""
# The environment for an emulated A100, which has 108 SMs and no clusters. If more than 4,096 items are selected, only a
# grid kernel can then spread a row over several blocks.
A100 = {"EMULATED_GPU": "A100", "EMULATED_RUNS_KERNELS": "0"}
LENGTH, K = 2**21, 5000


def watching_driver(folder: Path) -> str:
    """Builds the wrapper library in `folder`, and returns an `LD_LIBRARY_PATH` that loads it as the driver."""
    folders = map(Path, os.environ["LD_LIBRARY_PATH"].split(os.pathsep))
    driver = next(each / "libcuda.so" for each in folders if (each / "libcuda.so").exists()).absolute()
    command = ["cc", "-shared", "-fPIC", f'-DDRIVER="{driver}"', "-o", folder / "libcuda.so", "-Wl,--no-as-needed"]
    subprocess.run([*command, driver, "-x", "c", "-"], input=SOURCE, text=True, check=True)
    return os.pathsep.join([str(folder), os.environ["LD_LIBRARY_PATH"]])


def cooperating_blocks(call: Callable[[], object]) -> int:
    """Returns the maximum number of blocks in a grid kernel that `call` launches, or 0 if none has several.

    The process must use the library of `watching_driver`.
    """
    most = ctypes.c_uint.in_dll(ctypes.CDLL("libcuda.so"), "cooperating_blocks")
    most.value = 0
    call()
    return most.value


def widest_cluster(call: Callable[[], object]) -> int:
    """Returns the number of blocks in the widest cluster that `call` launches.

    The process must use the library of `watching_driver`.
    """
    widest = ctypes.c_uint.in_dll(ctypes.CDLL("libcuda.so"), "widest_cluster")
    widest.value = 1
    call()
    return widest.value


def seen_by(program: str, **variables: str) -> Any:
    """Runs `program` in a new process with extra environment `variables`, and returns its variable `seen`."""
    start = "import json\nfrom launches import K, LENGTH, cooperating_blocks, widest_cluster\n"
    return json.loads(run(f"{start}{dedent(program)}\nprint(json.dumps(seen))", **variables).splitlines()[-1])
