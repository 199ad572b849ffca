"""The model registry: model versions, their lineage and their aliases."""

from tondo.training.gallery.audit import AuditEntry
from tondo.training.gallery.history import alias_at, aliases_of, reasons_to_keep
from tondo.training.gallery.model_version import (
    AliasMove,
    Lineage,
    Metric,
    ModelVersion,
    check_not_pruned,
    from_data,
    move_from_data,
    read_reference,
    to_data,
)
from tondo.training.gallery.port import Audit, Gallery
from tondo.training.gallery.search import Condition, Search, having
from tondo.training.gallery.sql import MemoryGallery, SqlGallery

__all__ = [
    "AliasMove",
    "Audit",
    "AuditEntry",
    "Condition",
    "Gallery",
    "Lineage",
    "MemoryGallery",
    "Metric",
    "ModelVersion",
    "Search",
    "SqlGallery",
    "alias_at",
    "aliases_of",
    "check_not_pruned",
    "from_data",
    "having",
    "move_from_data",
    "read_reference",
    "reasons_to_keep",
    "to_data",
]
