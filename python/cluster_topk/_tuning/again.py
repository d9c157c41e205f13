"""How far a run of `tune --again` has come. The table cannot say: an entry does not tell which run has made it."""

import hashlib
from contextlib import suppress
from pathlib import Path


class Bookmark:
    """The number of calls whose classes have been begun anew, in a file beside the table until the run is complete.

    Each list of calls has its own file, so that commands that share a table do not disturb each other.
    """

    def __init__(self, table: str, calls: object) -> None:
        self.path = Path(f"{table}.again-{hashlib.sha256(repr(calls).encode()).hexdigest()[:8]}")
        self.begun = 0
        # A file that was cut short is no worse than none: the run starts over.
        with suppress(FileNotFoundError, ValueError):
            self.begun = int(self.path.read_text())

    def advance(self, begun: int) -> None:
        if begun > self.begun:
            self.path.write_text(f"{begun}\n")
            self.begun = begun

    def remove(self) -> None:
        self.path.unlink(missing_ok=True)
