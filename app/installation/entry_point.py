"""Flags that describe how this process was started."""

from __future__ import annotations

BACKGROUND = "--background"
"""As the first argument, makes a command exit with ``EX_TEMPFAIL`` after a transient error."""

is_command = False
"""Whether this process is the ``tondo`` CLI rather than a program that imports Tondo."""
is_background = False
"""Whether the control loop started this command as a job."""
