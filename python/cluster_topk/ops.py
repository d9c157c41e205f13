"""Registers the package's operators in `torch.ops.cluster_topk`, along with result types such as `TopK`.

The package's functions do this themselves when they need to. Import this module before you load an exported program
that uses the operators, or to name an operator in the policy of a selective checkpoint.
"""

from ._functions import result_types as _result_types  # noqa: F401
