"""The Python API for the audit log."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

from tondo.app.client.arguments import Length, since_text
from tondo.app.client.calls import Calls
from tondo.app.client.display import Listing
from tondo.features.system.lazy import lazy_module

if TYPE_CHECKING:
    from tondo.app.audit import operations
    from tondo.app.audit.results import AuditLogEntry, AuditLogVerification
else:
    operations = lazy_module("tondo.app.audit.operations")


class AuditMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for the audit log."""

    def audit(
        self, of: str = "", actor: str = "", since: datetime | Length = ""
    ) -> Listing[AuditLogEntry]:
        """Who changed which resource or model version; ``since`` is a time, or ``7d`` for a week.

        ``of`` is a kind, ``Kind/name``, a model family, ``family:version`` or ``family@alias``.
        """
        return Listing(self._do(operations.audit, of=of, actor=actor, since=since_text(since)))

    def verify_audit(self) -> Listing[AuditLogVerification]:
        """Checks every audit log; ``problem`` is empty if one is intact."""
        return Listing(self._do(operations.verify_audit))
