"""Runs Python in a child process."""

import os
import subprocess
import sys


def python(*arguments, **variables):
    """Runs Python with `arguments` and extra environment `variables`, and returns the completed process.

    The child can import the same modules as the tests.
    """
    variables = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path), **variables}
    return subprocess.run([sys.executable, *arguments], env=variables, capture_output=True, text=True, check=False)


def run(program, **variables):
    """Runs the source text `program` in a child process, asserts that it succeeds, and returns its output."""
    done = python("-c", program, **variables)
    assert done.returncode == 0, done.stderr
    return done.stdout
