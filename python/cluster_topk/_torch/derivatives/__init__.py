"""The nodes in autograd's graph, which the gradient and operator paths share."""
