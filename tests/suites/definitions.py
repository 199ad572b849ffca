"""Reads suites.toml, and decides which suite a test belongs to."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path

DEFINITIONS = "tests/suites/suites.toml"
QUICK = "quick"

LONG_MARKS = frozenset({"release", "newest_versions"})
"""Tests with one of these marks run only in suites that name the mark."""
SLOW_MARKS = LONG_MARKS | {"thorough"}


@dataclass(frozen=True, kw_only=True)
class Suite:
    """One entry of suites.toml, where the fields are documented."""

    name: str
    about: str
    files: Collection[str]
    mark: str | None = None
    repeats: str | None = None
    servers: Collection[str] = ()
    workers: int = 2
    on_disk: bool = False
    examples: str = "all"
    environment: str | None = None

    @property
    def is_long(self) -> bool:
        """Whether it is left out of CI and of the regular suites."""
        return self.mark in LONG_MARKS

    def accepts(self, file: str, marks: Collection[str]) -> bool:
        """Whether a test fits this suite. It may fit an earlier suite too."""
        if not matches(file, self.files) or (self.mark and self.mark not in marks):
            return False
        return self.is_long or LONG_MARKS.isdisjoint(marks)

    def paths(self, root: Path) -> list[str]:
        """The files and folders for pytest to collect."""
        paths = {path for pattern in self.files for path in root.glob(pattern)}
        return sorted(str(p.relative_to(root)) for p in paths if "__pycache__" not in p.parts)


def load_suites(root: Path) -> dict[str, Suite]:
    """Returns the suites by name, in the order of the file."""
    tables = tomllib.loads((root / DEFINITIONS).read_text())
    return {name: Suite(name=name, **fields) for name, fields in tables.items()}


def owner(suites: Iterable[Suite], file: str, marks: Collection[str]) -> str | None:
    """Returns the name of the suite that a test belongs to, or None if there is none."""
    if SLOW_MARKS.isdisjoint(marks):
        return QUICK
    candidates = (suite for suite in suites if suite.name != QUICK)
    return next((suite.name for suite in candidates if suite.accepts(file, marks)), None)


def matches(path: str, patterns: Iterable[str]) -> bool:
    """Whether a path matches a pattern, or is in a folder that does."""
    return any(_compiled(pattern).match(path) for pattern in patterns)


@cache
def _compiled(pattern: str) -> re.Pattern[str]:
    return re.compile("[^/]*".join(map(re.escape, pattern.split("*"))) + "(/|$)")
