#!/usr/bin/env bash
# portable.sh [CHECKOUT]: clones the last commit as Git does on Windows, without symbolic links and with CRLF. From that clone the library must
# compile for Windows, with all its device code. Nothing is linked or run.
# The standard library for Windows comes from rustup's target, or else from conda-forge, which lags behind Rust's releases. If neither has it,
# the clone is compiled for this machine, which still shows that the device code survives such a checkout. The script then ends as a skipped step.
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")
source "$root/ci/step.sh"
checkout=$(realpath "${1:-$root}") work=$root/target/portable windows=x86_64-pc-windows-msvc
target=$windows
export RUSTUP_TOOLCHAIN=stable CARGO_TARGET_DIR=$work CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 RUSTFLAGS="--deny warnings"

fail() {
    echo "$*" >&2
    exit 1
}

clone=$(mktemp -d)
trap 'rm -rf "$clone"' EXIT
git clone --quiet --shared --config core.symlinks=false --config core.autocrlf=true --config advice.detachedHead=false "$checkout" "$clone"
cd "$clone"

if [[ ! -d $(rustc --print sysroot)/lib/rustlib/$target ]]; then
    version=$(rustc --version | cut -d ' ' -f 2)
    if [[ -d $work/$version/lib/rustlib/$target ]] ||
        micromamba create --yes --quiet --prefix "$work/$version" --channel conda-forge "rust-std-$target=$version"; then
        RUSTFLAGS+=" --sysroot $work/$version"
    else
        target=$(rustc --print host-tuple)
    fi
fi

# Every feature with code of its own but `cust`, which needs a CUDA toolkit.
generated=$(cargo check --quiet --locked --package cluster-topk --features nccl,ndarray,serde --target "$target" --message-format json-render-diagnostics |
    sed -n '/"build-script-executed".*host#cluster-topk@/ s/.*"out_dir":"\([^"]*\)".*/\1/p')
modules=(host/prebuilt/modules/*)
embedded=$(grep --count 'EmbeddedModule {' "$generated/modules.rs" || true)
[[ $embedded == "${#modules[@]}" ]] || fail "$embedded of ${#modules[@]} device modules are embedded"
cubins=(cubins/*/modules/*)
[[ $(grep --count 'Cubin {' "$generated/modules.rs") == "${#cubins[@]}" ]] || fail "not all of the ${#cubins[@]} cubins are embedded"

links=$(git ls-files --stage | sed -n 's/^120000.*\t//p')
[[ -z $links ]] || fail "these are symbolic links: $links"
# So each published package has copies.
for file in {abi,candle,cubins/sm_{80,90},host,python}/LICENSE-{APACHE,MIT}; do
    cmp "${file##*/}" "$file"
done
echo "without symbolic links the library compiles for $target, with $embedded device modules"
if [[ $target != "$windows" ]]; then
    echo "not compiled for Windows, which needs: rustup target add --toolchain stable $windows"
    exit "$SKIPPED"
fi
