"""Chooses launches by timing them on the GPU at hand.

| file | subject |
| --- | --- |
| `tuner.py` | what the native module asks of a tuner, and the public `tuning` |
| `tune.py` | the command `python -m cluster_topk tune` |
| `cases.py` | the calls that it times |
| `again.py` | how far a run of `--again` has come |
| `torch_time.py` | the time of `torch.topk`, which it shows beside ours |
"""

from .tuner import tuning

# Pickles name it in this module.
__all__ = ["tuning"]
