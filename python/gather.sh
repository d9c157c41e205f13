#!/usr/bin/env bash
# gather.sh FOLDER: fills it with the wheel, the tests, run.sh and the benchmarks, for a machine with a GPU and without Rust or a network.
set -euo pipefail
[[ $# == 1 ]] || { echo "usage: $0 FOLDER" >&2; exit 2; }
mkdir -p "$1/tests"
out=$(realpath "$1")
cd "$(dirname "$0")"
# Set by a cargo that runs this script; rust-toolchain.toml is to decide.
unset RUSTUP_TOOLCHAIN CARGO

rm -rf "$out"/{cluster_topk,expecttest}-*.whl "$out"/tests/{*.py,*.md,stored,emulated_cuda}
python3 -m venv target/maturin
target/maturin/bin/pip install --quiet --disable-pip-version-check maturin
target/maturin/bin/maturin build --release --out "$out"
# torch's own samples for `topk` import it.
target/maturin/bin/pip download --quiet --disable-pip-version-check --no-deps --dest "$out" expecttest
cp -r tests/{*.py,xla.c,stored,emulated_cuda} ../{README.md,docs/{getting-started,patch,recipes}.md,docs/python/*.md,host/src/manual/options.md} "$out/tests"
cp -r tests/run.sh benches/{against_torch,against_jax,anywhere,anywhere_calls,formulas,origin,programs}.py benches/formula_calls "$out"
