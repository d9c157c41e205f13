#!/usr/bin/env bash
# run.sh DRIVER COMMAND...: runs the command so that torch's build for CUDA 13 takes the emulated driver for a GPU.
# DRIVER is that driver's library. The `python3` on the path must have that torch, from PyPI. Needs a C compiler.
set -euo pipefail
(($# > 1)) || { echo "usage: $0 DRIVER COMMAND..." >&2; exit 2; }
here=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# torch's requirements have CUDA's headers. Only Triton has those that they include.
packages=$(python3 -c 'import sysconfig; print(sysconfig.get_path("platlib"))')
headers=(-isystem "$packages/nvidia/cu13/include" -idirafter "$packages/triton/backends/nvidia/include")
# One library stands for the runtime and the driver: what it lacks of the driver is found in the one that it links to.
cp "$1" "$work/libemulated_driver.so"
cc -shared -fPIC -Wall -Werror "${headers[@]}" "$here/runtime.c" -o "$work/libcuda.so.1" \
    -L "$work" -l emulated_driver -Wl,-soname,libcuda.so.1,-rpath,"$work"
ln -s libcuda.so.1 "$work/libcuda.so"

EMULATED_CUDA=1 LD_LIBRARY_PATH=$work LD_PRELOAD="${LD_PRELOAD-} $work/libcuda.so.1" "${@:2}"
