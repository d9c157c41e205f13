#!/usr/bin/env bash
# unless-logged.sh LOG PROGRAM [ARGUMENT...]: cargo's runner of test programs. It leaves out one that LOG, the output of an earlier
# `cargo test`, names. A program's name has the hash of its build, so no other program is taken for it.
set -euo pipefail
if grep -qF "/${2##*/})" "$1"; then
    echo "It has run already."
else
    exec "${@:2}"
fi
