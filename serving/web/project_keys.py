"""Project-scoped API keys, which can access only the project's current resources."""

from __future__ import annotations

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from functools import lru_cache

_PATTERN_PREFIX = "own:"
"""The prefix for a project key's stored patterns. It makes older releases deny access."""


def project_of_key(name: str) -> str:
    """Returns the project of a key named ``PROJECT/NAME``, or "" for an operator key."""
    return name.rpartition("/")[0]


def stored_patterns(name: str, scopes: Iterable[str]) -> tuple[str, ...]:
    """Converts a key's scope patterns to their stored form."""
    return tuple(
        _PATTERN_PREFIX + pattern if project_of_key(name) else pattern for pattern in scopes
    )


def display_patterns(scopes: Iterable[str]) -> tuple[str, ...]:
    """Returns a key's patterns as the user wrote them, without the storage prefix."""
    return tuple(pattern.removeprefix(_PATTERN_PREFIX) for pattern in scopes)


@lru_cache(8_192)
def matches_project_scope(project: str, resource: str, scopes: tuple[str, ...]) -> bool:
    """Whether any scope pattern matches a ``KIND/NAME``, with or without its project prefix."""
    prefix = re.sub(r"\W", "_", project)
    short_resource = re.sub(rf"/{prefix}(__\d+)?\.", "/", resource, count=1)
    patterns = display_patterns(scopes)
    return any(
        fnmatchcase(name, pattern) for name in (short_resource, resource) for pattern in patterns
    )
