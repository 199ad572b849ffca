"""Catalog write operations and the action names used in plans."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.app.catalog.resources import Resource

CREATE, MEANING, TEXT, UNCHANGED, DELETE = "create", "meaning", "text", "unchanged", "delete"


@dataclass(frozen=True, slots=True)
class Put:
    """A conditional write that succeeds only if the stored version equals ``expect``.

    Use ``expect=0`` to create a resource.
    """

    resource: Resource
    expect: int


@dataclass(frozen=True, slots=True)
class Delete:
    """A conditional delete that succeeds only if the stored version equals ``expect``."""

    kind: str
    name: str
    expect: int
