#!/usr/bin/env bash
# ci.sh [OPTION...]: builds the wheel, installs it into a fresh environment outside the checkout, and lints and tests it.
# Needs stable Rust, python3, a C compiler, and the network for crates and PyPI. The options from --oldest to --all need micromamba and conda-forge.
#   --torch          adds torch's tests, which fetch gigabytes
#   --oldest         also tests the wheel with the oldest Python, torch, NumPy and JAX, without torch's slow tests
#   --oldest-patched also tests the patch of `torch.topk` with the oldest torch that has its interface, on the CPU
#   --as-on-gpu      also tests it shortly with the Python and torch of the machines that run a gathered folder
#   --newest         also tests it with the CUDA build of the newest torch: on the CPU, and without the slow tests on the emulated driver;
#                    JAX's tests then run on Python 3.12, and not with the newest JAX that python3 can have
#   --xla            also compiles JAX's programs with XLA's compiler for CUDA, which needs no GPU
#   --adapters       also tests the adapters for transformers, SGLang and vLLM, and runs the examples that download distilgpt2 and gpt2
#   --server         also tests a whole SGLang server
#   --integrations   the last two, in place of the first tests
#   --all            the first tests, --oldest, --oldest-patched, --as-on-gpu, --newest, --xla, --adapters and --server, with one build
#   --only PATTERN   of the steps that the other options give, runs those whose names match that regular expression, and what they need
#   --list           prints the names of these steps, and runs none
# EMULATED_DRIVER may name the library of the emulated driver, which is otherwise built. If another process is still building it,
# EMULATED_DRIVER_AFTER names a file that appears once that has ended.
set -euo pipefail
arrays=numpy,emulated frameworks=(numpy) with_oldest='' with_oldest_patched='' as_on_gpu='' with_newest='' with_xla='' with_server='' adapters=()
all_adapters=(transformers sglang vllm tuned_servers)
pattern='' lists=''
while (($#)); do
    case $1 in
    --torch) arrays+=,torch frameworks+=(torch) ;;
    --oldest) with_oldest=1 ;;
    --oldest-patched) with_oldest_patched=1 ;;
    --as-on-gpu) as_on_gpu=1 ;;
    --newest) with_newest=1 ;;
    --xla) with_xla=1 ;;
    --adapters) adapters=("${all_adapters[@]}") ;;
    --server) with_server=1 ;;
    --integrations) arrays='' with_server=1 adapters=("${all_adapters[@]}") ;;
    --all) with_oldest=1 with_oldest_patched=1 as_on_gpu=1 with_newest=1 with_xla=1 with_server=1 adapters=("${all_adapters[@]}") ;;
    --only) pattern=${2:?--only needs a pattern}; shift ;;
    --list) lists=1 ;;
    *) echo "usage: $0 [--torch] [--oldest] [--oldest-patched] [--as-on-gpu] [--newest] [--xla] [--adapters] [--server] [--integrations] [--all] [--only PATTERN] [--list]" >&2; exit 2 ;;
    esac
    shift
done
cd "$(dirname "$0")"
package=$PWD work=$(mktemp -d)
source ../ci/step.sh
trap 'wait; rm -rf "$work"' EXIT
# A cargo that runs this script sets the first two; rust-toolchain.toml is to decide.
unset RUSTUP_TOOLCHAIN CARGO CARGO_TARGET_DIR PYTHONPATH
export CARGO_INCREMENTAL=0 PATH=$work/env/bin:$PATH
# Nothing is installed with bytecode. The first process that imports a module leaves it for the many that follow.
unset PYTHONDONTWRITEBYTECODE
# Inductor's workers would each import torch.
export TORCHINDUCTOR_COMPILE_THREADS=1

install() { # install ENVIRONMENT ARGUMENT...
    UV_HTTP_TIMEOUT=600 uv pip install --quiet --cache-dir "$work/uv" --python "$work/$1/bin/python" "${@:2}"
}

# The workspace's profile for tests optimises the emulator and little else. In a folder of its own it does not wait for the workspace's build.
driver() {
    cd ..
    while [[ -n ${EMULATED_DRIVER_AFTER-} && ! -e $EMULATED_DRIVER_AFTER ]]; do sleep 1; done
    [[ -e ${EMULATED_DRIVER-} ]] || {
        cargo build --quiet --locked --profile test --package cluster-topk-emulated-driver --target-dir target/driver
        EMULATED_DRIVER=target/driver/debug/libemulated_driver.so
    }
    mkdir "$work/driver"
    cp "$EMULATED_DRIVER" "$work/driver/libcuda.so"
}

