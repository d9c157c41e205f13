# shellcheck shell=bash disable=SC2164
# What the steps of `.ci/run` do. Each runs in the root of the checkout, in a shell of its own with `set -e`.

# Builds programs with the libraries that the workspace's tests have built. With the workspace and any test, cargo chooses the same features.
build_as_tested() { cargo build --quiet --locked --profile test --workspace --test abi "$@"; }

# All that the workspace's tests need, and the tools. To list the GPU tests puts the emulated driver into `target/tmp/emulated-driver`.
build_tests() {
    cargo test --locked --workspace --no-run
    cargo test --quiet --locked --workspace --test gpu -- --emulated --list >/dev/null
    build_as_tested --bin xtask --bin tables --bin plot
}

# `cargo xtask` would compile its dependencies again.
xtask() {
    build_as_tested --bin xtask
    CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} target/debug/xtask "$@"
}

# Unless rustup has it, by its own name or as `nightly`.
install_ptx_compiler() {
    local file=xtask/src/device/toolchain.rs tested commit name
    tested=$(sed -n 's/^const TESTED: &str = "\(.*\)";$/\1/p' "$file")
    commit=$(sed -n 's/^const TESTED_COMMIT: &str = "\(.*\)";$/\1/p' "$file")
    for name in "$tested" nightly; do
        [[ $(RUSTUP_AUTO_INSTALL=0 rustup run "$name" rustc -vV 2>/dev/null) != *"$commit"* ]] || return 0
    done
    rustup toolchain install --no-self-update --profile minimal --component clippy,rust-src "$tested"
}

format() {
    cargo fmt --all --check
    cargo fmt --manifest-path candle/Cargo.toml --check
}

# In a folder of their own lints and documentation do not wait for the build of the tests.
lint() {
    CARGO_TARGET_DIR=target/lint cargo clippy --workspace --all-targets --keep-going --locked --features cluster-topk-benches/plot -- --deny warnings
}

# The library without its default features, with one of them, and with those that are not among them.
lint_features() {
    local features
    for features in "" gpu nccl rayon,ndarray,serde; do
        CARGO_TARGET_DIR=target/lint cargo clippy --package cluster-topk --no-default-features --features "$features" --locked -- --deny warnings
    done
}

# Every feature but `cust`: see there.
document() {
    CARGO_TARGET_DIR=target/lint RUSTDOCFLAGS="--deny warnings" cargo doc --workspace --no-deps --keep-going --locked \
        --features cluster-topk-device/cluster,cluster-topk/ndarray,cluster-topk/nccl,cluster-topk/serde
}

# The tables and pictures in git show what was measured. These are the programs of `cargo xtask tables` and `plot`.
pictures() {
    build_as_tested --bin tables --bin plot
    target/debug/tables --check
    rm -rf target/plots
    target/debug/plot benches/results/h200-peers.csv --out target/plots
    target/debug/plot benches/results/h200-indexer.csv --out target/plots
    local picture
    for picture in docs/plots/*; do
        cmp "$picture" "target/plots/${picture##*/}"
    done
}

# README's commands test the library optimised. Where other features are to give the same, most of the time is compiling.
unoptimised=(--config profile.test.package.cluster-topk.opt-level=0)

# The crate cust wants a CUDA toolkit, unless it believes that it is being documented. Nothing of this reaches the usual target directory.
check_cust() (
    local host=(--locked --package cluster-topk --all-features)
    export DOCS_RS=1 CARGO_TARGET_DIR=target/checked RUSTDOCFLAGS="--deny warnings"
    cargo clippy --locked --package cluster-topk --features cust -- --deny warnings
    cargo doc "${host[@]}" --no-deps
)

# Its tests are linked to the emulated driver, which has only the functions that they call.
test_cust() (
    local driver=$PWD/target/tmp/emulated-driver host=(--locked --package cluster-topk --features cust "${unoptimised[@]}") program
    export DOCS_RS=1
    cargo test "${host[@]}" --doc gpu::cust
    program=$(cargo rustc "${host[@]}" --profile test --test cust --message-format json-render-diagnostics -- \
        -L "native=$driver" -l dylib=cuda -C link-arg=-Wl,--unresolved-symbols=ignore-all,-z,lazy | sed -n 's/.*"executable":"\([^"]*\)".*/\1/p')
    # One at a time: they share the default stream, and a test that waits for it would hide a missing wait of another.
    LD_LIBRARY_PATH=$driver "$program" --test-threads=1
)

