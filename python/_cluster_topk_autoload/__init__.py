"""The entry point in `torch.backends`, which every `import torch` calls.

It lies outside the package `cluster_topk`, whose import would cost time and could fail.
"""

import os


def autoload() -> None:
    """Patches `torch.topk` if `CLUSTER_TOPK` lists the part `topk`."""
    if "topk" not in map(str.strip, os.environ.get("CLUSTER_TOPK", "").split(",")):
        return
    try:
        from cluster_topk.integrations.torch import patch

        patch()
    # torch's import would end with it.
    except Exception as error:
        import logging

        logging.getLogger("cluster_topk").warning("cluster_topk: torch.topk is left as it is: %r", error)
