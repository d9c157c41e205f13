"""The commands of `python -m cluster_topk`. Only `__main__` imports them.

| file | subject |
| --- | --- |
| `main.py` | the command line, and the report that it prints |
| `check.py` | the checks of top-k selection, and the order in which all checks run |
| `servers.py` | the checks of the calls that the adapters make in SGLang and vLLM |
| `rows.py` | the checks of `merge`, `sparsify` and `pack_mask` |
| `timing.py` | the benchmark against `torch.topk` |

A *case* describes the input of a call. The native module's `trial` functions run a case, on a GPU or on the CPU
engine, and read its fields by name. A *check* runs a case and compares the result with a reference.
"""
