"""Handles the arguments and results of calls with tensors, for the gradient, operator and sharded paths."""
