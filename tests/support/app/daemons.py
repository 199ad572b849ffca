"""Runs commands as a daemon would."""

import shlex
import sys

_DETACH = """
import os, sys
parent = os.getpid()
if not os.fork():
    os.setsid()
    while os.getppid() == parent:
        os.sched_yield()
    os.execve("/bin/sh", ["sh", "-c", sys.argv[1]], {"HOME": os.environ["HOME"]})
"""


def as_daemon(commands: str) -> str:
    """A command line that runs them without its environment, parent or session, and waits."""
    return f"{shlex.join([sys.executable, '-c', _DETACH, commands])} 2>&1 | cat"
