"""Times the variants of a call on the user's GPU, and stores the fastest in a tuning table.

A *variant* is a kernel with a launch configuration. The table has one entry for each *class* of similar calls. An
*indexer* is the top-k of a server's sparse attention. `docs/tuning.md` explains how the winner is chosen.

| file | subject |
| --- | --- |
| `tuner.py` | the interface that the native module calls, and the public context manager `tuning` |
| `tune.py` | the command `python -m cluster_topk tune` |
| `cases.py` | the calls that the command times |
| `bookmark.py` | the saved progress of `tune --again` |
| `indexer_orders.py` | the output orders of an indexer, which the adapters use too |
"""

from .tuner import tuning

# Existing pickles refer to `tuning` through this module.
__all__ = ["tuning"]
