"""Creates, lists and revokes API keys, and audits the changes."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.app.access.keys import CONTROL_API_PATTERN, Key
from tondo.app.access.roles import ALL_PROJECTS
from tondo.app.control.service import KEY_KIND
from tondo.app.governance.keys.results import ListedApiKey
from tondo.app.installation.audit_log.record import audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.times import format_time
from tondo.serving.web.project_keys import NO_PROJECT, display_patterns, stored_patterns


def create_key(
    platform: Platform,
    name: str,
    only: Sequence[str] = (),
    length: int | None = None,
    role: str = "",
    projects: Sequence[str] = (),
) -> tuple[str, str]:
    """Creates an API key, and returns its secret and what it reaches; see ``KeyFile.create``."""
    key = Key(name, "", 0, stored_patterns(name, only, projects), None, role, tuple(projects))
    with audit_attempt(platform, KEY_KIND, name, "grant", reach := describe_reach(key)):
        return platform.keys().create(name, only, length, role, projects), reach


def describe_reach(key: Key) -> str:
    """Says what a key reaches, such as ``viewer of shop`` or ``models/fraud in shop``."""
    scope, parts = key.scope, []
    if roles := key.identity.roles:
        projects = "all projects" if ALL_PROJECTS in roles else ", ".join(roles)
        parts.append(f"{max(roles.values()).word} of {projects}")
    if patterns := ", ".join(each for each in scope.patterns if each != CONTROL_API_PATTERN):
        if NO_PROJECT in scope.projects:
            parts.append(f"{patterns} in no project, only at tondo serve FILE")
        else:
            parts.append(f"{patterns} in {', '.join(scope.projects) or 'all projects'}")
    return "; ".join(parts) or "all models, features and sources in all projects, and the gateway"


def active_keys(platform: MetadataStores) -> list[ListedApiKey]:
    """Lists the active keys without their secrets, omitting empty fields."""
    return [_key_row(key) for key in platform.keys().list()]


def _key_row(key: Key) -> ListedApiKey:
    row: ListedApiKey = {
        "name": key.name,
        "sha256": key.sha256,
        "project": key.project,
        "createdAt": format_time(key.created_at),
        "reach": describe_reach(key),
    }
    if not key.project:
        del row["project"]
    if key.only:
        row["only"] = list(display_patterns(key.only))
    if key.role:
        row["role"] = key.role
    if any(key.projects):
        row["projects"] = list(key.projects)
    if key.expires_at:
        row["expiresAt"] = format_time(key.expires_at)
    return row


def revoke_key(platform: Platform, name: str) -> None:
    """Revokes an API key; see ``KeyFile.revoke``."""
    with audit_attempt(platform, KEY_KIND, name, "revoke"):
        platform.keys().revoke(name)
