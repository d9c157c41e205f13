"""Python in a process of its own."""

import os
import subprocess
import sys


def python(*arguments, **variables):
    """Runs it to its end, with the modules that the tests can import, and with further environment variables."""
    variables = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path), **variables}
    return subprocess.run([sys.executable, *arguments], env=variables, capture_output=True, text=True, check=False)


def run(program, **variables):
    """What a program prints. It must succeed."""
    done = python("-c", program, **variables)
    assert done.returncode == 0, done.stderr
    return done.stdout
