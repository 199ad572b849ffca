"""Suggests the next command at the end of a command's output."""

from __future__ import annotations

import sys

from tondo.app.client.session import current_client
from tondo.app.errors import TondoError
from tondo.app.terminal.findings import print_findings
from tondo.app.terminal.output import print_note


def suggest_next_command() -> None:
    """Prints a suggested next command if stderr is a terminal."""
    if not sys.stderr.isatty():
        return
    print_findings()
    try:
        command = current_client().next_command()["command"]
    except TondoError:  # a failed suggestion must not fail the command
        return
    if command:
        print_note(f"Next: {command}")
