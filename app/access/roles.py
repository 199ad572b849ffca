"""Who makes a call, and which role they have in each project."""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from enum import IntEnum

EVERYWHERE = "*"
"""Stands for all projects, those to come included."""
PROJECT_HEADER = "tondo-project"
"""The header of requests to the control API with the project that the caller works in."""
KEY = "key:"
"""How the name of an identity begins that is an API key."""


class Role(IntEnum):
    """What a caller may do; each role includes those before it."""

    VIEWER = 1
    DEVELOPER = 2
    OWNER = 3
    OPERATOR = 4

    @property
    def word(self) -> str:
        """As people write it."""
        return self.name.lower()


ROLES: Mapping[str, Role] = {role.word: role for role in Role}


@dataclass(frozen=True, slots=True)
class Identity:
    """A person or service key, with a role for each project or ``EVERYWHERE``.

    ``project`` is the one that they work in, whose names come first.
    """

    name: str
    roles: Mapping[str, Role]
    project: str = ""

    def may(self, role: Role, project: str) -> bool:
        """Whether the role in a project is this one or a higher one."""
        return max(self.roles.get(project, 0), self.roles.get(EVERYWHERE, 0)) >= role

    def role_in(self, project: str) -> Role | None:
        """The highest role in a project, or None without access to it."""
        roles = (self.roles[each] for each in (project, EVERYWHERE) if each in self.roles)
        return max(roles, default=None)

    def may_somewhere(self, role: Role) -> bool:
        """Whether any project has been given this role or a higher one."""
        return any(other >= role for other in self.roles.values())


caller: ContextVar[Identity | None] = ContextVar("tondo_caller", default=None)
"""Whose call this is, in a process that works for others."""