environment() { # environment NAME PACKAGE...
    micromamba create --yes --quiet --no-pyc --prefix "$work/$1" --channel conda-forge "${@:2}" hypothesis pytest pytest-timeout
}

# The versions that `xtask/src/gather/readme.md` names. This build of torch is for CUDA 13.0.
gpu_machines() {
    environment machines python=3.12
    install machines 'torch==2.11.*' numpy expecttest
}

# torch's CUDA build, and no more of the servers' requirements than their modules import. They pin older versions: SGLang 2.15.0, vLLM 2.14.0.
projects() {
    local wanted=('torch==2.16.0' numpy expecttest) needs_servers=${needed[servers]-}
    [[ -z $needs_servers ]] || wanted+=('transformers==5.27.*' torchvision --requirement tests/servers.txt)
    environment projects python=3.12
    install projects "${wanted[@]}"
    [[ -z $needs_servers ]] || install projects --no-deps 'sglang==1.0.*' 'vllm==0.36.*' 'xgrammar==0.2.*'
}

in_projects() {
    PATH=$work/projects/bin:$PATH PYTHONPATH=$work/site TORCHINDUCTOR_CACHE_DIR=$work/inductor-newest OMP_NUM_THREADS=1 "$@"
}
tested=(python3 -m pytest --quiet --tb=short --durations 5 --timeout 600 -p no:cacheprovider)

# A process for each, since a plugin stays loaded. torch finds no GPU here: with one, the servers would call their own kernels.
adapter() { # adapter PROJECT KEYWORDS
    local profile
    profile=$(mktemp -d -p "$work")
    LD_LIBRARY_PATH=$work/driver EMULATED_PROFILE=$profile EMULATED_MULTIPROCESSORS=132 \
        in_projects "${tested[@]}" --arrays torch --adapter "$1" -k "$2" tests
}

# Every function in every mode, `opcheck`, AOTInductor, and the costliest transforms. They run once, with the newest torch.
slow='every_function or opcheck or aotinductor or hessian or jacrev or compile_once and not temperature'
# With these, which compile, too, they get a process of their own.
compiling="$slow or compile_with_gradient or first_call or an_exported_program"

# What depends on the version of torch, and the adapters' functions with CUDA tensors. `tests/run.sh` has the rest.
newest() {
    EMULATED_DEVICES=2 in_projects tests/emulated_cuda/run.sh "$work/driver/libcuda.so" \
        "${tested[@]}" --arrays torch-cuda -k "not ($slow)" tests/test_torch*.py tests/test_manual.py
}

newest_on_cpu() { # newest_on_cpu KEYWORDS
    in_projects "${tested[@]}" --arrays torch -k "$1" tests
}

oldest() {
    # That build of torch finds its headers by the prefix.
    CONDA_PREFIX=$work/oldest PYTHONPATH=$work/site TORCHINDUCTOR_CACHE_DIR=$work/inductor OMP_NUM_THREADS=1 \
        "$work/oldest/bin/python" -m pytest --quiet --tb=short --timeout 600 -p no:cacheprovider --arrays numpy,torch -k "not ($slow)" tests
    PYTHONPATH=$work/site OMP_NUM_THREADS=1 "$work/oldest/bin/python" "$package/examples/autoencoder.py"
}

# Without Inductor, whose compilation would take most of the time.
oldest_patched() {
    # torch's own samples for `topk` import it.
    install patched expecttest
    PYTHONPATH=$work/site OMP_NUM_THREADS=1 "$work/patched/bin/python" "${tested[@]:1}" --arrays torch -k "not inductor" tests/test_torch_patch*.py
}

# What such a machine runs first, so that its few minutes are not lost to a difference between versions of torch.
on_gpu_machines() {
    local -x PATH=$work/machines/bin:$PATH PYTHONPATH=$work/site OMP_NUM_THREADS=1
    local quick="not (inductor or compile or samples or $slow)"
    "${tested[@]}" --arrays torch -k "$quick" tests/test_torch{,_patch,_routing}.py tests/test_{draws,token_ids}.py
    tests/emulated_cuda/run.sh "$work/driver/libcuda.so" "${tested[@]}" --arrays torch-cuda -k "$quick" tests/test_torch_{cuda,freed,patch_repeats}.py
}

