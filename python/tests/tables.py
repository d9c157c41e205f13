"""What the tests of tuning share."""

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

# The command then times only the planner's choice.
HURRIED = "--processes", "1", "--seconds", "0"
FOLLOWED = "the tuning table leaves the choice to the planner"
INDEXER = {"sorted": False, "values": False, "index_dtype": "int32"}


@pytest.fixture(name="file")
def table_file(tmp_path, monkeypatch):
    """The path of a table that is still missing. The command uses the emulated GPU, which has dictated times."""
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
    """Gives all entries these fields."""
    table = json.loads(file.read_text())
    file.write_text(json.dumps({**table, "entries": [{**entry, **fields} for entry in table["entries"]]}))


def planned(*arguments, **options):
    return plan(*arguments, **options, file=io.StringIO())


def small_entry(file):
    """Tunes a small call. Its entry has what makes another one count: the GPU, and the build of the kernels."""
    with tuning(file, seconds=0):
        select(emulated.full((1, 100), 0, "float32"), 5, sorted=False)
    return {**entries(file)[0], "untried": []}


def class_of(status):
    """The fields of an entry for the class that `_native.tuning_status` has named."""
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
    """Launches whose kernels the planner takes neither for this call nor at an end of its class.

    So a time that is dictated for one of them is never that of the planner's choice, whatever its coefficients.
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
