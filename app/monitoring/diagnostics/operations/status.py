"""Operations for platform status, health checks, logs and next-step suggestions."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.errors import usage
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.diagnostics.results.status import (
    DoctorFinding,
    LogEntry,
    NextStep,
    ProcessStatus,
)
from tondo.app.monitoring.diagnostics.service.doctor import run_doctor_checks
from tondo.app.monitoring.diagnostics.service.logs import logs
from tondo.app.monitoring.diagnostics.service.next_step import next_command
from tondo.app.monitoring.diagnostics.service.project_status import to_doctor_findings, visible_rows
from tondo.app.monitoring.diagnostics.service.status import status as processes
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    Duration,
    Option,
    doc,
)
from tondo.app.operations.reading import (
    name_data,
    returns_data,
)
from tondo.features.durations import parse_duration


@operation("GET", "/status", Role.VIEWER, Scope.CHOSEN, python="status()")
def status(platform: Platform, who: Identity) -> list[ProcessStatus]:
    """Returns the desired and actual state of each process that the caller may view."""
    return [row.data() for row in visible_rows(platform, who, processes(platform))]


@operation("GET", "/findings", Role.VIEWER, Scope.CHOSEN, python="doctor()")
def doctor(platform: Platform, who: Identity) -> list[DoctorFinding]:
    """Checks the installation and suggests fixes. Members see only their projects' checks."""
    if who.may(Role.OPERATOR, ALL_PROJECTS):
        return [finding.data() for finding in run_doctor_checks(platform)]
    from tondo.app.monitoring.diagnostics.operations.overview import (
        attention_items,  # a slow import that `status` does not need
    )

    rows = visible_rows(platform, who, processes(platform))
    return [finding.data() for finding in to_doctor_findings(rows, attention_items(platform, who))]


@operation("GET", "/next", Role.VIEWER, Scope.CHOSEN, python="next_command()")
def next_step(platform: Platform, who: Identity) -> NextStep:
    """Suggests the next command to run to serve a model, or an empty string if none applies."""
    return {"command": next_command(platform, who) or ""}


@operation("GET", "/logs", Role.VIEWER, Scope.CHOSEN, python="logs(request_id=request, since)")
@returns_data("inspect")
def read_logs(
    platform: Platform,
    who: Identity,
    request: Annotated[
        str, doc("Only this request's log lines and predictions."), Option(metavar="ID")
    ] = "",
    since: Annotated[Duration, doc("How far back to look, such as `2h` or `7d`.")] = "1d",
) -> list[LogEntry]:
    """Returns log entries from all processes, oldest first, optionally for one request.

    Members see only the entries for their projects' models, feature services and streams.
    """
    with usage():
        start = platform.clock.now() - parse_duration(since)
    entries = logs(platform, who, request, start)
    models = {each["about"]["model"] for each in entries if each["source"] == "prediction log"}
    for model in models or {""}:
        name_data(platform, model, "prediction log")
    return entries
