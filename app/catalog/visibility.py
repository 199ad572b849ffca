"""Limits callers to the resources in their own projects and resources shared with them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from fnmatch import fnmatchcase

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.resources import Resource
from tondo.features.values.naming import short_name


class Visibility:
    """Determines which resources a caller can see. If the caller is None, all are visible."""

    def __init__(self, caller: Identity | None, resources: Iterable[Resource]) -> None:
        self._caller = caller
        self.is_complete = caller is None or caller.may(Role.VIEWER, ALL_PROJECTS)
        projects = (each for each in resources if each.kind == "Project")
        self._shared_patterns = {each.name: each.spec.get("shared", ()) for each in projects}

    def has_role(self, role: Role, project: str) -> bool:
        """Returns whether the caller has at least ``role`` in the project."""
        return self._caller is None or self._caller.may(role, project)

    def is_visible(self, resource: Resource) -> bool:
        """Returns whether the resource is visible to the caller."""
        if self.is_complete or self.has_role(Role.VIEWER, resource.project):
            return True
        return self.is_shared(resource.project, resource.name)

    def is_shared(self, project: str, name: str) -> bool:
        """Returns whether the project shares the named resource with all users."""
        patterns = self._shared_patterns.get(project, ())
        return any(fnmatchcase(short_name(name), pattern) for pattern in patterns)


def format_dependents(addresses: Sequence[str], hidden_addresses: Collection[str]) -> str:
    """Joins addresses with commas, replacing all hidden addresses with one placeholder."""
    visible_addresses = [address for address in addresses if address not in hidden_addresses]
    placeholder = (
        ["a resource in another project"] if len(visible_addresses) < len(addresses) else []
    )
    return ", ".join([*visible_addresses, *placeholder])
