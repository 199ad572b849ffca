"""Caller identities and their roles in each project."""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from enum import IntEnum

ALL_PROJECTS = "*"
"""The wildcard for all projects, including future ones."""
PROJECT_HEADER = "tondo-project"
"""The control API request header that carries the caller's current project."""
KEY_PREFIX = "key:"
"""The name prefix of API key identities."""


class Role(IntEnum):
    """A permission level. Each role includes all lower roles."""

    VIEWER = 1
    DEVELOPER = 2
    OWNER = 3
    OPERATOR = 4

    @property
    def word(self) -> str:
        """The role's lower-case name, as used in options and messages."""
        return self.name.lower()


ROLES: Mapping[str, Role] = {role.word: role for role in Role}


@dataclass(frozen=True, slots=True)
class Identity:
    """An authenticated user or API key and its roles.

    ``roles`` maps a project name, or ``ALL_PROJECTS``, to a role. ``project`` is the caller's
    current project, which is searched first when resolving names.
    """

    name: str
    roles: Mapping[str, Role]
    project: str = ""

    def may(self, role: Role, project: str) -> bool:
        """Checks whether the caller has at least ``role`` in ``project``."""
        return max(self.roles.get(project, 0), self.roles.get(ALL_PROJECTS, 0)) >= role

    def role_in(self, project: str) -> Role | None:
        """Returns the caller's highest role in a project, or None without access."""
        roles = (self.roles[scope] for scope in (project, ALL_PROJECTS) if scope in self.roles)
        return max(roles, default=None)

    def has_role_in_any_project(self, role: Role) -> bool:
        """Checks whether the caller has at least ``role`` in any project."""
        return any(granted_role >= role for granted_role in self.roles.values())


caller: ContextVar[Identity | None] = ContextVar("tondo_caller", default=None)
"""The identity of the current caller, in a process that acts on behalf of users."""
