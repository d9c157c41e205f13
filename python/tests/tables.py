"""Helpers for the tests of the tuner and its tables."""

import io
import itertools
import json
import os
import re
import sys
from typing import NamedTuple

import emulated
import pytest

from cluster_topk import plan, select, topk, tuning
from cluster_topk._tuning import tune

# Arguments that make the `tune` command time only the planner's choice.
HURRIED = "--processes", "1", "--seconds", "0"
# The text in a plan that shows that the table has an entry for the call, and that the entry keeps the planner's choice.
FOLLOWED = "the tuning table leaves the choice to the planner"
# The options of an indexer's call.
INDEXER = {"sorted": False, "values": False, "index_dtype": "int32"}


@pytest.fixture(name="file")
def table_file(tmp_path, monkeypatch):
    """Yields the path of a table that does not exist yet, and makes `tune` use the emulated GPU with fixed times."""
    monkeypatch.setenv("EMULATED_TIMES", "*=10")
    monkeypatch.setitem(sys.modules, "cupy", emulated)
    monkeypatch.setattr(tune, "_cuda_torch", lambda: None)
    yield tmp_path / "table.json"
    # The table outlives the block.
    with tuning(tmp_path / "empty.json"):
        pass


def entries(file):
    return json.loads(file.read_text())["entries"]


def rewrite(file, **fields):
    """Sets `fields` in every entry of the table `file`."""
    table = json.loads(file.read_text())
    file.write_text(json.dumps({**table, "entries": [{**entry, **fields} for entry in table["entries"]]}))


def planned(*arguments, **options):
    """Returns the plan of a call as text, without printing it."""
    return plan(*arguments, **options, file=io.StringIO())


def small_entry(file):
    """Tunes a small call, and returns its entry as a template, which has the right GPU and kernel build."""
    with tuning(file, seconds=0):
        select(emulated.full((1, 100), 0, "float32"), 5, sorted=False)
    return {**entries(file)[0], "untried": []}


def class_of(status):
    """Returns the fields of a table entry for the class of calls that a `_native.tuning_status` result names."""
    numbers = re.findall(r"(rows|length|k) (\d+) to (\d+)", status.class_name)
    ranges = {name: [int(least), int(most)] for name, least, most in numbers}
    lengths = re.search(r"\((\w+)\)", status.class_name)[1]
    order = "by_index" if "by_index" in status.class_name else "unsorted"
    return {**ranges, "lengths": lengths, "order": order, "options": status.options, "path": status.path}


class Rival(NamedTuple):
    """A launch of the serving kernel for keys of 32 bits."""

    family: str
    # The blocks of a row.
    width: int

    @property
    def name(self):
        return self.family if self.width == 1 else f"{self.family}-w{self.width}"

    @property
    def kernel(self):
        return self.family.replace("-t", "_32_t").replace("-", "_")

    @property
    def launch(self):
        """Its name in `EMULATED_TIMES`."""
        return f"{self.kernel}/{self.width}"


def rivals(rows, length, k, of_indexer=False):
    """Returns launches whose kernels the planner chooses neither for this call nor at the limits of its class.

    A test can therefore set the time of such a launch without affecting the planner's choice, however the cost model
    was fitted.
    """

    def with_ends(number):
        most = 1 << (number - 1).bit_length()
        return {most // 2 + 1, number, most}

    def chosen(rows, length, k):
        options = {"lengths": emulated.empty((rows,), "int32"), **INDEXER} if of_indexer else {}
        text = planned(emulated.empty((rows, length), "float32"), min(k, length), **options)
        return re.search(r"to select by (\S+);", text)[1]

    taken = {chosen(*size) for size in itertools.product(*map(with_ends, (rows, length, k)))}
    blocks = [Rival(f"serving-t{threads}", 1) for threads in (512, 1024, 256)]
    clusters = [Rival(f"serving-cluster-t{threads}", 2) for threads in (1024, 512, 256)]
    return [one for one in blocks + clusters if not any(name.startswith(one.family) for name in taken)]


def tune_for_a_rival(path):
    """Writes a table that names a rival for 50 of 600 keys, and prints its kernel. For a process of its own."""
    winner = rivals(1, 600, 50)[0]
    os.environ["EMULATED_TIMES"] = f"{winner.launch}=5 *=10"
    with tuning(path, seconds=250):
        topk(emulated.full((1, 600), 1, "float32"), 50)
    print(winner.kernel)
