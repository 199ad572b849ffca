"""Authenticates control API callers and resolves their roles."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from tondo.app.access.roles import ALL_PROJECTS, KEY_PREFIX, ROLES, Identity, Role
from tondo.app.access.single_sign_on import SingleSignOn, report_missing_groups
from tondo.app.catalog.served_models import project_specs
from tondo.app.catalog.specs import ProjectSpec
from tondo.app.installation.compose import Platform
from tondo.app.installation.jobs.submitters import (
    AUTOMATION_PREFIXES,
    TOKEN_PREFIX,
    DelegatedIdentity,
    verify_token,
)
from tondo.serving.errors import Unauthorized

LOCAL_IDENTITY = Identity("local", {ALL_PROJECTS: Role.OPERATOR})
"""The identity of every caller when access control is off, which is allowed only on loopback."""
_GROUP_PREFIX = "group:"
_RESERVED_NAMES = frozenset({"control", "root", "run", "unknown"})
"""Audit log actor names that are reserved for the platform and its system users."""
_ALL_USERS = "*"
"""The wildcard for all signed-in users."""


class Callers:
    """Authenticates callers by API key, single sign-on token or job token."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._settings = platform.settings.sign_on
        has_provider = bool(self._settings.issuer)
        self._sign_on = SingleSignOn(self._settings, platform.clock) if has_provider else None

    @property
    def is_auth_disabled(self) -> bool:
        """Whether access control is off, which gives every local user full access."""
        return self._platform.settings.http.auth == "off"

    def authenticate_key(self, authorization: str) -> Identity | None:
        """Authenticates an API key or job token.

        Returns None if the token should be tried as a single sign-on token instead. Raises
        Unauthorized if it is missing or invalid.
        """
        if self.is_auth_disabled:
            return LOCAL_IDENTITY
        token = _bearer_token(authorization)
        if not token:
            raise Unauthorized("the request has no API key", _API_KEY_HINT)
        if token.startswith(TOKEN_PREFIX):
            return self.authenticate_job(token)
        key = self._platform.keys().find(token)
        if key is None and self._sign_on is None:
            raise Unauthorized("the request has no valid API key", _API_KEY_HINT)
        return None if key is None else key.identity

    def authenticate_sign_on(self, authorization: str) -> Identity:
        """Authenticates a single sign-on token, contacting the provider if necessary.

        Raises Unauthorized if the token is invalid, and Unavailable if the provider is unreachable.
        """
        assert self._sign_on is not None
        user = self._sign_on.authenticate_user(_bearer_token(authorization))
        if set(user.name) & set(":/ ") or user.name in _RESERVED_NAMES:
            raise Unauthorized(
                f"user name {user.name!r} is reserved or contains a colon, slash or space",
                "Set sign_on.name_claim to a claim that contains an email address or user name.",
            )
        groups = tuple(user.groups)
        roles = self._resolve_roles(user.name, groups)
        if user.has_unlisted_groups:
            report_missing_groups(user.name, has_roles=bool(roles))
        return DelegatedIdentity(user.name, roles, groups=groups)

    def authenticate_job(self, token: str) -> Identity:
        """Authenticates a job token as the job's submitter, with their current roles.

        Jobs started by a schedule or rule get the developer role in their project. Raises
        Unauthorized if the token or the submitter's key is no longer valid.
        """
        submitter = verify_token(self._platform.home, token)
        name, roles = submitter.name, dict[str, Role]()
        if name.startswith(KEY_PREFIX):
            keys = {(k.identity.name, k.created_at): k for k in self._platform.keys().list()}
            if (key := keys.get((name, submitter.key_created_at or 0))) is None:
                message = f"this job acts as {name}, which was revoked or has expired"
                raise Unauthorized(message, "Submit the job again with a valid key.")
            roles |= key.identity.roles
        elif name.startswith(AUTOMATION_PREFIXES):
            roles[submitter.project] = Role.DEVELOPER
        else:
            roles = self._resolve_roles(name, submitter.groups)
        return DelegatedIdentity(name, roles, groups=submitter.groups, job=submitter.job)

    def _resolve_roles(self, name: str, groups: Collection[str]) -> dict[str, Role]:
        names = {name, *(f"{_GROUP_PREFIX}{group}" for group in groups)}
        with self._platform.catalog() as catalog:
            projects = project_specs(catalog.resources("Project"))
        roles = resolve_project_roles(names, projects)
        if names & _split_names(self._settings.operators):
            roles[ALL_PROJECTS] = Role.OPERATOR
        elif (names | {_ALL_USERS}) & _split_names(self._settings.viewers):
            roles[ALL_PROJECTS] = Role.VIEWER
        return roles


def resolve_project_roles(
    names: Collection[str], projects: Mapping[str, ProjectSpec]
) -> dict[str, Role]:
    """Maps each project to the highest role granted to any user or group in ``names``."""
    project_roles = {
        project: [ROLES[role] for name, role in spec.members.items() if name in names]
        for project, spec in projects.items()
    }
    return {project: max(roles) for project, roles in project_roles.items() if roles}


def _bearer_token(authorization: str) -> str:
    scheme, _, token = authorization.partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""


def _split_names(names: str) -> set[str]:
    return {name.strip() for name in names.split(",") if name.strip()}


_API_KEY_HINT = "Send the header Authorization: Bearer <key>. Ask a project owner for an API key."
