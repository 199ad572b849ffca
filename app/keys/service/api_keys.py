"""Creates, lists and revokes API keys, and audits the changes."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.app.access.keys import Key
from tondo.app.control.service import KEY_KIND
from tondo.app.installation.audit_log.record import audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.keys.results import ListedApiKey
from tondo.app.times import format_time
from tondo.serving.web.project_keys import display_patterns


def create_key(
    platform: Platform,
    name: str,
    only: Sequence[str] = (),
    length: int | None = None,
    role: str = "",
    projects: Sequence[str] = (),
) -> str:
    """Creates an API key and returns its secret, which is not stored; see ``KeyFile.create``."""
    details = f"{role} of {', '.join(projects) or 'all projects'}" if role else ", ".join(only)
    with audit_attempt(platform, KEY_KIND, name, "grant", details):
        return platform.keys().create(name, only, length, role, projects)


def active_keys(platform: Platform) -> list[ListedApiKey]:
    """Lists the active keys without their secrets, omitting empty fields."""
    return [_key_row(key) for key in platform.keys().list()]


def _key_row(key: Key) -> ListedApiKey:
    row: ListedApiKey = {
        "name": key.name,
        "sha256": key.sha256,
        "project": key.project,
        "createdAt": format_time(key.created_at),
    }
    if not key.project:
        del row["project"]
    if key.only:
        row["only"] = list(display_patterns(key.only))
    if key.role:
        row["role"] = key.role
    if key.projects:
        row["projects"] = list(key.projects)
    if key.expires_at:
        row["expiresAt"] = format_time(key.expires_at)
    return row


def revoke_key(platform: Platform, name: str) -> None:
    """Revokes an API key; see ``KeyFile.revoke``."""
    with audit_attempt(platform, KEY_KIND, name, "revoke"):
        platform.keys().revoke(name)
