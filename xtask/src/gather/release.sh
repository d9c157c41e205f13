#!/usr/bin/env bash
# Everything that a release needs from a GPU, in parts that run one after the other, each with a time limit.
# `run-gpu.sh` starts this script.
# run-gpu.sh --release|--release-2 [--results FOLDER] [--only PART,...] [--seconds PART=N,...] [-- OPTION of gpu-bench...]
#   --results FOLDER            where results go; by default $RESULTS, or results
#   --only peers,options        runs only these parts, after warm
#   --seconds tests=300,warm=0  changes time limits; 0 leaves a part out
#   -- f32,1,131072,64          further arguments for gpu-bench; shapes replace its sets
# shellcheck disable=SC2317,SC2329 # the parts are called by their names
set -uo pipefail

# The parts, by what they decide, and their seconds. A part also gets what those before it have left over,
# so a hang never costs a later one its time. `benches/tests/release/seconds.rs` holds the seconds against what the parts need.
name=${1#--}
if [[ $name == release ]]; then
    plan=(warm=30 variants=130 indexer=75 prefill=55 prefill-packed=30 prefill-variants=100)
    plan+=(tests=330 fit-random=300 bf16=35 peers=115 jobs=80 jobs-peaked=20)
    plan+=(dependent=25 lengths=25 options=10 distributions=15 slowdowns=35)
    plan+=(first-calls=15 fit=200 fit-options=300)
    plan+=(torch=70 torch-new-shapes=60 torch-programs=70 torch-training=250 jax=60 jax-programs=200 anywhere=140 formulas=90)
else
    plan=(warm=30 sanitizers=340 python=180 candle=40)
fi
declare -A seconds
for part in "${plan[@]}"; do seconds[${part%=*}]=${part#*=}; done

usage() {
    sed -n 's/^# run-gpu.sh/usage: run-gpu.sh/p' "$0"
    echo "the parts of --$name, with their seconds: ${plan[*]}"
    exit 2
}
results=${RESULTS:-results} only="" extra=()
shift
while (($#)); do
    [[ -n ${2-} ]] || usage
    case $1 in
    --results) results=$2 ;;
    --only) only=$2; for part in ${2//,/ }; do [[ -v seconds[$part] ]] || usage; done ;;
    --seconds)
        for part in ${2//,/ }; do
            [[ $part =~ ^(.+)=(0|[1-9][0-9]*)$ && -v seconds[${part%=*}] ]] || usage
            seconds[${part%=*}]=${part#*=}
        done
        ;;
    --) extra=("${@:2}"); break ;;
    *) usage ;;
    esac
    shift 2
done
mkdir -p "$results" && results=$(cd "$results" && pwd) && cd "$(dirname "$0")" || exit 2
# It is kept, so that a part which is run again replaces only its own files.
work=work/$name
mkdir -p "$work/logs" || exit 2
# All processes share what the driver has compiled.
export CUDA_CACHE_PATH=${CUDA_CACHE_PATH:-$PWD/work/cache} CUDA_CACHE_MAXSIZE=$((4 << 30)) PYTHONUNBUFFERED=1

# The parts that `--only` chooses together with another.
declare -A chosen_with=([prefill-packed]=prefill [prefill-variants]=prefill [jobs-peaked]=jobs [torch-new-shapes]=torch [jax-programs]=jax)

is_chosen() {
    [[ ${seconds[$1]-0} != 0 ]] && [[ -z $only || $1 == warm || ,$only, == *,$1,* || ,$only, == *,${chosen_with[$1]-$1},* ]]
}

say() { tee -a "$work/summary.txt"; }

# Few files, of a bounded size, and whole at any moment.
pack() {
    local long
    # A log's start says what has run, and its end what went wrong.
    find "$work/logs" -type f -size +4M | while read -r long; do
        { head -c 100K "$long"; printf '\n[the middle of this log is left out]\n'; tail -c 3900K "$long"; } >"$work.cut"
        mv "$work.cut" "$long"
    done
    tar -czf "$work.tar.gz" -C "$work" .
    mv "$work.tar.gz" "$results/$name.tar.gz"
    cp "$work/summary.txt" "$results/$name.txt"
}

# Ends all processes of the last command, and waits for that: they must not run beside the next timing.
group="" clocks=""
end_group() {
    [[ -n $group ]] || return 0
    for _ in {1..25}; do
        kill -KILL -- "-$group" 2>/dev/null || break
        sleep 0.2
    done
    group=""
}
trap 'end_group; [[ -z $clocks ]] || kill "$clocks" 2>/dev/null; pack' EXIT
trap 'exit 130' INT TERM

# Runs a command for the seconds that are left. `timeout` gives it a process group of its own.
limited() {
    timeout --kill-after 2 "$left" "$@" </dev/null >>"$log" 2>&1 &
    group=$!
    wait "$group" 2>/dev/null
    local status=$?
    end_group
    return "$status"
}

# The parts that `bench` runs, and their options. SGLang and vLLM write no keys, so we are timed without, too.
# The long segments come last: a peer that fails them may give up.
both="--peers peers --outputs pairs --outputs index"
paged="--set indexer --outputs index --lengths full-on-device --lengths mixed --options pages+fill"
indexer="--peers peers --options fill $paged"
paged_prefill="--outputs index --options pages+fill+by-index+starts+row-map"
prefills="--set prefill --lengths causal --lengths uniform --lengths full-on-device $paged_prefill"
declare -A fitted=([fit]=plain [fit-options]=options) timed=(
    [variants]="$paged --serving-variants"
    [bf16]="$indexer --dtype bf16"
    [peers]="$both $(echo --set={peers,attention,routing,sampling,k,quick,long,streaming})"
    [indexer]="$indexer --options fill+by-index --options pages+fill+by-index"
    [prefill]="--peers peers --options fill+by-index+starts $prefills"
    [prefill-packed]="--peers peers --options fill+by-index+starts --set packed --lengths packed $paged_prefill --all-variants"
    [prefill-variants]="$prefills --all-variants"
    [dependent]="$indexer --dependent-launches"
    [lengths]="$both --set ragged --lengths uniform --lengths short --lengths mixed"
    [options]="--set variants --options each"
    [distributions]="$both --set distributions --distribution all"
    [slowdowns]="--set variants --distribution all"
)

# Fills the driver's cache with the kernels of the parts that will be timed, and the file cache for torch.
# It takes processes, since threads do not seem to compile side by side. The tests are processes of their own.
part_warm() {
    local one options jobs=()
    for one in "${plan[@]%=*}"; do
        options=${timed[$one]-}
        [[ ! -v fitted[$one] ]] || options="--fit /dev/null --fit-only ${fitted[$one]}"
        if [[ -n $options ]] && is_chosen "$one"; then jobs+=("$options ${extra[*]} --warm "{1..4}/4); fi
    done
    # shellcheck disable=SC2016 # the inner shell expands it
    limited bash -c '
        python3 -c "import torch" &
        printf "%s\n" "$@" | xargs -r -P "$(nproc)" -L 1 ./gpu-bench
        status=$?
        wait
        exit "$status"' warm "${jobs[@]}"
}

# Leaves what `cargo xtask results` makes the record of passed modules from, even if it runs out of time.
part_tests() {
    local cores status groups=$work/logs/tests/groups one arch
    cores=$(nproc)
    LOGS=$work/logs/tests limited ./run-gpu.sh --no-sanitizers --jobs "$((cores > 4 ? cores - 2 : 2))"
    status=$?
    # Of the cubins only those count that this GPU has run. Without any, the driver has compiled the PTX.
    arch=$(cat "$groups"/*.log 2>/dev/null | sed -n 's/.*cluster-topk: loading .*: the cubin for //p' | head -n 1)
    { echo "# $machine, commit $(cat commit.txt)"; grep -E "  ($arch/)?[^/]*$" modules.txt; } >"$work/tested.txt"
    verdict() {
        local loaded="cluster-topk: loading [a-z0-9_]* of [a-z0-9_]*: ${arch:+the cubin}"
        echo "$1 $2 $(grep -os "$loaded" "$3" | sed 's/.* of //; s/:.*//' | sort -u | paste -s -d ' ')"
    }
    {
        for one in $(cat "$groups.txt"); do
            verdict "$([[ -e $groups/$one.ended ]] && echo ended || echo open)" "$one" "$groups/$one.log"
        done
        for one in "$groups"/*.failed; do [[ ! -e $one ]] || verdict failed "$(basename "$one" .failed)" "$one"; done
        # The last test and the examples belong to no group, and a run in which they fail has not passed either.
        ((status == 0)) || echo "failed part"
    } >"$work/verdicts.txt"
    return "$status"
}

bench() { # bench OPTION...: the rows go to PART.csv
    local csv=$work/$part.csv status
    rm -f "$csv"
    # It ends by itself in time, and then says what is missing.
    limited ./gpu-bench --csv "$csv" --log "$work/logs/$part-programs.log" --time-limit "$((left - 2))" "$@" "${extra[@]}"
    status=$?
    [[ -e $csv ]] || return 1
    ((status == 0)) || echo "# cut short: gpu-bench ended with status $status" >>"$csv"
    sed -i "s|^# command: .*|# command: \`./run-gpu.sh --release --only $part${extra:+ -- ${extra[*]//|/}}\`|" "$csv"
    # What a peer has left out is reported, and is not our failure.
    grep '^# cut short' "$csv" >>"$log"
    ! grep -qE '^# cut short: (ours:|gpu-bench ended)' "$csv"
}

of_logits=(--job sample --job sample-unfiltered --job sample-joint --job filter)
# Most of its time is for Triton, which compiles the filter of vLLM.
part_jobs() { bench --peers peers "${of_logits[@]}" --job route --job route-softmax; }
part_jobs-peaked() { bench --peers peers "${of_logits[@]}" --distribution peaked; }

part_first-calls() { CUDA_CACHE_DISABLE=1 bench --first-calls --dtype f32 f32,1,256,4; }

# `cargo xtask results` merges the rows with those that it has, so a part of them is of use.
fit() {
    rm -f "$work/$part.csv"
    limited ./gpu-bench --fit "$work/$part.csv" --fit-only "${fitted[$part]}" "${extra[@]}"
}

# Each run draws other calls, so it replaces no earlier one.
part_fit-random() {
    # It begins no call that might not end in time, or whose hang it could not report.
    limited ./gpu-bench --fit "$work/$part-$(date +%s%N).csv" --seconds "$((left > 17 ? left - 15 : 2))" "${extra[@]}"
}

# The benchmarks of Python: the file in `python/benches` that each one replaces, and its command.
declare -A scripted=(
    [anywhere]="h200-anywhere.csv anywhere.py"
    [formulas]="h200-formulas.csv formulas.py --device cuda"
    [torch]="h200.csv against_torch.py"
    [torch-new-shapes]="h200-new-shapes.csv against_torch.py --new-shapes"
    [torch-programs]="h200-programs.csv against_torch.py --programs"
    [torch-training]="h200-training.csv against_torch.py --training"
    [jax]="h200-jax.csv against_jax.py"
    [jax-programs]="h200-jax-programs.csv against_jax.py --programs"
)

script() { # script FILE SCRIPT OPTION...
    local csv=$work/python/$1 printed status
    shift
    mkdir -p "$work/python" && rm -f "$csv"
    [[ -e work/site ]] ||
        python3 -m pip install --quiet --no-index --no-deps --no-cache-dir --target work/site python-tests/*.whl >>"$log" 2>&1 || return
    printed=$csv
    if [[ $1 == anywhere.py ]]; then
        # It prints only a summary, and ends by itself.
        printed=$log
        set -- "$@" --csv "$csv" --seconds "$((left > 22 ? left - 20 : 2))"
    fi
    # shellcheck disable=SC2016 # the inner shell expands it
    limited env -u CLUSTER_TOPK PYTHONPATH="$PWD/work/site" XLA_PYTHON_CLIENT_PREALLOCATE=false \
        bash -c 'python3 "$@" >>"$0"' "$printed" "python-tests/$1" "${@:2}"
    status=$?
    # A file with no more than the names of its columns would replace one with rows.
    if (($(grep -hsv '^#' "$csv" | wc -l) < 2)); then
        rm -f "$csv"
        return 1
    fi
    sed -i "s/^# commit:$/# commit: $(cat commit.txt)/" "$csv"
    ((status == 0)) || {
        echo "# cut short: the script ended with status $status behind the row $(grep -v '^#' "$csv" | tail -n 1)" >>"$log"
        echo "# cut short: the script ended with status $status" >>"$csv"
    }
    return "$status"
}

run_part() {
    # shellcheck disable=SC2086 # these are several words
    if [[ -v timed[$part] ]]; then
        bench ${timed[$part]}
    elif [[ -v scripted[$part] ]]; then
        script ${scripted[$part]}
    elif [[ -v fitted[$part] ]]; then
        fit
    else
        "part_$part"
    fi
}

# Each tool watches its own process and context, and the reduced set needs little memory, so they do not disturb each other.
part_sanitizers() {
    # shellcheck disable=SC2016 # the inner shells expand it
    limited bash -c 'printf "%s\n" $1 | xargs -P 4 -I{} env SANITIZERS={} LOGS="$0/{}" ./run-gpu.sh --no-tests' \
        "$work/logs/sanitizers" "${SANITIZERS-memcheck racecheck initcheck synccheck}"
}

part_candle() { limited candle-tests/run.sh; }
part_python() { limited python-tests/run.sh; }

# The lines of a part's log that are worth a look.
digest() {
    grep -E '^ *[0-9]+ s  .* rows$' "$log" | sed 's/^ *//; s/  */ /g' | paste -s -d ';' | grep .
    # Each of our launches that has failed, with the first such call.
    grep '^# .*: FAILED: ' "$log" | awk -F , '!seen[$1]++' | head -n 40 | cut -c 1-300
    grep '^# cut short' "$log" | grep -v ': FAILED: ' | head -n 10 | cut -c 1-300
    grep -E -e 'ratios:|^# skipped|wrong:|no result within|: signal|built for|^Error|panicked' \
        -e '^test .*FAILED|^(FAILED|SKIPPED):|^passed: .*check|[0-9]+ (passed|failed).* in [0-9.]+s( |$)' "$log" |
        grep -v -e '^test result: ok' -e ': FAILED: ' | uniq | head -n 10 | cut -c 1-200
}

# Where a part stood when its time ran out. A launch that has been silent for long may have hung.
unfinished() {
    local launch file
    launch=$(awk '/^# step / { launch = $4 } /^# runs / { launch = launch "; kernels " $3 } END { print launch }' "$log")
    [[ -z $launch ]] || echo "unfinished: $launch; silent for $(($(date +%s) - $(stat -c %Y "$log"))) s"
    [[ ! -d $work/logs/$part ]] ||
        grep -rLE --exclude={{tests,example-*}.log,*.txt,*.ended} '^test result|SUMMARY' "$work/logs/$part" | head -n 10 |
        while read -r file; do echo "unfinished: ${file##*/}: $(tail -n 1 "$file" | cut -c 1-150)"; done
}

machine=$(nvidia-smi --query-gpu=name,driver_version --format=csv,noheader 2>&1 | sed 's/, /, driver /; q')
{
    echo "--$name, commit $(cat commit.txt 2>/dev/null); $machine"
    [[ ! -e peers/versions.txt ]] || paste -s -d ',' peers/versions.txt
} | say
# It shows whether the clocks were steady.
nvidia-smi --query-gpu=timestamp,clocks.sm,clocks.mem,temperature.gpu,memory.used --format=csv --loop=10 >>"$work/logs/clocks.log" 2>&1 &
clocks=$!

failed=0 deadline=$SECONDS
for part in "${plan[@]%=*}"; do
    is_chosen "$part" || continue
    deadline=$((deadline + seconds[$part]))
    needed=""
    [[ $part != candle ]] || needed=candle-tests/run.sh
    [[ $part != python && ! -v scripted[$part] ]] || needed=python-tests/run.sh
    if [[ -n $needed && ! -e $needed ]]; then
        echo "$part: SKIPPED, since this folder has no $needed" | say
        continue
    fi
    begin=$SECONDS left=$((deadline - SECONDS > 3 ? deadline - SECONDS : 3)) log=$work/logs/$part.log
    rm -rf "$log" "$work/logs/$part"
    run_part
    status=$? verdict=passed
    ((status == 0)) || verdict=FAILED failed=1
    ((status == 0 || SECONDS - begin < left)) || verdict="OUT OF TIME"
    {
        echo "$part: $verdict after $((SECONDS - begin)) of $left s"
        {
            digest
            [[ $verdict != "OUT OF TIME" ]] || unfinished
        } | sed 's/^/    /'
    } | say
    pack
done
echo "$SECONDS s in all; $name.tar.gz holds the logs and the measurements" | say
exit "$failed"
