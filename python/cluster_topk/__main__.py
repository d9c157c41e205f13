"""`python -m cluster_topk`."""

import os
import sys

from ._commands.main import main

if __name__ == "__main__":
    # The commands time us beside `torch.topk`, which must be torch's own.
    variable = os.environ.pop("CLUSTER_TOPK", "")
    sys.exit(main(variable=variable))
