"""The commands of `python -m cluster_topk`. They use the package, and no other part of it imports them."""
