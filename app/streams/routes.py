"""Routes that show the state of streams."""

from __future__ import annotations

from tondo.app.access.roles import Role
from tondo.app.api.routing import Caller, Installed, Routes
from tondo.app.errors import NotFound
from tondo.app.operations.declaring import Scope
from tondo.app.operations.permissions import visible
from tondo.app.streams.results import ListedStream, StreamDetails
from tondo.app.streams.service.overview import dead_letters, streams
from tondo.features.definitions.sources import Source

routes = Routes("Observations")


@routes.add("GET", "/streams", Role.VIEWER, Scope.CHOSEN)
def list_streams(platform: Installed, who: Caller) -> list[ListedStream]:
    """How far each stream is, what waits, and how much was set aside."""
    return visible(streams(platform), who, lambda row: row["project"])


@routes.add("GET", "/streams/{source}", Role.VIEWER)
def stream(platform: Installed, source: str) -> StreamDetails:
    """One stream, by the name of its source, and why events were set aside."""
    with platform.catalog() as catalog:
        definition = catalog.get("Source", source).resource.definition
    found = next((each for each in streams(platform) if each["source"] == source), None)
    if found is None or not isinstance(definition, Source):
        raise NotFound(f"source {source} has no stream", "Set stream= in its definition.")
    return {**found, "reasons": dead_letters(platform, definition)}
