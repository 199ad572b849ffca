"""Flags that describe how this process was started."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext

from tondo.features.system.fast_imports import fast_imports

BACKGROUND_FLAG = "--background"
"""A leading CLI flag that makes transient errors exit with ``EX_TEMPFAIL``."""

is_command = False
"""Whether this process is the ``tondo`` CLI rather than a program that imports Tondo."""
is_background = False
"""Whether the control loop started this command as a job."""


def fast_command_imports() -> AbstractContextManager[None]:
    """Applies ``fast_imports`` to a command that mostly imports, if it has its own process."""
    return fast_imports() if is_command else nullcontext()
