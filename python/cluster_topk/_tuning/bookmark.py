"""Saves the progress of `tune --again`. The tuning table cannot, because an entry does not say which run wrote it."""

import hashlib
from contextlib import suppress
from pathlib import Path


class Bookmark:
    """Counts the calls that a run has retuned, fully or until their time ran out, in a file next to the table.

    A complete run removes the file. Its name contains a hash of `repr(calls)`, so that different commands can share a
    table. Renaming `_Call`, `Case` or one of their fields changes that hash, and makes an interrupted run start over.
    """

    def __init__(self, table: str, calls: object) -> None:
        self.path = Path(f"{table}.again-{hashlib.sha256(repr(calls).encode()).hexdigest()[:8]}")
        self.retuned_calls = 0
        # If the file is missing or truncated, the run starts over.
        with suppress(FileNotFoundError, ValueError):
            self.retuned_calls = int(self.path.read_text())

    def advance(self, retuned_calls: int) -> None:
        if retuned_calls > self.retuned_calls:
            self.path.write_text(f"{retuned_calls}\n")
            self.retuned_calls = retuned_calls

    def remove(self) -> None:
        self.path.unlink(missing_ok=True)
