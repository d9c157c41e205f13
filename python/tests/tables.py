"""What the tests of tuning share."""

import io
import json
import sys

import emulated
import pytest

from cluster_topk import plan, tuning
from cluster_topk._tuning import tune

# The command then times only the planner's choice.
HURRIED = "--processes", "1", "--seconds", "0"
FOLLOWED = "the tuning table leaves the choice to the planner"


@pytest.fixture(name="file")
def table_file(tmp_path, monkeypatch):
    """The path of a table that is still missing. The command uses the emulated GPU, which has dictated times."""
    monkeypatch.setenv("EMULATED_TIMES", "serving_32_t512/1=5 *=10")
    monkeypatch.setitem(sys.modules, "cupy", emulated)
    monkeypatch.setattr(tune, "_torch", lambda: None)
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