# JAX gets a folder of its own, so that no other test finds it, or the NumPy that it asks for.
with_jax() { # with_jax ENVIRONMENT REQUIREMENT
    install "$1" --target "$work/jax-$1" "$2"
    PYTHONPATH=$work/site:$work/jax-$1 LD_LIBRARY_PATH=$work/driver EMULATED_DEVICES=2 \
        "$work/$1/bin/python" "${tested[@]:1}" --arrays jax,emulated tests/test_{jax,emulated_jax,manual}.py
}

# Without its extras the plugin brings none of CUDA's libraries. XLA needs only ptxas, which the package of nvcc has.
compiled_for_cuda() {
    install xla --target "$work/jax-xla" jax jax-cuda13-plugin jax-cuda13-pjrt
    install xla --target "$work/nvcc" --no-deps 'nvidia-cuda-nvcc==13.0.*'
    PATH=$work/nvcc/nvidia/cu13/bin:$PATH PYTHONPATH=$work/site:$work/jax-xla JAX_PLATFORMS=cpu JAX_SKIP_CUDA_CONSTRAINTS_CHECK=1 \
        "$work/xla/bin/python" "${tested[@]:1}" --arrays jax tests/compiled_for_cuda
}

# The version of `integrations/transformers.py`. In a folder of its own, since it needs an older huggingface-hub, too. The tests that are left
# out are about torch, or generate with only one of the filters.
oldest_transformers() {
    local left_out='private_name or entry_points or filters0 or filters1 or filters2'
    install projects --target "$work/transformers" 'transformers==5.17.*'
    # The newer huggingface-hub announces a plugin for pytest, which the older one lacks.
    in_projects env PYTHONPATH="$work/site:$work/transformers" PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 \
        "${tested[@]}" -p pytest_timeout --arrays torch --adapter transformers -k "not ($left_out)" tests
}

examples_with_models() {
    in_projects python3 examples/decode.py
    in_projects python3 examples/speculative.py
    GLOO_SOCKET_IFNAME=lo in_projects python3 -m torch.distributed.run --master-addr 127.0.0.1 --nproc-per-node 3 examples/split_vocabulary.py
}

# The steps. The functions that hold them are called twice: first only to learn which steps are chosen, and what these need.

declare -A needed=()
chosen=() is_choosing=1

# A step that needs what the `setup` steps of these names make.
part() { # part NEEDS NAME COMMAND...
    local need
    [[ $2 =~ $pattern ]] || return 0
    if [[ -n $is_choosing ]]; then
        chosen+=("$2")
        for need in $1; do needed[$need]=1; done
    else
        step "${@:2}"
    fi
}

# A step that runs if a chosen one needs it, or if it is chosen itself.
setup() { # setup NEED NAME COMMAND...
    if [[ -n $is_choosing ]]; then
        part "$@"
    elif [[ -v needed[$1] ]]; then
        step "${@:2}"
    fi
}

# Not optimised: that would take most of the time, and this way arithmetic is checked for overflow.
wheel_step() { setup wheel "the wheel" maturin build --quiet --profile dev --out "$work/wheel"; }
driver_step() { setup driver "the emulated driver" driver; }
clippy_step() { part "" "clippy" cargo clippy --quiet --locked --all-targets -- --deny warnings; }
reference_step() { part "wheel tools" "the reference" "$package/reference.sh" "$work/reference"; }

lint_steps() {
    setup tools "the tools" install env "${frameworks[@]}" hypothesis pytest pytest-timeout 'ruff==0.17.*' 'mypy==2.5.*' 'pdoc==16.0.*' 'typing_extensions==4.*'
    part "" "cargo fmt" cargo fmt --check
    part tools "ruff check" ruff check --no-cache
    part tools "ruff format" ruff format --no-cache --check
    part tools "mypy" mypy --cache-dir /dev/null
}

