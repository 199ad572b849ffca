"""Reads and verifies the audit log."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .results import AuditedAction, ChangeFeedPage, ProjectAuditEntry, WatchedChange
    from .service.checkpoints import checkpoint_audit_logs
    from .service.log import follow, is_deliberate_change, latest_changes
    from .service.rows import (
        attribute_to_trainers,
        event_to_row,
        latest_outcomes,
        registry_entry_to_row,
    )
else:
    __getattr__, __dir__ = lazy_exports(__name__)
