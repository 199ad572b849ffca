"""Diagnostics: the status of the platform, its logs, and the next step."""

from __future__ import annotations

from tondo.app.access.roles import Role
from tondo.app.errors import usage
from tondo.app.lifecycle.doctor import examine
from tondo.app.lifecycle.logs import logs
from tondo.app.lifecycle.next_step import next_command
from tondo.app.lifecycle.status import status as processes
from tondo.app.operations.declaring import operation
from tondo.app.operations.permissions import Data
from tondo.app.platform.compose import Platform
from tondo.app.times import read_duration


@operation("GET", "/status", Role.VIEWER)
def status(platform: Platform) -> list[Data]:
    """What should run, what runs, and why they differ."""
    return [row.data() for row in processes(platform)]


@operation("GET", "/findings", Role.OPERATOR)
def doctor(platform: Platform) -> list[Data]:
    """Checks the installation and suggests fixes."""
    return [finding.data() for finding in examine(platform)]


@operation("GET", "/next", Role.VIEWER)
def next_step(platform: Platform) -> Data:
    """The next command on the way from data to a prediction; empty if there is none."""
    return {"command": next_command(platform) or ""}


@operation("GET", "/logs", Role.OPERATOR)
def read_logs(platform: Platform, request: str = "", since: str = "1d") -> list[Data]:
    """What all processes have logged, the oldest first, or all that is known of a request."""
    with usage():
        start = platform.clock.now() - read_duration(since)
    return logs(platform, request, start)
