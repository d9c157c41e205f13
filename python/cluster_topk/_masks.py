"""Older pickles look here for functions of `_functions/masks.py`. `_functions/pickles.py` adds them on import."""
