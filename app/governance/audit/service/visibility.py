"""Filters the audit log to a caller's projects."""

from __future__ import annotations

import re
from copy import copy

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.ownership import OwnershipHistory
from tondo.app.catalog.run_status import family_from_run_id
from tondo.app.control.service import KEY_KIND
from tondo.app.governance.audit.results import AuditLogEntry
from tondo.app.installation.audit_log.entries import UNSUCCESSFUL_OUTCOMES
from tondo.app.installation.audit_log.record import MLFLOW_KIND
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.permissions import strip_suggestions
from tondo.app.times import parse_time
from tondo.serving.web.project_keys import project_of_key

_ACTOR_VISIBLE_PREFIXES = ("Job/", f"{KEY_KIND}/", "Prompt/", "Work/")
"""Subjects whose project may be unknown. Callers can always see their own entries for these."""
_REQUEST_SUBJECT = re.compile(r"Access/(?:/v1|/v2)/((?:models|features|sources)/[^/]+)")
"""Matches the subject of a rejected serving request, and captures the requested resource."""


def visible_entries(
    platform: MetadataStores, identity: Identity, entries: list[AuditLogEntry]
) -> list[AuditLogEntry]:
    """Filters audit entries to resources that belonged to the caller's projects when logged.

    Only owners see the entries for a project's keys. Operators see all entries.
    """
    if identity.may(Role.OPERATOR, ALL_PROJECTS):
        return entries
    with platform.catalog() as catalog:
        history = OwnershipHistory(catalog)
    # An earlier key with the same name may have been somebody else's.
    keys = (key for key in platform.keys().list() if key.identity.name == identity.name)
    key_created_at = next((key.created_at for key in keys), 0)

    def is_visible(entry: AuditLogEntry) -> bool:
        timestamp, subject = parse_time(entry["at"]), entry["subject"]
        if (
            subject.startswith(_ACTOR_VISIBLE_PREFIXES)
            and entry["actor"] == identity.name
            and timestamp >= key_created_at
        ):
            return True
        if request := _REQUEST_SUBJECT.match(subject):
            # Only for the project's own keys, so that other key names are not revealed.
            project = history.project_at(request[1], timestamp)
            is_project_key = entry["actor"].startswith(f"key:{project}/")
            return bool(project) and is_project_key and identity.may(Role.OWNER, project)
        project = _owning_project(history, subject, timestamp)
        role = Role.OWNER if subject.startswith(f"{KEY_KIND}/") else Role.VIEWER
        return bool(project) and identity.may(role, project)

    return [redact_entry(identity, entry) for entry in entries if is_visible(entry)]


def visible_reads(
    platform: MetadataStores, identity: Identity, entries: list[AuditLogEntry]
) -> list[AuditLogEntry]:
    """Filters reads to the data of the projects that the caller owns. Operators see all."""
    if not entries or identity.may(Role.OPERATOR, ALL_PROJECTS):
        return entries
    with platform.catalog() as catalog:
        history = OwnershipHistory(catalog)
    return [
        entry
        for entry in entries
        if (project := _owning_project(history, entry["subject"], parse_time(entry["at"])))
        and identity.may(Role.OWNER, project)
    ]


def redact_entry[Entry: AuditLogEntry](identity: Identity, row: Entry) -> Entry:
    """Redacts an entry's error message, which may mention projects hidden from the caller."""
    if row["outcome"] not in UNSUCCESSFUL_OUTCOMES or identity.may(Role.VIEWER, ALL_PROJECTS):
        return row
    redacted_row = copy(row)
    redacted_row["reason"] = (
        strip_suggestions(row["reason"]) if row["actor"] == identity.name else ""
    )
    return redacted_row


def _owning_project(history: OwnershipHistory, subject: str, timestamp: int) -> str:
    kind, slash, name = subject.partition("/")
    if not slash:  # family:version or family@alias
        return history.project_at(
            f"ModelFamily/{kind.partition('@')[0].partition(':')[0]}", timestamp
        )
    if kind == MLFLOW_KIND:
        return name.partition("/")[0]
    if kind in (KEY_KIND, "Prompt"):  # both are named PROJECT/NAME
        return project_of_key(name)
    project = history.project_at(subject, timestamp)
    if kind == "Run" and not project:
        return history.project_at(f"ModelFamily/{family_from_run_id(name)}", timestamp)
    return project