environment_steps() {
    # The versions of `_helpers/versions.py` and `pyproject.toml`.
    [[ -z $with_oldest ]] || setup oldest "the environment of the oldest torch" environment oldest python=3.10 'pytorch=2.5.*=cpu_generic*' numpy=1.26
    # The version of `integrations/torch.py`.
    [[ -z $with_oldest_patched ]] || setup patched "the environment of the patch's oldest torch" environment patched python=3.10 'pytorch=2.10.*=cpu_generic*' numpy
    [[ -z $as_on_gpu ]] || setup machines "the environment of the GPU machines" gpu_machines
    # The newest JAX needs this Python.
    [[ -z $with_xla ]] || setup xla "the environment of XLA for CUDA" environment xla python=3.12
    [[ -z $with_newest$with_server && ${#adapters[@]} == 0 ]] || setup projects "the environment of the newest torch" projects
}

steps_without_driver() {
    [[ -z $with_newest ]] || part "wheel projects" "the newest torch on the CPU: most tests" newest_on_cpu "not ($compiling)"
    [[ -z $with_newest ]] || part "wheel projects" "the newest torch on the CPU: all modes" newest_on_cpu "$compiling"
    [[ -z $with_oldest ]] || part "wheel oldest" "the oldest torch" oldest
    [[ -z $with_oldest_patched ]] || part "wheel patched" "the patch's oldest torch" oldest_patched
}

steps_behind_driver() {
    local project servers="wheel projects servers"
    if [[ -n $arrays ]]; then
        part "wheel driver tools" "the arrays $arrays" env LD_LIBRARY_PATH="$work/driver" EMULATED_DEVICES=2 \
            pytest --quiet --tb=short --durations 5 --timeout 300 --arrays "$arrays" tests
        if [[ -n $with_newest ]]; then
            part "wheel driver projects" "JAX" with_jax projects jax
        else
            part "wheel driver tools" "JAX" with_jax env jax
        fi
    fi
    [[ -z $as_on_gpu ]] || part "wheel driver machines" "the torch of the GPU machines" on_gpu_machines
    [[ -z $with_xla ]] || part "wheel xla" "XLA for CUDA" compiled_for_cuda
    # The version of `_helpers/versions.py`.
    [[ -z $with_oldest ]] || part "wheel driver oldest" "the oldest JAX" with_jax oldest 'jax==0.6.2'
    for project in "${adapters[@]}"; do part "$servers driver" "the adapter $project" adapter "$project" 'not a_whole_server'; done
    ((${#adapters[@]} == 0)) || part "$servers" "the examples with models" examples_with_models
    ((${#adapters[@]} == 0)) || part "$servers" "the oldest transformers" oldest_transformers
    [[ -z $with_server ]] || part "$servers driver" "a whole SGLang server" adapter sglang a_whole_server
    [[ -z $with_newest ]] || part "wheel driver projects" "the newest torch on the emulated driver" newest
}

test_wheel() {
    local on_torch
    install env --no-index "$work"/wheel/*.whl
    install env --no-index --target "$work/site" "$work"/wheel/*.whl
    cp -R "$package"/{tests,benches,examples} "$work"
    cp "$package"/../{README.md,docs/{getting-started,patch,recipes}.md,docs/python/*.md,host/src/manual/options.md} "$work/tests"
    cd "$work"
    reference_step
    # Side by side, since each keeps one core busy.
    steps_without_driver &
    on_torch=$!
    wait "$on_driver"
    steps_behind_driver
    wait "$on_torch"
}

for steps in lint_steps driver_step environment_steps wheel_step clippy_step reference_step steps_without_driver steps_behind_driver; do "$steps"; done
is_choosing=''
if [[ -n $lists ]]; then
    for name in "${chosen[@]}"; do echo "$name"; done
    exit
fi
((${#chosen[@]} > 0)) || { echo "no step matches \`$pattern\`"; exit 2; }

open_logs "${package%/*}/target/ci-python"
python3 -m venv "$work/env"
pip install --quiet --disable-pip-version-check --no-compile maturin 'uv==0.14.*'
# What the wheel does not need is made beside it, since much of its build uses one core.
lint_steps &
others=$!
driver_step &
on_driver=$!
environment_steps &
environments=$!
wheel_step
# After the build, whose macros and build scripts it uses.
clippy_step &
wait "$others"
wait "$environments"

if has_passed "the wheel"; then
    test_wheel
fi
wait
close_logs
