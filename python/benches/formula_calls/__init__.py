"""Each fused call with its formulas: what a user can write in a few lines of torch around our own `topk`."""
