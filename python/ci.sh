#!/usr/bin/env bash
# ci.sh [OPTION...]: builds the wheel, installs it into a fresh environment outside the checkout, and lints and tests it.
# Needs stable Rust, python3, and the network for crates and PyPI. All options but the first need micromamba and conda-forge.
#   --torch          adds torch's tests, which fetch gigabytes
#   --oldest         also tests the wheel with the oldest Python, torch and NumPy, without torch's slow tests
#   --newest         also runs torch's tests with the CUDA build that SGLang pins: the slow ones on the CPU, the others on the emulated driver
#   --transformers   also tests that adapter, which downloads distilgpt2
#   --integrations   tests the adapters for transformers, SGLang (with a whole server) and vLLM, in place of the first tests
#   --all            the first tests, --oldest, --newest and the adapters, with one build
# EMULATED_DRIVER may name the library of the emulated driver, which is otherwise built.
set -euo pipefail
arrays=numpy,emulated frameworks=(numpy) with_oldest='' with_newest='' adapters=()
for option; do
    case $option in
    --torch) arrays+=,torch frameworks+=(torch) ;;
    --oldest) with_oldest=1 ;;
    --newest) with_newest=1 ;;
    --transformers) adapters[0]=transformers ;;
    --integrations) arrays='' adapters=(transformers sglang vllm tuned_servers) ;;
    --all) with_oldest=1 with_newest=1 adapters=(transformers sglang vllm tuned_servers) ;;
    *) echo "usage: $0 [--torch] [--oldest] [--newest] [--transformers] [--integrations] [--all]" >&2; exit 2 ;;
    esac
done
cd "$(dirname "$0")"
package=$PWD work=$(mktemp -d)
trap 'wait; rm -rf "$work"' EXIT
# A cargo that runs this script sets the first two; rust-toolchain.toml is to decide.
unset RUSTUP_TOOLCHAIN CARGO CARGO_TARGET_DIR PYTHONPATH
export CARGO_INCREMENTAL=0 PATH=$work/env/bin:$PATH
# Nothing is installed with bytecode. The first process that imports a module leaves it for the many that follow.
unset PYTHONDONTWRITEBYTECODE
# Inductor's workers would each import torch.
export TORCHINDUCTOR_COMPILE_THREADS=1

step() { # step COMMAND...: runs it, and takes the time
    local begin=$SECONDS
    "$@"
    echo "--- $*: passed in $((SECONDS - begin)) s"
}

install() { # install ENVIRONMENT ARGUMENT...
    UV_HTTP_TIMEOUT=600 uv pip install --quiet --cache-dir "$work/uv" --python "$work/$1/bin/python" "${@:2}"
}

# The workspace's profile for tests optimises the emulator and little else.
driver() {
    cd ..
    [[ -e ${EMULATED_DRIVER-} ]] || {
        cargo build --quiet --locked --profile test --package cluster-topk-emulated-driver
        EMULATED_DRIVER=target/debug/libemulated_driver.so
    }
    mkdir "$work/driver"
    cp "$EMULATED_DRIVER" "$work/driver/libcuda.so"
}

# What the wheel does not need is made beside it, since much of its build uses one core.
beside() {
    step install env "${frameworks[@]}" hypothesis pytest pytest-timeout 'ruff==0.17.*' 'mypy==2.5.*' 'pdoc==16.0.*' 'typing_extensions==4.*'
    step cargo fmt --check
    step ruff check --no-cache
    step ruff format --no-cache --check
    step mypy --cache-dir /dev/null
    step driver
}

environment() { # environment NAME PACKAGE...
    micromamba create --yes --quiet --no-pyc --prefix "$work/$1" --channel conda-forge "${@:2}" hypothesis pytest pytest-timeout
}

