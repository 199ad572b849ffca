"""The scope of an API key: the names that it reaches, and the projects that they must belong to."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import lru_cache

NO_PROJECT = ""
"""The project of a key that was created in a home without projects. It reaches served files."""
_PATTERN_PREFIX = "own:"
"""The prefix of stored patterns that are limited to projects. Older releases then deny access."""


@dataclass(frozen=True, slots=True)
class KeyScope:
    """Patterns of ``KIND/NAME``, and the projects in which they apply. Empty means all of either.

    A key that is named ``PROJECT/NAME`` has ``short_names``: it may omit the project's prefix.
    """

    patterns: tuple[str, ...] = ()
    projects: tuple[str, ...] = ()
    short_names: bool = False

    @classmethod
    def of(cls, name: str, only: Sequence[str], projects: Sequence[str]) -> KeyScope:
        """Returns the scope of a stored key. Its ``projects`` may limit only its role."""
        if project := project_of_key(name):
            return cls(display_patterns(only), (project,), short_names=True)
        is_limited = any(pattern.startswith(_PATTERN_PREFIX) for pattern in only)
        return cls(display_patterns(only), tuple(projects) if is_limited else ())

    def matches(self, resource: str) -> bool:
        """Whether a pattern matches a ``KIND/NAME``, whichever project it belongs to."""
        if self.short_names:
            return matches_project_scope(self.projects[0], resource, self.patterns)
        return not self.patterns or _matches_any(resource, self.patterns)

    def includes(self, project: str | None) -> bool:
        """Whether the patterns apply in a project. None stands for an unknown project."""
        return not self.projects or project in self.projects

    def reaches(self, resource: str, project: str | None) -> bool:
        """Whether the scope has a ``KIND/NAME`` that belongs to ``project``."""
        return self.includes(project) and self.matches(resource)


def project_of_key(name: str) -> str:
    """Returns the project of a key named ``PROJECT/NAME``, or "" for an operator key."""
    return name.rpartition("/")[0]


def stored_patterns(
    name: str, scopes: Iterable[str], projects: Sequence[str] = ()
) -> tuple[str, ...]:
    """Converts a key's scope patterns to their stored form."""
    prefix = _PATTERN_PREFIX if projects or project_of_key(name) else ""
    return tuple(prefix + pattern for pattern in scopes)


def display_patterns(scopes: Iterable[str]) -> tuple[str, ...]:
    """Returns a key's patterns as the user wrote them, without the storage prefix."""
    return tuple(pattern.removeprefix(_PATTERN_PREFIX) for pattern in scopes)


@lru_cache(8_192)
def matches_project_scope(project: str, resource: str, patterns: tuple[str, ...]) -> bool:
    """Whether any pattern matches a ``KIND/NAME``, with or without its project prefix."""
    prefix = re.sub(r"\W", "_", project)
    short_resource = re.sub(rf"/{prefix}(__\d+)?\.", "/", resource, count=1)
    return _matches_any(short_resource, patterns) or _matches_any(resource, patterns)


@lru_cache(8_192)
def _matches_any(resource: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatchcase(resource, pattern) for pattern in patterns)
