"""The entry point in `torch.backends`, which every `import torch` calls.

It lies outside the package `cluster_topk`, whose import would cost time and could fail.
"""

import os
import sys


def autoload() -> None:
    """Patches `torch.topk` if `CLUSTER_TOPK` lists the part `topk`, and shows torch to a package that came first."""
    # Another thread may still be importing that module, and then calls the function itself.
    if watch_torch := getattr(sys.modules.get("cluster_topk._ranks"), "watch_torch", None):
        watch_torch()
    if "topk" not in map(str.strip, os.environ.get("CLUSTER_TOPK", "").split(",")):
        return
    try:
        from cluster_topk.integrations.torch import patch

        patch()
    # torch's import would end with it.
    except Exception as error:
        import logging

        logging.getLogger("cluster_topk").warning("cluster_topk: torch.topk is left as it is: %r", error)
