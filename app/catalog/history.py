"""The history of a resource: who changed which fields, and the specs that it had."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import cast

from tondo.app.catalog.differences import differences
from tondo.app.catalog.resources import DEFINITIONS, Resource, Stored
from tondo.app.catalog.results import (
    ResourceEvent,
)
from tondo.app.catalog.store import Catalog, Event
from tondo.app.errors import NotFound
from tondo.app.times import written

CREATE, UPDATE, DELETE = "create", "update", "delete"
CHANGES = (CREATE, UPDATE, DELETE)
"""The events that change what is wanted; all others record what the platform did."""


def history_of(catalog: Catalog, kind: str, name: str) -> list[ResourceEvent]:
    """The events of a resource as data, oldest first.

    ``fields`` are the differences that an update made. They are missing if the resource of that
    time was not kept.
    """
    stored, history = catalog.find(kind, name), []
    after = None if stored is None else stored.resource
    for event in reversed(catalog.events(kind, name)):
        shared: ResourceEvent = {
            "at": written(event.at),
            "action": event.action,
            "actor": event.actor,
            "generation": event.generation,
        }
        data = cast(ResourceEvent, {**shared, **event.data})  # each action stores its own keys
        if event.action == UPDATE and event.was is not None and after is not None:
            data["fields"] = [each.data() for each in differences(event.was, after)]
        if event.action in CHANGES:
            after = event.was
        history.append(data)
    return history[::-1]


def earlier(catalog: Catalog, kind: str, name: str, generation: int | None) -> tuple[int, Resource]:
    """The number of an earlier generation, and the resource as it is now, with its spec of then.

    The default is the generation before the current one, or the last one of a deleted resource.
    Raises NotFound if there was no such generation, or if it was not kept.
    """
    now, events = catalog.find(kind, name), catalog.events(kind, name)
    if now is None and not events:
        catalog.get(kind, name)
    kept = _generations(events, now)
    number = (max(kept) - (now is not None)) if generation is None else generation
    if number not in kept:
        what = "earlier generation" if generation is None else f"generation {number}"
        raise NotFound(f"{kind}/{name} has no {what}", f"It has generations 1 to {max(kept)}.")
    was = kept[number]
    if was is None:
        others = ", ".join(str(n) for n, resource in kept.items() if resource is not None)
        raise NotFound(
            f"generation {number} of {kind}/{name} was not kept: it was replaced by a release "
            "that kept only feature definitions",
            f"Generations that were kept: {others or 'none'}.",
        )
    if now is None:
        return number, was
    restored = replace(now.resource, spec=was.spec)
    if kind in DEFINITIONS:  # which have their own owner and description
        restored = replace(restored, owner=was.owner, description=was.description)
    return number, restored


def _generations(events: Sequence[Event], now: Stored | None) -> dict[int, Resource | None]:
    """Each generation since the resource was last created, None if it was not kept."""
    kept: dict[int, Resource | None] = {}
    latest = 0
    for event in events:
        if event.action == CREATE:
            kept, latest = {}, 1
        elif event.action == DELETE:
            kept[event.generation] = event.was
        elif event.action == UPDATE and event.generation > latest:
            kept[latest], latest = event.was, event.generation
    return kept if now is None else {**kept, now.generation: now.resource}
