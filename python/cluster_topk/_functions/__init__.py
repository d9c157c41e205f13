"""The public functions, one job to a file, and the checks of their arguments."""
