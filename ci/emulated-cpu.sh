#!/usr/bin/env bash
# Tests the CPU engine with an instruction set that this x86-64 Linux machine lacks. On Debian:
#
#   apt-get install qemu-user gcc-aarch64-linux-gnu libc6-dev-arm64-cross
#   rustup target add aarch64-unknown-linux-gnu
#   ci/emulated-cpu.sh neon                          # also takes arguments of cargo test
#
#   apt-get install bochs bochs-term bochsbios vgabios isolinux syslinux-common xorriso busybox-static cpio
#   ci/emulated-cpu.sh avx512 /path/to/vmlinuz       # tested with Linux 6.1 of linux-image-cloud-amd64
set -euo pipefail
cd "$(dirname "$0")/.."
tests=(--features forced-level --lib --test calls --test instruction_sets)

neon() { # neon CARGO_TEST_ARGUMENT...
    (($#)) || set -- --package cluster-topk "${tests[@]}"
    CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
        CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER="qemu-aarch64 -L /usr/aarch64-linux-gnu" \
        cargo test --locked --target aarch64-unknown-linux-gnu "$@"
}

# QEMU does not emulate AVX-512. Bochs does, but only as a whole machine: it boots Linux, which runs the unit tests and powers off.
avx512() { # avx512 KERNEL_IMAGE
    local work=target/bochs programs program
    programs=$(cargo test --locked --release --package cluster-topk --no-default-features "${tests[@]}" --no-run --message-format json-render-diagnostics |
        sed -n 's/.*"executable":"\([^"]*\)".*/\1/p')
    rm -rf "$work"
    mkdir -p "$work"/{root,iso}
    cp "$1" "$work/iso/vmlinuz"
    cd "$work"
    for program in $programs; do
        strip "$program" -o "root/test-${program##*/}"
        ldd "$program" | grep -o '/[^ ]*' | xargs cp --parents --dereference --target-directory root
    done
    cp "$(command -v busybox)" root/
    printf '#!/busybox sh\nfor test in /test-*; do $test --show-output --color never cpu:: batches:: short:: streamed:: instruction_set; done\n/busybox sleep 1\n/busybox poweroff -f\n' >root/init
    chmod +x root/init
    (cd root && find . | cpio --quiet --create --format newc) >iso/initrd
    cp /usr/lib/ISOLINUX/isolinux.bin /usr/lib/syslinux/modules/bios/ldlinux.c32 iso/
    # Bochs 2.7 reports these features inconsistently. Linux would turn AVX off, or hang.
    echo 'default vmlinuz initrd=initrd console=ttyS0,115200 mitigations=off clearcpuid=pku,xsaves,xsavec,fsrm' >iso/isolinux.cfg
    xorriso -as mkisofs -quiet -b isolinux.bin -no-emul-boot -boot-load-size 4 -boot-info-table -o boot.iso iso
    cat >bochsrc <<'END'
megs: 512
cpu: model=corei7_icelake_u, ips=200000000, reset_on_triple_fault=0
ata0-master: type=cdrom, path=boot.iso, status=inserted
boot: cdrom
com1: enabled=1, mode=file, dev=console.log
display_library: term
sound: driver=dummy
panic: action=fatal
END
    # Debian's Bochs starts in its debugger. It reports a power-off as a failure, so the console decides.
    echo continue | TERM=xterm timeout --signal KILL 30m bochs -q -f bochsrc >bochs.log 2>&1 || true
    grep -v '^\[' console.log
    grep -q '^instruction sets: .*Avx512' console.log || { echo "AVX-512 was not used; the logs are in $work" >&2; return 1; }
    [[ $(grep -c '^test result: ok' console.log) == $(wc -w <<<"$programs") ]]
}

case ${1:-}:$# in
neon:* | avx512:2) "$@" ;;
*)
    echo "usage: $0 neon [CARGO_TEST_ARGUMENT...] | avx512 KERNEL_IMAGE" >&2
    exit 2
    ;;
esac
