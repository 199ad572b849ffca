"""The Python API for the platform's status, logs and SLOs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.arguments import Length, length_text
from tondo.app.client.calls import Calls
from tondo.app.client.display import Listing, as_result
from tondo.features.system.lazy import lazy_module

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
    status_operations = lazy_module("tondo.app.diagnostics.operations.status")
    overview_operations = lazy_module("tondo.app.diagnostics.operations.overview")


class DiagnosticMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for the platform's status, logs and SLOs."""

    def status(self) -> Listing[ProcessStatus]:
        """What should run, what runs, and why they differ."""
        return Listing(self._do(status_operations.status))

    def home(self) -> PlatformOverview:
        """What needs attention, service levels, traffic and stream lag."""
        return as_result(self._do(overview_operations.home))

    def doctor(self) -> Listing[DoctorFinding]:
        """Checks the installation and suggests fixes."""
        return Listing(self._do(status_operations.doctor))

    def slo(self, project: str = "") -> Listing[DeploymentSlo]:
        """What each deployment promises, what was measured, and the error budget left."""
        return Listing(self._do(overview_operations.slo, project=project))

    def logs(self, request_id: str = "", since: Length = "1d") -> Listing[LogEntry]:
        """What all processes have logged, the oldest first, or all that is known of a request."""
        return Listing(
            self._do(status_operations.read_logs, request=request_id, since=length_text(since))
        )

    def next(self) -> NextStep:
        """The next ``command`` on the way from data to a prediction; empty if there is none."""
        return as_result(self._do(status_operations.next_step))
