#!/usr/bin/env bash
# Runs the GPU tests, then a reduced set of them under each tool of compute-sanitizer, which must first catch a planted fault.
# One test needs several GPUs, and is skipped, saying so, on a machine with one.
# run-gpu.sh [--quick] [--no-tests] [--no-sanitizers] [--jobs N]: N groups of the tests run side by side, each in its own process
# run-gpu.sh --bench [OPTION...]: instead times this library and the programs in peers/; `./gpu-bench --help` lists the options.
# run-gpu.sh --release|--release-2 [OPTION...]: all measurements, or all further tests, in parts; release.sh lists the options.
set -uo pipefail
[[ ${1-} != --release && ${1-} != --release-2 ]] || exec "$(dirname "$0")/release.sh" "$@"
cd "$(dirname "$0")" || exit 2

if [[ ${1-} == --bench ]]; then
    exec ./gpu-bench --peers peers "${@:2}"
fi

filter="" tests=yes jobs=1 sanitizers=${SANITIZERS-memcheck racecheck initcheck synccheck}
usage() { sed -n 's/^# run-gpu.sh/usage: run-gpu.sh/p' "$0"; exit 2; }
while (($#)); do
    case $1 in
    --quick) filter=sanitized:: ;;
    --no-tests) tests="" ;;
    --no-sanitizers) sanitizers="" ;;
    --jobs) jobs=${2-}; [[ $jobs =~ ^[1-9][0-9]*$ ]] || usage; shift ;;
    *) usage ;;
    esac
    shift
done
logs=${LOGS:-logs}
mkdir -p "$logs" || exit 2

passed=() failed=() skipped=()
result() { # result NAME STATUS SECONDS
    if [[ $2 == 0 ]]; then passed+=("$1 ($3 s)"); else failed+=("$1"); fi
    printf -- '--- %s: %s after %s s\n' "$1" "$([[ $2 == 0 ]] && echo passed || echo FAILED)" "$3"
}

step() { # step NAME COMMAND...
    local name=$1 begin=$SECONDS status
    shift
    printf '\n=== %s: %s\n' "$name" "$*"
    "$@" 2>&1 | tee "$logs/$name.log"
    status=${PIPESTATUS[0]}
    result "$name" "$status" "$((SECONDS - begin))"
    return "$status"
}

# The number of errors in a sanitizer's log; nothing where there is no summary.
errors() {
    sed -n -e 's/.*ERROR SUMMARY: \([0-9]*\) error.*/\1/p' \
        -e 's/.*RACECHECK SUMMARY: \([0-9]*\) hazard.*/\1/p' "$1" | tail -n 1
}

sanitize() { # sanitize TOOL CANARY
    local tool=$1 canary=$2 log found begin=$SECONDS
    log=$logs/$tool-canary.log
    printf '\n=== %s: the canary %s\n' "$tool" "$canary"
    "$sanitizer" --tool "$tool" ./gpu-tests --sanitizer-canary="$canary" >"$log" 2>&1
    found=$(errors "$log")
    if grep -q 'Device not supported' "$log"; then
        skipped+=("$tool: compute-sanitizer does not support this device or machine")
        tail -n 5 "$log"
        return
    fi
    if [[ ${found:-0} == 0 ]]; then
        tail -n 20 "$log"
        result "$tool-canary" 1 "$((SECONDS - begin))"
        return
    fi
    grep -m 3 '=========' "$log"
    result "$tool-canary" 0 "$((SECONDS - begin))"

    begin=$SECONDS
    log=$logs/$tool.log
    printf '\n=== %s: the reduced set\n' "$tool"
    local set=sanitized::
    [[ $tool != racecheck ]] || set=--for-racecheck
    "$sanitizer" --tool "$tool" --error-exitcode 9 ./gpu-tests --require-gpu "$set" 2>&1 | tee "$log" | tail -n 40
    local status=${PIPESTATUS[0]}
    found=$(errors "$log")
    [[ $status == 0 && ${found:-none} == 0 ]]
    result "$tool" "$?" "$((SECONDS - begin))"
}

# This test loads all kernels in one process. It comes last: if the driver must compile them, it then finds most in its cache, and delays no other.
last=graphs::prepare_all_

# A group of tests in a process of its own. A test that fails runs again in another, which shows the kernels that it reaches.
group() {
    local log=$logs/groups/$1 name status=0
    ./gpu-tests --require-gpu --skip "$last" "$1::" >"$log.log" 2>&1 || status=1
    grep -v '^cluster-topk: loading' "$log.log"
    for name in $(sed -n 's/^    \([^ ]*::[^ ]*\)$/\1/p' "$log.log"); do
        ./gpu-tests --require-gpu --exact "$name" >"$logs/groups/$name.failed" 2>&1
    done
    ! grep -q '^test result' "$log.log" || touch "$log.ended"
    return "$status"
}

# Some groups take tens of GB of the GPU's memory, and run one after the other. One takes all of it, and runs alone.
side_by_side() {
    local groups large='beyond|limits' status=0
    rm -rf "$logs/groups" && mkdir "$logs/groups"
    groups=$(./gpu-tests --require-gpu --list | sed -n 's/::.*: test$//p' | sort -u | tee "$logs/groups.txt")
    [[ -n $groups ]] || { echo "gpu-tests lists no tests"; return 1; }
    export -f group
    export logs last CLUSTER_TOPK_LOG_KERNELS=1
    # shellcheck disable=SC2016 # the inner shell expands it
    each() { xargs -r -P "$1" -n 1 bash -c 'group "$0"'; }
    grep -xE "$large" <<<"$groups" | each 1 &
    { grep -vxE "$large|lifetimes" <<<"$groups" || true; } | each "$((jobs - 1))" || status=1
    wait "$!" || ! grep -qxE "$large" <<<"$groups" || status=1
    { grep -x lifetimes <<<"$groups" || true; } | each 1 || status=1
    return "$status"
}

if [[ -n $tests ]]; then
    if [[ $jobs == 1 || -n $filter ]]; then step tests ./gpu-tests --require-gpu --skip "$last" $filter; else step tests side_by_side; fi
    for example in examples/*; do
        [[ ! -f $example || ! -x $example ]] || step "example-${example##*/}" "./$example"
    done
    [[ -n $filter ]] || step prepare-all ./gpu-tests --require-gpu "$last"
fi

sanitizer=$(command -v compute-sanitizer || compgen -G '/usr/local/cuda*/bin/compute-sanitizer' | head -n 1)
for tool in $sanitizers; do
    case $tool in
    memcheck) canary=oob ;;
    racecheck) canary=race ;;
    initcheck) canary=uninit ;;
    synccheck) canary=sync ;;
    *) failed+=("$tool: no such tool"); continue ;;
    esac
    if [[ -z $sanitizer ]]; then
        skipped+=("$tool: there is no compute-sanitizer on this machine")
    else
        sanitize "$tool" "$canary"
    fi
done
[[ -n $sanitizers ]] || skipped+=("sanitizers: not asked for")

printf '\n=== summary, %s s\n' "$SECONDS"
if [[ -n $tests ]]; then
    grep -h '^# ' "$logs/tests.log" | sort -u
    grep -h '^test result' "$logs/tests.log"
    [[ -n $filter ]] || grep '^test result' "$logs/prepare-all.log"
fi
((${#passed[@]} == 0)) || printf 'passed:  %s\n' "${passed[@]}"
((${#skipped[@]} == 0)) || printf 'SKIPPED: %s\n' "${skipped[@]}"
((${#failed[@]} == 0)) || printf 'FAILED:  %s\n' "${failed[@]}"
((${#failed[@]} == 0))
