# shellcheck shell=bash disable=SC2154
# Which steps `.ci/run` runs, by its `mode` and `pattern` and by `ci/second-level.txt`. `ci/test-run.sh` tests it.

# A row is old if its commit was made more than so many days before the one that is tested.
max_age_in_days=30

rows_in_order=()
declare -A passed_at paths_of why_due=()
while IFS='|' read -r name passed paths; do
    rows_in_order+=("$name")
    passed_at[$name]=$passed
    paths_of[$name]=$paths
done < <(sed -n '/^[^#]/ s/ *| */|/gp' ci/second-level.txt)

# A name such as `HEAD` moves on, and what has passed on another branch says nothing about this one. A shallow clone knows no ancestor.
is_hash_of_ancestor() { # is_hash_of_ancestor WORD
    [[ $1 =~ ^[0-9a-f]{8,}$ && $(git rev-parse --quiet --verify "$1^{commit}") == "$1"* ]] && git merge-base --is-ancestor "$1" HEAD
}

has_changed() { # has_changed COMMIT PATH...
    (($# > 1)) || return 1
    ! git diff --quiet "$1" -- "${@:2}" || [[ -n $(git ls-files --others --exclude-standard -- "${@:2}") ]]
}

day_of() { # day_of COMMIT
    echo "$(($(git log -1 --no-show-signature --format=%ct "$1" --) / 86400))"
}

# Fills `why_due`, and prints it.
find_due_rows() {
    local name passed paths today old=()
    today=$(day_of HEAD)
    for name in "${rows_in_order[@]}"; do
        passed=${passed_at[$name]}
        read -ra paths <<<"${paths_of[$name]}"
        if [[ $name == "the full run" ]]; then
            continue
        elif ! is_hash_of_ancestor "$passed"; then
            why_due[$name]="\`$passed\` is not the hash of an ancestor"
        elif has_changed "$passed" "${paths[@]}"; then
            why_due[$name]="its paths have changed since $passed"
        elif ((today - $(day_of "$passed") > max_age_in_days)); then
            old+=("$name")
        fi
    done
    # A full run gives all rows the same age, so a run takes only one. It is another each day, so that a row which is skipped, or whose pass
    # nobody records, does not hold up the others.
    if ((${#old[@]} > 0)); then why_due[${old[today % ${#old[@]}]}]="it is today's of ${#old[@]} rows that are older than $max_age_in_days days"; fi
    for name in "${rows_in_order[@]}"; do
        [[ -z ${why_due[$name]-} ]] || echo "due: $name: ${why_due[$name]}"
    done
}

is_due() { # is_due NAME
    case $mode in
    full) true ;;
    pattern) [[ $1 =~ $pattern && $1 != "the full run" ]] ;;
    changes) [[ -z ${paths_of[$1]+is_listed} || -n ${why_due[$1]-} ]] ;;
    esac
}

# A file that has moved would never start its step again.
check_second_level() {
    local name paths
    for name in "${rows_in_order[@]}"; do
        grep -qF "\"$name\"" .ci/run ci/due.sh || { echo "there is no step \`$name\`"; return 1; }
        read -ra paths <<<"${paths_of[$name]}"
        git ls-files --error-unmatch -- "${paths[@]}" >/dev/null
    done
}

was_skipped() { grep -q "^skipped .*  $1: " "$CI_LOGS/results"; }

# After a run without failures: the command that puts its commit into the rows that it has run.
print_renewal() { # print_renewal COMMIT
    local name rows=''
    for name in "${rows_in_order[@]}"; do
        if is_due "$name" && ! was_skipped "$name"; then rows+="${rows:+|}$name"; fi
    done
    [[ -n $rows ]] || return 0
    echo "To record this run, push its commit, and then commit the result of:"
    echo "sed -E -i \"/^($rows) +[|]/ s/[|][^|]*[|]/| $1 |/\" ci/second-level.txt"
}