# To compile cargo-deny takes minutes.
licences() {
    local manifest
    PATH=$PATH:$PWD/target/cargo-deny/bin
    cargo deny --version 2>/dev/null || micromamba create --yes --quiet --prefix "$PWD/target/cargo-deny" --channel conda-forge cargo-deny
    for manifest in Cargo.toml candle/Cargo.toml python/Cargo.toml; do
        cargo deny --locked --log-level error --manifest-path "$manifest" check --config deny.toml licenses bans sources
    done
}

# One of the two commands that newcomers are given, word for word.
readme_command() { # readme_command LINE [FURTHER_OPTION]
    local lines
    mapfile -t lines < <(awk '/^```/ { if (found) exit; fence = NR } NR == fence + 1 && /^cargo run/ { found = 1 } found' README.md)
    ((${#lines[@]} == 2)) || { echo "README's block that begins with cargo run holds ${#lines[@]} lines instead of 2"; return 1; }
    bash -xeuo pipefail -c "${lines[$1 - 1]} ${2-}"
}

# README's command, and then what else `cargo test --workspace` runs. All three choose the same features, so they share one build.
test_workspace() {
    local log status=0 options=(--locked --no-fail-fast)
    log=$(mktemp)
    readme_command 2 "${options[*]}" 2>&1 | tee "$log" || status=1
    cargo test "${options[@]}" --workspace --tests --config "target.'cfg(all())'.runner = ['$PWD/ci/unless-logged.sh', '$log']" || status=1
    cargo test "${options[@]}" --workspace --doc || status=1
    rm "$log"
    return "$status"
}

# README's GPU tests as compute capabilities 8.0, 8.9 and 12.0, with the long tests that complete their list of kernels. A launch that fills
# a GPU is emulated thread by thread, so each has few multiprocessors.
as_other_gpus() {
    local gpu tests=(cargo test --quiet --locked --workspace --test gpu -- --emulated)
    for gpu in A100 L4 RTX-5090; do
        printf '\n$ the tests as %s\n' "$gpu"
        export EMULATED_GPU=$gpu EMULATED_MULTIPROCESSORS=8
        "${tests[@]}"
        "${tests[@]}" --ignored _in_every_kernel small::rows_by_length
    done
}

examples() {
    local example out
    build_tests
    for example in host/examples/[0-9]*; do
        example=$(basename "$example" .rs)
        printf '\n$ example %s\n' "$example"
        "target/debug/examples/$example"
    done
    cargo run --quiet --release --locked --package vector-search
    build_as_tested --bin top-of-file
    local top=target/debug/top-of-file
    out=$(mktemp -d)
    printf '3,1,2\n-1,5,4\n' >"$out/matrix.csv"
    printf '1,2\n3,x\n' >"$out/broken.csv"
    # The length of the header in 8 bytes, the header, and the entries of the tensors.
    local header='{"flags":{"dtype":"BOOL","shape":[1],"data_offsets":[0,1]},"scores":{"dtype":"U8","shape":[2,1,3],"data_offsets":[1,7]}}'
    # shellcheck disable=SC2059 # the format has the length as an escape
    printf "\\x$(printf %x "${#header}")\0\0\0\0\0\0\0%s\1\3\1\2\1\5\4" "$header" >"$out/model.safetensors"
    "$top" --k 1 "$out/matrix.csv" >"$out/top.csv"
    diff "$out/top.csv" <(printf 'row,rank,index,key\n0,0,0,3\n1,0,1,5\n')
    "$top" --k 1 --tensor scores "$out/model.safetensors" >"$out/top.csv"
    diff "$out/top.csv" <(printf 'row,rank,index,key\n0,0,0,3\n1,0,1,5\n')
    # From a pipe, and into one that closes long before the end.
    seq 100000 | "$top" --k 1 | head -n 2 >"$out/top.csv"
    diff "$out/top.csv" <(printf 'row,rank,index,key\n0,0,0,1\n')
    # What it writes as an array, it reads.
    "$top" --k 2 --tensor scores --npy "$out/top" "$out/model.safetensors"
    "$top" --k 1 --smallest "$out/top/values.npy" >"$out/top.csv"
    diff "$out/top.csv" <(printf 'row,rank,index,key\n0,0,1,2\n1,0,1,4\n')
    "$top" --k 2 --smallest host/examples/data/digits.npy >"$out/top.csv"
    [[ $(wc -l <"$out/top.csv") == $((1 + 2 * 1797)) ]]
    local file
    for file in broken.csv model.safetensors; do
        if "$top" "$out/$file" >/dev/null 2>>"$out/error"; then
            echo "$file was accepted"
            return 1
        fi
    done
    grep 'line 2, column 2' "$out/error"
    grep -F 'scores  U8 [2, 1, 3]' "$out/error"
    rm -r "$out"
}

# The programs that use a GPU where there is one, with the emulated driver in place of CUDA's.
emulated_examples() {
    local example
    build_tests
    for example in 01_nearest_digits 06_token_sampler 07_expert_router 08_sparse_attention; do
        printf '\n$ example %s on the emulated driver\n' "$example"
        LD_LIBRARY_PATH="$PWD/target/tmp/emulated-driver" "target/debug/examples/$example" | tee target/tmp/example
        grep -q '^engine .*GPU' target/tmp/example
    done
    LD_LIBRARY_PATH="$PWD/target/tmp/emulated-driver" EMULATED_GPU=H200 target/debug/examples/08_sparse_attention >target/tmp/example
    grep 'kernel serving_ascending' target/tmp/example
    grep '^the same bits alone and in the batch' target/tmp/example
    # README's first command gives the CPU's answers, with clusters and without. The plan comes before them.
    local gpu digits=target/debug/examples/01_nearest_digits
    for gpu in H200 L4; do
        LD_LIBRARY_PATH="$PWD/target/tmp/emulated-driver" EMULATED_GPU=$gpu "$digits" >target/tmp/example
        grep -q '^engine .*GPU' target/tmp/example
        diff <(sed '1,/^$/d' target/tmp/example) <("$digits" | sed '1,/^$/d')
        echo "$gpu: $(tail -n 1 target/tmp/example)"
    done
}

# In one folder the library's tests with other features share most dependencies.
with_other_features() { # with_other_features COMMAND...
    build_tests
    export CARGO_TARGET_DIR=target/features
    "$@"
}

# Without a choice of targets `cargo test` would also compile the examples to programs, which nothing runs.
test_library() { # test_library OPTION...
    cargo test --locked "${unoptimised[@]}" --tests "$@"
    cargo test --locked "${unoptimised[@]}" --doc "$@"
}

# The library's tests again, since here they meet other code: with the emulated driver `best_available` is the GPU, and the workspace has
# neither ndarray nor serde.
with_further_features() {
    LD_LIBRARY_PATH="$PWD/target/tmp/emulated-driver" test_library --package cluster-topk --features ndarray,serde
}

# And again, since without rayon the CPU engine is other code, and the examples in the documentation must do without a GPU.
without_default_features() {
    test_library --package cluster-topk --no-default-features
    cargo check --locked --package cluster-topk --no-default-features --examples
}

# With the library's default features, and without any.
dependent() {
    local defaults
    for defaults in "" --no-default-features; do
        env -u CUDA_HOME -u CUDA_PATH -u CUDA_ROOT CARGO_TARGET_DIR=target/outside \
            cargo run --manifest-path ci/dependent/Cargo.toml $defaults
    done
}

# Beside crates that have other wishes for cudarc, and beside any nvcc. From outside, where .cargo/config.toml does not choose the bindings.
beside() (
    local root=$PWD features release
    local check=(cargo +stable check --quiet --manifest-path "$root/ci/beside/Cargo.toml" --target-dir "$root/target/outside")
    cd /
    for features in "" linking loading; do
        "${check[@]}" --features "$features"
    done
    PATH=$root/ci/without-cuda:$PATH
    for release in 11.7 13.5; do
        export NVCC_RELEASE=$release CUDA_ROOT=/cuda-$release # cudarc's build script runs again if the latter changes
        if "${check[@]}" 2>"$root/target/nvcc.log"; then
            echo "nvcc $release needs no remedy any more: correct docs/troubleshooting.md"
            return 1
        fi
        grep -E -m1 'CUDARC_CUDA_VERSION=11080|Unsupported cuda toolkit version' "$root/target/nvcc.log"
        CUDARC_CUDA_VERSION=11080 "${check[@]}"
        (cd "$root" && "${check[@]}")
    done
)

test_candle() {
    CARGO_TARGET_DIR=target/outside cargo test --locked --manifest-path candle/Cargo.toml
}

# With the feature `cuda` it is checked, and not linked: candle's build script wants nvcc, and the one in the path only makes empty files.
lint_candle() {
    PATH="$PWD/ci/without-cuda:$PATH" DOCS_RS=1 CUDA_COMPUTE_CAP=90 CARGO_TARGET_DIR=target/checked \
        cargo clippy --locked --manifest-path candle/Cargo.toml --tests --all-features -- --deny warnings
}

# Makes the packages, and builds with them what a user would, from their files alone.
packages() {
    xtask package --trial-target target/outside
}
