"""Registers the package's operators, such as `topk`, in `torch.ops.cluster_topk`, and its results, such as `TopK`.

The package's functions register them when they need to. Import this module to load a program that was exported with
them.
"""

from ._functions import operators as _operators  # noqa: F401
