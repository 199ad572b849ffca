"""Flags that describe how this process was started."""

from __future__ import annotations

BACKGROUND_FLAG = "--background"
"""A leading CLI flag that makes transient errors exit with ``EX_TEMPFAIL``."""

is_command = False
"""Whether this process is the ``tondo`` CLI rather than a program that imports Tondo."""
is_background = False
"""Whether the control loop started this command as a job."""
