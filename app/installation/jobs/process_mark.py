"""Marks a job's processes in a way that all their descendants inherit.

A daemon drops its environment, parent, session and open files, but keeps its resource limits. So
the mark is a particular value, too large to matter, of a limit that Linux does not enforce.
"""

from __future__ import annotations

import os
import resource
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from tondo.app.installation.operating_system import try_fix_limit

STARTUP_VARIABLE, OWN_STARTUP_VARIABLE = "BASH_ENV", "_TONDO_BASH_ENV"
MARK_SCRIPT = str(Path(__file__).with_name("mark.sh"))
_MARK = 8_796_093_017_771  # as in the script
_RLIMIT_LOCKS = 10
_MARKED_LIMITS = {resource.RLIMIT_RSS: _MARK * 1_024, _RLIMIT_LOCKS: _MARK}
"""The second is for machines that have lowered the first, as Slurm does."""


def marking_variables(environment: Mapping[str, str] = os.environ) -> dict[str, str]:
    """Returns the variables that mark a Ray job, and keep the environment's own startup file."""
    own_file = environment.get(STARTUP_VARIABLE, MARK_SCRIPT)
    own_variables = {} if own_file == MARK_SCRIPT else {OWN_STARTUP_VARIABLE: own_file}
    return {STARTUP_VARIABLE: MARK_SCRIPT, **own_variables}


def mark_this_process() -> None:
    """Marks this process and its future descendants, for good."""
    for kind, value in _MARKED_LIMITS.items():
        if try_fix_limit(kind, value):
            return


def is_marked() -> bool:
    """Returns whether this process descends from a job that has a submitter."""
    with suppress(ValueError):  # macOS lacks the second limit
        return any(resource.getrlimit(kind)[1] == value for kind, value in _MARKED_LIMITS.items())
    return False
