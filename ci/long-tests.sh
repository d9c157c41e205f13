#!/usr/bin/env bash
# long-tests.sh PATTERN: runs those tests of `cargo test-long` whose `PROGRAM NAME` matches the regular expression, such as '^gpu fuzz::'.
# Each is a step in a process of its own, which gives its CPU time.
set -euo pipefail
script=$(realpath "$0")
root=${script%/ci/*}
source "$root/ci/step.sh"

case ${1-}:$# in
--test:4) # --test PROGRAM PROGRAM_NAME NAME
    step "$3 $4" "$2" --ignored --exact "$4"
    ;;
--program:2) # So cargo starts this script for each test program, in the folder and with the variables that the program expects.
    name=${2##*/}
    "$2" --ignored --list |
        sed -n "s/^\(.*\): test$/${name%-*} \1/p" |
        { grep -E -- "$LONG_TESTS" || true; } |
        xargs -r -n 2 -P "$(getconf _NPROCESSORS_ONLN)" "$script" --test "$2"
    ;;
*:1)
    cd "$root"
    open_logs "$root/target/ci-long-tests"
    LONG_TESTS=$1 cargo test --locked --workspace --tests --no-fail-fast --config "target.'cfg(all())'.runner = ['$script', '--program']"
    [[ -s $CI_LOGS/results ]] || { echo "no long test matches \`$1\`"; exit 2; }
    close_logs
    ;;
*)
    echo "usage: $0 PATTERN" >&2
    exit 2
    ;;
esac
