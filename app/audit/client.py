"""The Python API for the audit log."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

from tondo.app.client.arguments import DurationLike, format_since_arg
from tondo.app.client.calls import OperationClient
from tondo.app.client.display import Listing
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.client.objects import object_address

if TYPE_CHECKING:
    from tondo.app.audit import operations
    from tondo.app.audit.results import AuditLogEntry, AuditLogVerification
    from tondo.features.definitions.views import Definition
    from tondo.training.canvas import CanvasModel
else:
    operations = lazy_operations("tondo.app.audit.operations")


class AuditMethods(OperationClient):
    """Audit log methods shared by ``Store`` and ``Remote``."""

    def audit(
        self,
        of: str | Definition | CanvasModel = "",
        actor: str = "",
        since: datetime | DurationLike = "",
    ) -> Listing[AuditLogEntry]:
        """Lists changes to resources and model versions, oldest first.

        Args:
            of: Only list changes to this subject: a resource kind, ``Kind/name``, a model family,
                ``family:version`` or ``family@alias``.
            actor: Only list changes by this user.
            since: A start time, or a duration such as ``7d`` for the last week.
        """
        of = object_address(of)
        return Listing(
            self._run_operation(operations.audit, of=of, actor=actor, since=format_since_arg(since))
        )

    def audit_reads(
        self,
        of: str | Definition | CanvasModel = "",
        actor: str = "",
        since: datetime | DurationLike = "",
    ) -> Listing[AuditLogEntry]:
        """Lists who joined, looked up, exported or downloaded which data, oldest first.

        Args:
            of: Only list reads of this subject, such as ``FeatureView/spending`` or a model.
            actor: Only list reads by this user.
            since: A start time, or a duration such as ``7d`` for the last week.
        """
        of, start = object_address(of), format_since_arg(since)
        return Listing(self._run_operation(operations.audit_reads, of=of, actor=actor, since=start))

    def verify_audit(self) -> Listing[AuditLogVerification]:
        """Checks every audit log for tampering. ``problem`` is empty for an intact log."""
        return Listing(self._run_operation(operations.verify_audit))
