"""The changes that can be made to the catalog, and their names in a plan."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.app.catalog.resources import Resource

CREATE, MEANING, TEXT, UNCHANGED, DELETE = "create", "meaning", "text", "unchanged", "delete"


@dataclass(frozen=True, slots=True)
class Put:
    """Write a resource if its version is still ``expect``; 0 means that it does not exist yet."""

    resource: Resource
    expect: int


@dataclass(frozen=True, slots=True)
class Delete:
    """Remove a resource if its version is still ``expect``."""

    kind: str
    name: str
    expect: int
