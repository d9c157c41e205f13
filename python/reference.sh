#!/usr/bin/env bash
# reference.sh OUT: builds the reference of the installed package from its docstrings, as OUT/index.html.
# Needs pdoc and typing_extensions in that environment, whose `pdoc` and `python3` must be on the path.
# Fails on a warning, and on a public name without a text.
set -euo pipefail
[[ $# == 1 ]] || { echo "usage: $0 OUT" >&2; exit 2; }
mkdir -p "$1"
out=$(realpath "$1") work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Both programs would prefer a folder `cluster_topk` in the current one to the installed package.
cd "$work"

# pdoc succeeds in spite of warnings, and prints nothing else.
if ! PYTHONWARNINGS=default::UserWarning pdoc --no-show-source --output-directory "$out" cluster_topk >log 2>&1 || [[ -s log ]]; then
    cat log >&2
    exit 1
fi

python3 - "$out/cluster_topk.html" <<'PYTHON'
import re
import sys
from pathlib import Path

import cluster_topk

page = Path(sys.argv[1]).read_text("utf-8")
sections = dict(re.findall(r'<section id="(\w+)">(.*?)</section>', page, re.DOTALL))


def is_documented(name: str) -> bool:
    before_members = sections.get(name, "").partition(f'<div id="{name}.')[0]
    text = before_members.partition('<div class="docstring">')[2]
    # Python gives a named tuple without a docstring the list of its fields.
    return bool(text) and not text.startswith(f"<p>{name}(")


if lacking := [name for name in cluster_topk.__all__ if not is_documented(name)]:
    sys.exit(f"The reference has no text for: {', '.join(lacking)}")
PYTHON
