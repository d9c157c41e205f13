# shellcheck shell=bash
# Steps with a log, a verdict and their times. One that fails stops no other.
#
# A step has a folder in $CI_LOGS, with its `log`. While it runs CI_LOGS names that folder, so steps may be nested, also through other scripts.
# A folder's `results` lists the steps that have ended in it, and its `failures` has the failing tests and the last lines of those
# that have failed.

# A step that could not do all of its work ends with this status, and with the reason as its last line.
SKIPPED=77

open_logs() { # open_logs FOLDER: unless this script is a step of another
    [[ -z ${CI_LOGS-} ]] || return 0
    export CI_LOGS=$1
    owns_logs=1
    rm -rf "$CI_LOGS"
    mkdir -p "$CI_LOGS"
    touch "$CI_LOGS"/{results,failures}
}

folder_of_step() { echo "$CI_LOGS/${1//[^[:alnum:]]/-}"; }

# The verdict, the seconds on the clock, those of the CPU, and the name.
result_line() { printf '%-7s %6s %6s  %s\n' "$@"; }

run_in() { # run_in FOLDER COMMAND...
    local -x CI_LOGS=$1
    (
        set -e
        "${@:2}"
    ) </dev/null >"$1/log" 2>&1
}

# As pytest and Rust's test programs name them, those of Rust with the beginning of their output, and the programs that have crashed.
# A step may run several programs, so the end of its log need not show them.
failing_tests() { # failing_tests LOG
    awk '/^---- .* ----$/ { left = 30 }
        /^(failures:|test result:)/ { left = 0 }
        left-- > 0 && NF || /^(FAILED|ERROR) |^error: (doc)?test failed|process didn.t exit successfully|has overflowed its stack/' "$1"
}

# Never call it in a condition, or before `||` or `&&`: there bash ignores `set -e`, and only the last command of a function would count.
step() { # step NAME COMMAND...
    local folder status verdict=passed reason='' seconds user system
    folder=$(folder_of_step "$1")
    mkdir "$folder"
    touch "$folder"/{results,failures}
    # In a shell of its own, since `time` counts every child that ends meanwhile.
    (
        set +e
        TIMEFORMAT='%0R %0U %0S'
        { time run_in "$folder" "${@:2}"; } 2>"$folder/time"
        echo "$?" >"$folder/status"
    )
    status=$(<"$folder/status")
    read -r seconds user system < <(tail -n 1 "$folder/time")

    if ((status == SKIPPED)); then
        verdict=skipped reason=": $(tail -n 1 "$folder/log")"
    elif ((status != 0)); then
        {
            printf '\n=== FAILED with status %s: %s\n' "$status" "$1"
            failing_tests "$folder/log"
            printf -- '--- the end of %s\n' "$folder/log"
            tail -n 60 "$folder/log"
        } >>"$folder/failures"
    fi
    [[ ! -s $folder/failures ]] || verdict=FAILED
    cat "$folder/failures" >>"$CI_LOGS/failures"
    # One write, so that a step of another lane does not come between this one and its parts.
    printf '%s\n' "$(result_line "$verdict" "$seconds" "$((user + system))" "$1$reason" && sed 's/^.\{23\}/&    /' "$folder/results")" >>"$CI_LOGS/results"
    printf '\n=== %s\n%s\n--- %s: %s after %s s, %s CPU-seconds\n' "$1" "$(<"$folder/log")" "$1" "$verdict" "$seconds" "$((user + system))"
}

skip() { # skip NAME REASON
    result_line skipped - - "$1: $2" | tee -a "$CI_LOGS/results"
}

has_passed() { # has_passed NAME
    local folder
    folder=$(folder_of_step "$1")
    [[ -e $folder/status && ! -s $folder/failures ]]
}

# Prints the failures and all results, and fails if a step has. An enclosing script does that itself.
close_logs() {
    [[ -n ${owns_logs-} ]] || return 0
    cat "$CI_LOGS/failures"
    echo
    result_line "" "s" "CPU-s" step
    cat "$CI_LOGS/results"
    # The second line of `times` has the minutes and seconds of all children, as user and system.
    times >"$CI_LOGS/time"
    result_line "" "$SECONDS" "$(awk -F '[ms]' 'NR == 2 { print int(60 * ($1 + $3) + $2 + $4) }' "$CI_LOGS/time")" "in all"
    [[ ! -s $CI_LOGS/failures ]]
}
