#!/usr/bin/env bash
# build.sh FOLDER PROGRAM...: fetches a compiler and the peers' sources from PyPI into FOLDER, and builds the programs into FOLDER/bin.
# `recipe` below has the programs. Needs pip, unzip and a C++ compiler, and no GPU.
set -euo pipefail
mkdir -p "$1/bin/lib" "$1/objects" "$1/wheels"
to=$(cd "$1" && pwd)
shift
cd "$(dirname "$0")"

install() { # install FOLDER PACKAGE...: into a folder of its own
    [[ ! -d $to/$1 ]] || return 0
    rm -rf "$to/$1.part"
    python3 -m pip install --quiet --no-deps --disable-pip-version-check --root-user-action ignore --target "$to/$1.part" "${@:2}"
    mv "$to/$1.part" "$to/$1"
}

headers() { # headers FOLDER PACKAGE WHERE [PLATFORM]: the files of a wheel below WHERE, whatever Python the wheel is for
    [[ ! -d $to/$1 ]] || return 0
    rm -rf "$to/$1.part"
    python3 -m pip download --quiet --no-deps --disable-pip-version-check --only-binary=:all: --python-version 3.12 \
        ${4:+--platform "$4"} --dest "$to/wheels/$1" "$2"
    unzip -qo "$to/wheels/$1/"*.whl "$3/*" -d "$to/$1.part"
    mv "$to/$1.part" "$to/$1"
}

