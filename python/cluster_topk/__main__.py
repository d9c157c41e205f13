"""`python -m cluster_topk`."""

import os
import sys

from ._commands.main import main

if __name__ == "__main__":
    # The commands time our kernels against `torch.topk`, so `import torch` must not patch it.
    variable = os.environ.pop("CLUSTER_TOPK", "")
    sys.exit(main(cluster_topk_variable=variable))
