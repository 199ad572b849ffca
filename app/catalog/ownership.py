"""Looks up which project owns a name, now or at an earlier time.

A *subject* is the address of a resource (``Deployment/fraud``), or a name that clients use:
``models/NAME``, ``features/NAME``, ``sources/NAME`` or ``streams/NAME``.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from math import inf
from typing import NamedTuple

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.store import Catalog, CatalogEvent

SERVED_KINDS = ("Chain", "Deployment", "FeatureService", "Source")
"""Resource kinds that clients address by name in API requests."""
_CHANGE_ACTIONS = ("create", "update", "delete")


def served_subjects(resource: Resource) -> Iterator[str]:
    """Yields a resource's client-facing names, such as ``models/fraud``."""
    if resource.kind == "Deployment":
        yield f"models/{resource.spec.get('model') or resource.spec['family']}"
    elif resource.kind == "Chain":
        yield f"models/{resource.spec['model'] or resource.name}"
    elif resource.kind == "FeatureService":
        yield f"features/{resource.name}"
    elif resource.kind == "Source":
        yield f"sources/{resource.name}"
        if stream := resource.spec["definition"].get("stream"):
            yield f"streams/{stream}"


def projects_by_subject(resources: Iterable[Resource]) -> dict[str, str]:
    """Maps each client-facing name to its project, omitting names used by several projects."""
    projects = defaultdict[str, set[str]](set)
    for resource in resources:
        for subject in served_subjects(resource):
            projects[subject].add(resource.project)
    sole_owners = {
        subject: owners.pop() for subject, owners in projects.items() if len(owners) == 1
    }
    return {subject: project for subject, project in sole_owners.items() if project}


class _OwnershipPeriod(NamedTuple):
    """The interval (UTC µs, inclusive) during which a project owned a resource."""

    start: float
    end: float
    project: str


class OwnershipHistory:
    """Tracks which project owned each subject at any time after ``since`` (UTC µs).

    A released name can be reused by another project. The new owner must not gain access to the
    previous owner's logs and audit entries.
    """

    def __init__(self, catalog: Catalog, since: int = 0) -> None:
        current_resources = {stored.resource.address: stored.resource for stored in catalog.list()}
        events_by_address = defaultdict[str, list[CatalogEvent]](list)
        for event in catalog.events(since=since):
            if event.action in _CHANGE_ACTIONS:
                events_by_address[f"{event.kind}/{event.name}"].append(event)
        self._periods = defaultdict[str, list[_OwnershipPeriod]](list)
        for address in current_resources.keys() | events_by_address.keys():
            for resource, period in _ownership_periods(
                current_resources.get(address), events_by_address[address]
            ):
                for subject in (address, *served_subjects(resource)):
                    self._periods[subject].append(period)

    def project_at(self, subject: str, at: int) -> str:
        """Returns the project that owned ``subject`` at time ``at``; "" if none or several."""
        periods = self._periods.get(subject, ())
        projects = {period.project for period in periods if period.start <= at <= period.end}
        return projects.pop() if len(projects) == 1 else ""


def _ownership_periods(
    resource: Resource | None, changes: Sequence[CatalogEvent]
) -> Iterator[tuple[Resource, _OwnershipPeriod]]:
    """Yields each revision of a resource with its validity period, newest first."""
    end = inf
    for event in reversed(changes):
        if resource is not None and event.action != "delete":
            project = _owning_project(resource, event.data.get("project", resource.project))
            yield resource, _OwnershipPeriod(event.at, end, project)
        end = event.at
        resource = None if event.action == "create" else event.was or resource
    if resource is not None:
        yield resource, _OwnershipPeriod(0, end, _owning_project(resource, resource.project))


def _owning_project(resource: Resource, recorded_project: str) -> str:
    return resource.name if resource.kind == "Project" else recorded_project
