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


def stored_patterns(name: str, only: Iterable[str]) -> tuple[str, ...]:
    """Converts a key's scope patterns to their stored form."""
    return tuple(_PATTERN_PREFIX + pattern if project_of_key(name) else pattern for pattern in only)


def written_patterns(only: Iterable[str]) -> tuple[str, ...]:
    """Returns a key's patterns as the user wrote them, without the storage prefix."""
    return tuple(pattern.removeprefix(_PATTERN_PREFIX) for pattern in only)


@lru_cache(8_192)
def matches_in(project: str, subject: str, only: tuple[str, ...]) -> bool:
    """Whether a pattern matches a project's ``KIND/NAME``, in its stored or its short form."""
    prefix = re.sub(r"\W", "_", project)
    short = re.sub(rf"/{prefix}(__\d+)?\.", "/", subject, count=1)
    patterns = written_patterns(only)
    return any(fnmatchcase(name, pattern) for name in (short, subject) for pattern in patterns)
