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
from tondo.app.catalog.store import Catalog, Event
from tondo.app.errors import NotFound
from tondo.app.times import format_time

CREATE, UPDATE, DELETE = "create", "update", "delete"
CHANGE_ACTIONS = (CREATE, UPDATE, DELETE)
"""Actions that change the desired state. All other events record what the platform did."""


def history_of(catalog: Catalog, kind: str, name: str) -> list[ResourceEvent]:
    """Returns a resource's events, oldest first.

    Update events list their changes under ``fields``, unless the old resource was not retained.
    """
    stored, history = catalog.find(kind, name), []
    after = None if stored is None else stored.resource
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
        if event.action == UPDATE and event.was is not None and after is not None:
            data["fields"] = [each.data() for each in diff_resources(event.was, after)]
        if event.action in CHANGE_ACTIONS:
            after = event.was
        history.append(data)
    return history[::-1]


def earlier_generation(
    catalog: Catalog, kind: str, name: str, generation: int | None
) -> tuple[int, Resource]:
    """Returns an earlier generation of a resource as a (generation number, resource) pair.

    Defaults to the previous generation, or to the last generation of a deleted resource. Raises
    NotFound if the generation does not exist or was not retained.
    """
    current, events = catalog.find(kind, name), catalog.events(kind, name)
    if current is None and not events:
        catalog.get(kind, name)
    generations = _generations(events, current)
    number = (max(generations) - (current is not None)) if generation is None else generation
    if number not in generations:
        label = "earlier generation" if generation is None else f"generation {number}"
        raise NotFound(
            f"{kind}/{name} has no {label}", f"Valid generations are 1 to {max(generations)}."
        )
    previous = generations[number]
    if previous is None:
        available = ", ".join(str(n) for n, resource in generations.items() if resource is not None)
        raise NotFound(
            f"generation {number} of {kind}/{name} was not retained: older Tondo releases "
            "stored history only for feature definitions",
            f"Available generations: {available or 'none'}.",
        )
    if current is None:
        return number, previous
    restored = replace(current.resource, spec=previous.spec)
    if kind in DEFINITIONS:  # a definition's spec includes its owner and description
        restored = replace(restored, owner=previous.owner, description=previous.description)
    return number, restored


def _generations(
    events: Sequence[Event], current: StoredResource | None
) -> dict[int, Resource | None]:
    """Maps each generation number to the resource as it was in that generation.

    Only generations since the resource was last created are included. The value is None if that
    generation was not retained.
    """
    generations: dict[int, Resource | None] = {}
    latest = 0
    for event in events:
        if event.action == CREATE:
            generations, latest = {}, 1
        elif event.action == DELETE:
            generations[event.generation] = event.was
        elif event.action == UPDATE and event.generation > latest:
            generations[latest], latest = event.was, event.generation
    return generations if current is None else {**generations, current.generation: current.resource}
