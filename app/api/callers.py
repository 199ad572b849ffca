"""Finds out who calls the control API, and their roles."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from tondo.app.access.roles import EVERYWHERE, KEY, ROLES, Identity, Role
from tondo.app.access.single_sign_on import SingleSignOn, report_unlisted_groups
from tondo.app.catalog.served_models import projects_in
from tondo.app.catalog.specs import ProjectSpec
from tondo.app.installation.compose import Platform
from tondo.app.installation.jobs.submitters import AUTOMATIONS, TOKEN_PREFIX, Delegate, verify_token
from tondo.serving.errors import Unauthorized

LOCAL = Identity("local", {EVERYWHERE: Role.OPERATOR})
"""Everybody, if access control is turned off; that is allowed on loopback only."""
_GROUP = "group:"
_RESERVED = frozenset({"control", "root", "run", "unknown"})
"""Names with which the platform and its own users are in the audit."""
_EVERYBODY = "*"
"""Stands for all who have signed in."""


class Callers:
    """Identifies callers by an API key, a token of single sign-on, or the token of a job."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._settings = platform.settings.sign_on
        has_provider = bool(self._settings.issuer)
        self._sign_on = SingleSignOn(self._settings, platform.clock) if has_provider else None

    @property
    def are_not_asked(self) -> bool:
        """Whether access control is off, so that everybody on this machine may do everything."""
        return self._platform.settings.http.auth == "off"

    def by_key(self, authorization: str) -> Identity | None:
        """Whose API key this ``Authorization`` header has, or None if it may be a person's token.

        Raises Unauthorized.
        """
        if self.are_not_asked:
            return LOCAL
        token = _token(authorization)
        if not token:
            raise Unauthorized("the request has no API key", _HINT)
        if token.startswith(TOKEN_PREFIX):
            return self.by_job(token)
        key = self._platform.keys().find(token)
        if key is None and self._sign_on is None:
            raise Unauthorized("the request has no valid API key", _HINT)
        return None if key is None else key.identity

    def by_sign_on(self, authorization: str) -> Identity:
        """Who has signed in with the token in this header, which may ask the provider.

        Raises Unauthorized and Unavailable.
        """
        assert self._sign_on is not None
        person = self._sign_on.person(_token(authorization))
        if set(person.name) & set(":/ ") or person.name in _RESERVED:
            raise Unauthorized(
                f"{person.name!r} could be taken for a group, a key or the platform itself",
                "Set sign_on.name_claim to a claim with e-mail addresses or plain names.",
            )
        groups = tuple(person.groups)
        roles = self._roles(person.name, groups)
        if person.has_unlisted_groups:
            report_unlisted_groups(person.name, has_roles=bool(roles))
        return Delegate(person.name, roles, groups=groups)

    def by_job(self, token: str) -> Identity:
        """The submitter of the job with this token, with the roles that they have now.

        Schedules and rules are developers of their project. Raises Unauthorized.
        """
        submitter = verify_token(self._platform.home, token)
        name, roles = submitter.name, dict[str, Role]()
        if name.startswith(KEY):
            keys = {(k.identity.name, k.created_at): k for k in self._platform.keys().list()}
            if (key := keys.get((name, submitter.key_created_at or 0))) is None:
                what = f"this job acts as {name}, which was revoked or has expired"
                raise Unauthorized(what, "Submit the job again with a valid key.")
            roles |= key.identity.roles
        elif name.startswith(AUTOMATIONS):
            roles[submitter.project] = Role.DEVELOPER
        else:
            roles = self._roles(name, submitter.groups)
        return Delegate(name, roles, groups=submitter.groups, job=submitter.job)

    def _roles(self, name: str, groups: Collection[str]) -> dict[str, Role]:
        names = {name, *(f"{_GROUP}{group}" for group in groups)}
        with self._platform.catalog() as catalog:
            projects = projects_in(catalog.resources("Project"))
        roles = roles_of(names, projects)
        if names & _listed(self._settings.operators):
            roles[EVERYWHERE] = Role.OPERATOR
        elif (names | {_EVERYBODY}) & _listed(self._settings.viewers):
            roles[EVERYWHERE] = Role.VIEWER
        return roles


def roles_of(names: Collection[str], projects: Mapping[str, ProjectSpec]) -> dict[str, Role]:
    """The highest role that any of the names has in each project."""
    found = {
        project: [ROLES[role] for name, role in spec.members.items() if name in names]
        for project, spec in projects.items()
    }
    return {project: max(roles) for project, roles in found.items() if roles}


def _token(authorization: str) -> str:
    scheme, _, token = authorization.partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""


def _listed(names: str) -> set[str]:
    return {name.strip() for name in names.split(",") if name.strip()}


_HINT = "Send Authorization: Bearer <key>. An owner of your project can give you one."
