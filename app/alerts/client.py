"""The Python API for alerts."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.arguments import DurationLike, format_duration_arg
from tondo.app.client.calls import OperationClient
from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.client.objects import object_address

if TYPE_CHECKING:
    from tondo.app.alerts import operations
    from tondo.app.alerts.results import (
        ListedAlert,
        SilencedResource,
    )
    from tondo.features.definitions.views import Definition
    from tondo.training.canvas import CanvasModel
else:
    operations = lazy_operations("tondo.app.alerts.operations")


class AlertMethods(OperationClient):
    """Alert methods shared by ``Store`` and ``Remote``."""

    def alerts(self) -> Listing[ListedAlert]:
        """Returns the alerts from the last 30 days, newest first."""
        return Listing(self._run_operation(operations.alerts))

    def silence(
        self, resource: str | Definition | CanvasModel, length: DurationLike, reason: str = ""
    ) -> SilencedResource:
        """Silences a resource's alerts temporarily.

        Args:
            resource: The resource as ``Kind/name``, such as ``Deployment/eta``.
            length: How long to silence it, such as ``2h``. Pass ``0s`` to remove the silence.
            reason: The reason, recorded in the audit log.
        """
        resource = object_address(resource)
        request = {"resource": resource, "for": format_duration_arg(length), "reason": reason}
        return as_result(self._run_operation(operations.silence, request=request))

    def test_alerts(self) -> None:
        """Sends a test alert to all receivers."""
        self._run_operation(operations.test_alerts)
