"""Older pickles name this module. `_pickles.py` gives it the functions of `_functions/prepare.py`."""
