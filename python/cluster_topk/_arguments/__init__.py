"""Checks and converts the arguments of a call, for every dispatch path and every framework."""
