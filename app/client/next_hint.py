"""Suggests the next command at the end of a command's output."""

from __future__ import annotations

import sys

from tondo.app.client.session import current_client
from tondo.app.errors import TondoError
from tondo.app.terminal.output import note


def show_next() -> None:
    """Suggests the next command, on a terminal only."""
    if not sys.stderr.isatty():
        return
    try:
        command = current_client().next_command()["command"]
    except TondoError:  # the command itself is done, and this is only advice
        return
    if command:
        note(f"Next: {command}")
