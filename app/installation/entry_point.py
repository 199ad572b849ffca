"""What kind of process this is."""

from __future__ import annotations

BACKGROUND = "--background"
"""As the first argument, makes a command exit with ``EX_TEMPFAIL`` after a transient error."""

is_command = False
"""Whether ``tondo`` runs here, and not a program of the user's that imports it."""
is_background = False
"""Whether the control loop started this command as a job."""