environments() {
    # The versions of `_versions.py` and `pyproject.toml`.
    [[ -z $with_oldest ]] || step environment oldest python=3.10 'pytorch=2.5.*=cpu_generic*' numpy=1.26
    [[ -z $with_newest && ${#adapters[@]} == 0 ]] || step projects
}

# torch's CUDA build, and no more of the servers' requirements than their modules import. SGLang pins this version, and vLLM 2.14.0.
projects() {
    local wanted=('torch==2.15.0' numpy)
    ((${#adapters[@]} == 0)) || wanted+=('transformers==5.27.*')
    ((${#adapters[@]} < 2)) || wanted+=(torchvision --requirement tests/servers.txt)
    environment projects python=3.12
    install projects "${wanted[@]}"
    ((${#adapters[@]} < 2)) || install projects --no-deps 'sglang==1.0.*' 'vllm==0.36.*' 'xgrammar==0.2.*'
}

in_projects() {
    PATH=$work/projects/bin:$PATH PYTHONPATH=$work/site TORCHINDUCTOR_CACHE_DIR=$work/inductor-newest OMP_NUM_THREADS=1 "$@"
}
tested=(python3 -m pytest --quiet --tb=short --timeout 600 -p no:cacheprovider)

# A process for each, since a plugin stays loaded. torch finds no GPU here: with one, the servers would call their own kernels.
adapter() {
    mkdir "$work/$1"
    LD_LIBRARY_PATH=$work/driver EMULATED_PROFILE=$work/$1 EMULATED_MULTIPROCESSORS=132 in_projects "${tested[@]}" --arrays torch --adapter "$1" tests
}

# Every function in every mode, `opcheck`, and the costliest transforms. They run once, with the torch that a server has.
slow='every_function or opcheck or hessian or jacrev or compile_once and not temperature'

# What depends on the version of torch, and the adapters' functions with CUDA tensors. `tests/run.sh` has the rest.
newest() {
    EMULATED_DEVICES=2 in_projects tests/emulated_cuda/run.sh "$work/driver/libcuda.so" \
        "${tested[@]}" --arrays torch-cuda -k "not ($slow)" tests/test_torch*.py tests/test_manual.py
}

newest_on_cpu() {
    local not_emulated='compile_with_gradient or first_call or an_exported_program'
    in_projects "${tested[@]}" --arrays torch -k "$slow or $not_emulated" tests/test_torch*.py tests/test_stored.py
}

oldest() {
    # That build of torch finds its headers by the prefix.
    CONDA_PREFIX=$work/oldest PYTHONPATH=$work/site TORCHINDUCTOR_CACHE_DIR=$work/inductor OMP_NUM_THREADS=1 \
        "$work/oldest/bin/python" -m pytest --quiet --tb=short --timeout 300 -p no:cacheprovider --arrays numpy,torch -k "not ($slow)" tests
    PYTHONPATH=$work/site OMP_NUM_THREADS=1 "$work/oldest/bin/python" "$package/examples/autoencoder.py"
}

python3 -m venv "$work/env"
pip install --quiet --disable-pip-version-check --no-compile maturin 'uv==0.14.*'
beside &
others=$!
environments &
environments=$!
# Not optimised: that would take most of the time, and this way arithmetic is checked for overflow.
step maturin build --quiet --profile dev --out "$work/wheel"
# After the build, whose macros and build scripts it uses.
step cargo clippy --quiet --locked --all-targets -- --deny warnings &
lints=$!
wait "$others"
wait "$environments"

install env --no-index "$work"/wheel/*.whl
install env --no-index --target "$work/site" "$work"/wheel/*.whl
cp -r "$package/tests" "$work"
cp "$package"/../{README.md,docs/getting-started.md,docs/python.md,host/src/manual/options.md} "$work/tests"
cd "$work"
step "$package/reference.sh" "$work/reference"
# Side by side, since each keeps one core busy.
{
    [[ -z $with_oldest ]] || step oldest
    [[ -z $with_newest ]] || step newest_on_cpu
} >beside.log 2>&1 &
others=$! failed=0
[[ -z $arrays ]] || LD_LIBRARY_PATH=$work/driver EMULATED_DEVICES=2 step pytest --quiet --tb=short --timeout 300 --arrays "$arrays" tests
for project in "${adapters[@]}"; do step adapter "$project"; done
[[ -z $with_newest ]] || step newest
wait "$lints"
wait "$others" || failed=$?
cat beside.log
((failed == 0)) || exit "$failed"
echo "The Python package passed in $SECONDS s"
