"""The entry point of `python -m cluster_topk`."""

import os
import sys

from ._commands.main import main

if __name__ == "__main__":
    # The commands time our kernels against `torch.topk`, which `import torch` would patch if this variable asked it to.
    variable = os.environ.pop("CLUSTER_TOPK", "")
    sys.exit(main(cluster_topk_variable=variable))