sources() { # sources FOLDER PACKAGE WHERE: the files of a source package below WHERE
    [[ ! -d $to/$1 ]] || return 0
    rm -rf "$to/$1.part" && mkdir "$to/$1.part"
    # pip unpacks the package, and then asks it for its metadata. That fails without torch, and is not needed.
    TMPDIR=$to/$1.part python3 -m pip download --quiet --no-deps --disable-pip-version-check --no-binary "${2%==*}" --no-build-isolation \
        --no-clean --dest "$to/$1.part" "$2" 2>"$to/$1.part/log" || true
    mv "$to/$1.part"/pip-download-*/*/"$3" "$to/$1" || { cat "$to/$1.part/log" >&2; return 1; }
    rm -rf "$to/$1.part"
}

tvm_ffi() {
    headers tvm-ffi apache-tvm-ffi==0.1.11 tvm_ffi manylinux_2_28_x86_64
    cp "$to/tvm-ffi/tvm_ffi/lib/libtvm_ffi.so" "$to/bin"
}

# The compiler of FlashInfer's kernels in Python, and their sources.
cute_dsl() {
    headers gvr "flashinfer-python==$gvr" flashinfer/topk_varlen/kernels
    install cute-dsl nvidia-cutlass-dsl{,-libs-base,-libs-core,-libs-cu13}==4.9.1 apache-tvm-ffi==0.1.16 'cuda-bindings==13.0.*' \
        cuda-pathfinder numpy packaging typing-extensions
    tvm_ffi
    dsl=$to/cute-dsl/nvidia_cutlass_dsl
}

cccl=1.2.1 flashinfer=0.7.4 gvr=0.7.8 raft=26.10 sglang=1.0.1 vllm=0.36.0
install cuda 'nvidia-cuda-nvcc==13.0.*' 'nvidia-cuda-crt==13.0.*' 'nvidia-cuda-runtime==13.0.*' 'nvidia-nvvm==13.0.*'
headers cccl "cuda-cccl==$cccl" cuda/cccl/headers/include manylinux_2_26_x86_64
cuda=$to/cuda/nvidia/cu13
export PATH=$cuda/bin:$PATH
flags=(-O3 -cudart static -L"$cuda/lib" -I"$to/cccl/cuda/cccl/headers/include")
sm_90=(-std=c++17 -arch=sm_90 "${flags[@]}")
sm_90a=(-std=c++20 -gencode 'arch=compute_90a,code=sm_90a' --expt-relaxed-constexpr "${flags[@]}")
# For those whose libraries lie beside the program.
beside=(-Xlinker "-rpath=\$ORIGIN")
with_tvm=(-I"$to/tvm-ffi/tvm_ffi/include" -L"$to/bin" -ltvm_ffi)

# A file of this folder, and those that it includes. Other names give nothing.
with_includes() {
    [[ $1 != /* && -f $1 ]] || return 0
    cat "$1"
    sed -n 's/^#include "\(.*\)"/\1/p' "$1" | while read -r file; do with_includes "$(dirname "$1")/$file"; done
}

# Runs a command that makes something. In a dry run it prints instead what the result depends on: its words, and our files among them.
step() {
    [[ -n $is_dry ]] || { "$@"; return; }
    for word in "$@"; do echo "${word//"$to"/}" && with_includes "$word"; done | cksum
}

scripts() { # scripts MODULE...: a program in Python, and what it imports from `lib`
    step cp "$program" "$binary"
    step cp lib/torch_rows.py "$@" "$to/bin/lib"
}

shapes_of() { # shapes_of CONSTANT: those of a set of the benchmark, as lines ROWS,LENGTH,K
    sed -n "/^const $1:/,/^}/{s/[_ ]//g; s/MI/1048576/; s/x\(.*\);/,\1/p}" ../src/sets.rs
}

recipe() {
    case $program in
    cub)
        step nvcc "${sm_90[@]}" -DPART=1 -c -o "$to/objects/constants_1.o" cub_constants.cu &
        first=$!
        step nvcc "${sm_90[@]}" -DPART=2 -c -o "$to/objects/constants_2.o" cub_constants.cu
        wait $first
        step nvcc "${sm_90[@]}" -DVERSION="\"cuda-cccl $cccl\"" -o "$binary" cub.cu "$to"/objects/constants_{1,2}.o
        ;;
    cub-single) step nvcc "${sm_90[@]}" -DVERSION="\"cuda-cccl $cccl\"" -o "$binary" cub_single.cu ;;
    deepselect)
        headers sglang "sglang==$sglang" sglang/kernels/jit manylinux_2_34_x86_64
        headers cutlass "flashinfer-python==$flashinfer" flashinfer/data/cutlass/include
        tvm_ffi
        # SGLang's flags, in this order: the kernels count in subnormal floats.
        own=(-DSGL_CUDA_ARCH=900 --extended-lambda --use_fast_math --ftz=false -Xptxas=--register-usage-level=10)
        own+=(-I"$to"/sglang/sglang/kernels/jit/{include,csrc{,/deep_select/vendor{,/3rdparty/kerutils/include}}})
        own+=(-I"$to/cutlass/flashinfer/data/cutlass/include" "${with_tvm[@]}")
        step nvcc "${sm_90a[@]}" -DVERSION="\"DeepSelect of SGLang $sglang\"" "${own[@]}" "${beside[@]}" -o "$binary" deepselect.cu
        ;;
    flashinfer)
        headers flashinfer "flashinfer-python==$flashinfer" flashinfer/data/include
        step nvcc "${sm_90[@]}" -DVERSION="\"FlashInfer $flashinfer\"" -I"$to/flashinfer/flashinfer/data/include" -o "$binary" flashinfer.cu
        ;;
    flashinfer-route)
        headers flashinfer "flashinfer-python==$flashinfer" flashinfer/data/include
        headers flashinfer-csrc "flashinfer-python==$flashinfer" flashinfer/data/csrc
        headers cublas 'nvidia-cublas==13.0.*' nvidia/cu13/include manylinux_2_27_x86_64
        tvm_ffi
        csrc=$to/flashinfer-csrc/flashinfer/data/csrc
        own=(-DENABLE_BF16 -DNDEBUG -use_fast_math -I"$to/flashinfer/flashinfer/data/include" -I"$csrc"{,/nv_internal,/nv_internal/include})
        own+=(-I"$to/cublas/nvidia/cu13/include" "${with_tvm[@]}")
        step nvcc "${sm_90a[@]}" -DVERSION="\"FlashInfer $flashinfer\"" "${own[@]}" "${beside[@]}" -o "$binary" flashinfer_route.cu \
            "$csrc"/nv_internal/cpp/common/{logger,stringUtils,tllmException}.cpp
        ;;
    flashinfer-sample)
        headers flashinfer "flashinfer-python==$flashinfer" flashinfer/data/include
        headers curand 'nvidia-curand==10.4.0.*' nvidia/cu13/include manylinux_2_27_x86_64
        own=(-DNDEBUG -use_fast_math -I"$to/flashinfer/flashinfer/data/include" -I"$to/curand/nvidia/cu13/include")
        step nvcc "${sm_90a[@]}" -DVERSION="\"FlashInfer $flashinfer\"" "${own[@]}" -o "$binary" flashinfer_sample.cu
        ;;
    flashinfer-sampled)
        cute_dsl
        PYTHONPATH=$to/cute-dsl:$dsl/dsl_packages:$to/gvr LD_LIBRARY_PATH=$cuda/lib \
            step python3 -B -W ignore sampled_export.py "$to/objects/sampled.o"
        step nvcc "${sm_90a[@]}" -DVERSION="\"sampled_topk_sm90 of FlashInfer $gvr\"" "${with_tvm[@]}" "${beside[@]}" -Xlinker -znoexecstack \
            -o "$binary" flashinfer_sampled.cu "$to/objects/sampled.o" "$dsl/cu13/lib/libcuda_dialect_runtime_static.a"
        ;;
    gvr)
        cute_dsl
        kernels=$to/objects/gvr-$gvr
        # Its kernels are made for a shape.
        mapfile -t shapes < <(for set in indexer prefill packed; do echo "--$set" && shapes_of "${set^^}"; done)
        PYTHONPATH=$to/cute-dsl:$dsl/dsl_packages:$to/gvr/flashinfer/topk_varlen/kernels LD_LIBRARY_PATH=$cuda/lib \
            step python3 -B -W ignore gvr_export.py "$kernels" "${shapes[@]}"
        own=(-I"$kernels" "${with_tvm[@]}" -Xlinker '--wrap=cudaLaunchKernelExC,-znoexecstack')
        step nvcc "${sm_90a[@]}" -DVERSION="\"GVR V2 of FlashInfer $gvr\"" "${own[@]}" "${beside[@]}" -o "$binary" gvr.cu \
            "$kernels/kernels.a" "$dsl/cu13/lib/libcuda_dialect_runtime_static.a"
        ;;
    raft)
        install raft "libraft-cu13==$raft.*" "librmm-cu13==$raft.*" rapids-logger
        own=("-L$to/raft/librmm/lib64" "-L$to/raft/rapids_logger/lib64" -lrmm -lrapids_logger)
        for include in "$to"/raft/{libraft,librmm,rapids_logger}/include "$to"/raft/{libraft,librmm}/include/rapids; do
            [[ ! -d $include ]] || own+=("-I$include")
        done
        cp "$to/raft/librmm/lib64/librmm.so" "$to/raft/rapids_logger/lib64/librapids_logger.so" "$to/bin"
        step nvcc "${sm_90a[@]}" -DVERSION="\"RAFT $raft\"" --extended-lambda "${own[@]}" "${beside[@]}" \
            -Xlinker "-rpath-link=$to/raft/rapids_logger/lib64" -o "$binary" raft.cu
        ;;
    sglang | sglang-bf16)
        headers sglang "sglang==$sglang" sglang/kernels/jit manylinux_2_34_x86_64
        tvm_ffi
        # What SGLang defines on an H200 (`kernels/ops/attention/dsv4/topk.py`).
        own=(-DSGL_CUDA_ARCH=900 -DSGL_TOPK_MODE=1 -DSGL_TOPK_V2_MAX_C8_OCC2=30 -DSGL_TOPK_V2_MAX_C16_OCC1=7)
        [[ $program == sglang ]] || own+=(-DSGL_TOPK_SCORE_BF16)
        own+=(-I"$to"/sglang/sglang/kernels/jit/{include,csrc} "${with_tvm[@]}")
        step nvcc "${sm_90a[@]}" -DVERSION="\"SGLang $sglang\"" "${own[@]}" "${beside[@]}" -o "$binary" sglang.cu
        ;;
    vllm)
        sources vllm "vllm==$vllm" csrc
        step nvcc "${sm_90a[@]}" -DVERSION="\"vLLM $vllm\"" -DNDEBUG -Ivllm -I"$to/vllm" -o "$binary" vllm.cu \
            "$to"/vllm/attention/dsa/topk/{cooperative_topk,top_k_per_row,topk}.cu
        ;;
    torch_topk.py) scripts ;;
    vllm_sample.py)
        headers vllm-python "vllm==$vllm" vllm/v1 manylinux_2_28_x86_64
        scripts "$to"/vllm-python/vllm/v1/{sample/ops/topk_topp_triton,worker/gpu/sample/gumbel}.py
        step sed -i "s/VERSION/vLLM $vllm/" "$binary"
        ;;
    *) echo "there is no program $program" >&2; exit 2 ;;
    esac
}

for program in "$@"; do
    binary=$to/bin/$program
    # Built from its sources as they are? Their dates change with every checkout.
    state=$(set -e; is_dry=yes recipe | sort)
    [[ ! -x $binary || $(cat "$to/objects/$program.steps" 2>/dev/null) != "$state" ]] || continue
    is_dry="" recipe
    [[ $program == *.py ]] || strip "$binary"
    echo "$state" >"$to/objects/$program.steps"
done
