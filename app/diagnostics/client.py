"""The Python API for the platform's status, logs and SLOs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.arguments import DurationLike, format_duration_arg
from tondo.app.client.calls import OperationClient
from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations

if TYPE_CHECKING:
    from tondo.app.diagnostics.operations import overview as overview_operations
    from tondo.app.diagnostics.operations import status as status_operations
    from tondo.app.diagnostics.results.overview import DeploymentSlo, PlatformOverview
    from tondo.app.diagnostics.results.status import (
        DoctorFinding,
        LogEntry,
        NextStep,
        ProcessStatus,
    )
else:
    status_operations = lazy_operations("tondo.app.diagnostics.operations.status")
    overview_operations = lazy_operations("tondo.app.diagnostics.operations.overview")


class DiagnosticMethods(OperationClient):
    """Status, log and SLO methods shared by ``Store`` and ``Remote``."""

    def status(self) -> Listing[ProcessStatus]:
        """Returns the desired and actual state of each process and deployment.

        Where the two differ, the row includes the reason.
        """
        return Listing(self._run_operation(status_operations.status))

    def overview(self) -> PlatformOverview:
        """Returns the platform overview: open issues, service levels, traffic and stream lag."""
        return as_result(self._run_operation(overview_operations.home))

    def doctor(self) -> Listing[DoctorFinding]:
        """Checks the installation and suggests fixes."""
        return Listing(self._run_operation(status_operations.doctor))

    def slo(self, project: str = "") -> Listing[DeploymentSlo]:
        """Returns each deployment's SLOs, measured service levels and remaining error budget.

        Args:
            project: The project to report on. Defaults to all projects that you can view.
        """
        return Listing(self._run_operation(overview_operations.slo, project=project))

    def logs(self, request_id: str = "", since: DurationLike = "1d") -> Listing[LogEntry]:
        """Returns log entries from all processes, oldest first.

        Args:
            request_id: If set, return only this request's log lines and predictions.
            since: How far back to look, such as ``"2h"`` or ``"7d"``.
        """
        return Listing(
            self._run_operation(
                status_operations.read_logs, request=request_id, since=format_duration_arg(since)
            )
        )

    def next_command(self) -> NextStep:
        """Suggests the next step toward serving a model; ``command`` is empty if there is none."""
        return as_result(self._run_operation(status_operations.next_step))
