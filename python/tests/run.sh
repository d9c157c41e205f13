#!/usr/bin/env bash
# Installs the wheels beside this script into a temporary folder, and runs the tests with CUDA arrays, in under three minutes.
# Needs python3 with torch, CuPy, JAX, NumPy, pytest, pytest-timeout and hypothesis. An argument replaces the kinds of array.
# SLOWDOWN multiplies the time limits, as the emulated driver needs it.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export SLOWDOWN=${SLOWDOWN:-1}
export PYTHONPATH=$work/site PYTHONUNBUFFERED=1
export OMP_NUM_THREADS=1 TORCHINDUCTOR_COMPILE_THREADS=1
# Each process of JAX would take three quarters of the GPU's memory.
export XLA_PYTHON_CLIENT_PREALLOCATE=false
# Its tests compare the GPU with the CPU.
unset JAX_PLATFORMS
# The tests compare with torch's own `topk`.
unset CLUSTER_TOPK
python3 -m pip install --quiet --no-index --no-deps --no-cache-dir --target site "$here"/*.whl
cp -r "$here/tests" .

# A process for each job, since one fault of a kernel makes all later calls of its process fail. The slowest are first.
jobs=()
arrays=${1:-torch-cuda,cupy,jax-cuda}
IFS=, read -ra kinds <<<"$arrays"
for kind in "${kinds[@]}"; do
    if [[ $kind == jax* ]]; then
        jobs+=("$kind test_jax.py "{large_calls,key_types,transforms,"not large_calls and not key_types and not transforms"})
        continue
    fi
    # It compiles 42 kernels.
    jobs=("$kind test_sparse.py" "${jobs[@]}")
    case $kind in
    # Most of its tests compile anew.
    torch*) jobs=("$kind test_torch_defaults.py "{bad_list,refuses_a_guess,vmap,"not bad_list and not refuses_a_guess and not vmap"} "${jobs[@]}") ;;&
    torch-cuda) jobs+=("$kind "{"test_torch_cuda.py compile","test_torch_cuda.py graph and not compile","test_torch_cuda.py not graph",test_torch_cuda_adapters.py,"test_manual.py a_program_runs"}) ;;&
    torch*) jobs+=("$kind test_torch_patch.py "{samples,"not samples"}) ;;&
    torch*) jobs+=("$kind test_torch_patch_unchanged.py "{scratch,"not scratch"} "$kind "{test_torch_freed.py,test_torch_patch_repeats.py}) ;;&
    torch*) jobs+=("$kind test_torch.py "{compile,"opcheck or tracers","not compile and not opcheck and not tracers"} "$kind test_torch_operators.py "{compile,"not compile"}) ;;&
    torch*) jobs+=("$kind test_torch_modes.py "{"compiled and transform","compiled and not transform","exported and not compiled","not compiled and not exported"} "$kind "{test_torch_log_softmax.py,test_torch_inference_arguments.py,test_torch_routing.py,test_torch_sparse.py,test_torch_training.py,test_torch_lean.py,test_torch_distributed.py}) ;;
    cupy) jobs+=("$kind test_cupy.py") ;;
    esac
    jobs+=("$kind "{"test_topk.py key_types","test_topk.py not key_types",test_options.py,test_errors.py,test_messages.py,test_broadcast.py,test_jobs.py,test_filter.py,test_slices.py,test_views.py,test_select.py,test_servers.py,test_conversions.py,test_misreadings.py,test_draws.py,test_token_ids.py,test_log_softmax.py,test_memory.py,test_lists_on_gpus.py,test_merging.py,test_listed_masks.py,test_starts.py,test_columns.py,test_option_table.py})
done

job() { # job "KINDS FILE [KEYWORDS]"
    local kind file keywords status=0 log left=$((DEADLINE - $(date +%s)))
    read -r kind file keywords <<<"$1"
    log=$(mktemp -p .)
    timeout --kill-after 3 $((left > 1 ? left : 1)) \
        python3 -m pytest -v -rfEs --tb=short -W ignore -p no:cacheprovider -p pytest_timeout -p _hypothesis_pytestplugin --timeout $((90 * SLOWDOWN)) \
        "tests/$file" --arrays="$kind" -k "$keywords" >"$log" 2>&1 || status=$?
    echo "$1: status $status: $(tail -n 1 "$log" | tr -d =)" >>summary
    grep -E '^(SKIPPED|saw )' "$log" >>summary || true
    if ((status != 0)); then
        printf '\n### %s\n%s\n' "$1" "$(grep -v PASSED "$log")" >>failures
        return 1
    fi
}
export -f job
export PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 DEADLINE
status=0
# Alone, since it needs the GPU for itself.
if [[ $arrays =~ cuda|cupy ]]; then
    DEADLINE=$(($(date +%s) + 60 * SLOWDOWN))
    PYTEST_ADDOPTS=-s job "$arrays test_stalls.py" || status=1
fi
DEADLINE=$(($(date +%s) + 110 * SLOWDOWN))
printf '%s\0' "${jobs[@]}" | xargs -0 -n 1 -P "$(getconf _NPROCESSORS_ONLN)" bash -c 'job "$1"' _ || status=1
[[ ! -e failures ]] || cat failures
cat summary
exit $status
