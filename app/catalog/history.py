"""Reconstructs a resource's change history and earlier generations from catalog events."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import cast

from tondo.app.catalog.differences import diff_resources
from tondo.app.catalog.resources import DEFINITIONS, Resource, StoredResource
from tondo.app.catalog.results import (
    ResourceEvent,
)
from tondo.app.catalog.store import Catalog, CatalogEvent
from tondo.app.errors import NotFound
from tondo.app.times import format_time

CREATE, UPDATE, DELETE = "create", "update", "delete"
CHANGE_ACTIONS = (CREATE, UPDATE, DELETE)
"""Actions that change the desired state. All other events record what the platform did."""
_UNDO_PREFIX = "undone to "


def undo_reason(target: str, reason: str = "") -> str:
    """Returns the reason to record with a change that returns to a generation or a version."""
    return f"{_UNDO_PREFIX}{target}" + (f": {reason}" if reason else "")


def is_undo(reason: str) -> bool:
    """Whether the change with this recorded reason was an undo."""
    return reason.startswith(_UNDO_PREFIX)


def resource_changes(
    events: Sequence[CatalogEvent], stored_resource: StoredResource
) -> list[tuple[CatalogEvent, Resource]]:
    """Returns the retained generations, oldest first, each with the event that wrote it."""
    generations = _resources_by_generation(events, stored_resource)
    first_events: dict[int, CatalogEvent] = {}
    for event in events:
        if event.action == CREATE:
            first_events = {}
        if event.action in (CREATE, UPDATE):
            first_events.setdefault(event.generation, event)
    return [(event, each) for n, event in first_events.items() if (each := generations.get(n))]


def resource_history(catalog: Catalog, kind: str, name: str) -> list[ResourceEvent]:
    """Returns a resource's events, oldest first.

    Update events list their changes under ``fields``, unless the old resource was not retained.
    """
    stored_resource, history = catalog.find(kind, name), []
    resource_after = None if stored_resource is None else stored_resource.resource
    for event in reversed(catalog.events(kind, name)):
        common_fields: ResourceEvent = {
            "at": format_time(event.at),
            "action": event.action,
            "actor": event.actor,
            "generation": event.generation,
        }
        data = cast(
            ResourceEvent, {**common_fields, **event.data}
        )  # each action stores its own keys
        if event.action == UPDATE and event.was is not None and resource_after is not None:
            data["fields"] = [
                difference.data() for difference in diff_resources(event.was, resource_after)
            ]
        if event.action in CHANGE_ACTIONS:
            resource_after = event.was
        history.append(data)
    return history[::-1]


def find_earlier_generation(
    catalog: Catalog, kind: str, name: str, generation: int | None
) -> tuple[int, Resource]:
    """Returns an earlier generation of a resource as a (generation number, resource) pair.

    Defaults to the previous generation, or to the last generation of a deleted resource. If an
    undo wrote the current generation, that is the default, so that repeating it changes nothing.
    Raises NotFound if the generation does not exist or was not retained.
    """
    stored_resource, events = catalog.find(kind, name), catalog.events(kind, name)
    if stored_resource is None and not events:
        catalog.get(kind, name)
    generations = _resources_by_generation(events, stored_resource)
    changes = resource_changes(events, stored_resource) if stored_resource else []
    can_step_back = bool(changes) and not is_undo(changes[-1][0].data.get("reason", ""))
    number = max(generations) - can_step_back if generation is None else generation
    if number not in generations:
        label = "earlier generation" if generation is None else f"generation {number}"
        raise NotFound(
            f"{kind}/{name} has no {label}", f"Valid generations are 1 to {max(generations)}."
        )
    earlier_resource = generations[number]
    if earlier_resource is None:
        available_generations = ", ".join(
            str(n) for n, resource in generations.items() if resource is not None
        )
        raise NotFound(
            f"generation {number} of {kind}/{name} was not retained: older Tondo releases "
            "stored history only for feature definitions",
            f"Available generations: {available_generations or 'none'}.",
        )
    if stored_resource is None:
        return number, earlier_resource
    restored_resource = replace(stored_resource.resource, spec=earlier_resource.spec)
    if kind in DEFINITIONS:  # a definition's spec includes its owner and description
        restored_resource = replace(
            restored_resource,
            owner=earlier_resource.owner,
            description=earlier_resource.description,
        )
    return number, restored_resource


def _resources_by_generation(
    events: Sequence[CatalogEvent], stored_resource: StoredResource | None
) -> dict[int, Resource | None]:
    """Maps each generation number to the resource as it was in that generation.

    Only generations since the resource was last created are included. The value is None if that
    generation was not retained.
    """
    generations: dict[int, Resource | None] = {}
    latest_generation = 0
    for event in events:
        if event.action == CREATE:
            generations, latest_generation = {}, 1
        elif event.action == DELETE:
            generations[event.generation] = event.was
        elif event.action == UPDATE and event.generation > latest_generation:
            generations[latest_generation], latest_generation = event.was, event.generation
    return (
        generations
        if stored_resource is None
        else {**generations, stored_resource.generation: stored_resource.resource}
    )
