"""The autograd functions and derivative formulas that the gradient and operator paths share."""
