"""Older pickles look here for functions of `_functions/prepare.py`. `_functions/pickles.py` adds them on import."""
