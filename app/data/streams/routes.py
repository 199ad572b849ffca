"""HTTP routes for stream status."""

from __future__ import annotations

from tondo.app.access.roles import Role
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.data.streams.results import ListedStream, StreamDetails
from tondo.app.data.streams.service.overview import count_dead_letter_reasons, list_stream_statuses
from tondo.app.errors import NotFound
from tondo.app.operations.declaring import Scope
from tondo.app.operations.permissions import filter_visible
from tondo.features.definitions.sources import Source

routes = RouteGroup("Observations")


@routes.add("GET", "/streams", Role.VIEWER, Scope.CHOSEN)
def list_streams(platform: PlatformDep, who: Caller) -> list[ListedStream]:
    """Lists the streams with their lag, backlog and dead-letter counts."""
    return filter_visible(list_stream_statuses(platform), who, lambda row: row["project"])


@routes.add("GET", "/streams/{source}", Role.VIEWER)
def stream(platform: PlatformDep, source: str) -> StreamDetails:
    """Returns the status of a source's stream, with the reasons for its dead letters."""
    with platform.catalog() as catalog:
        definition = catalog.get("Source", source).resource.definition
    status = next(
        (entry for entry in list_stream_statuses(platform) if entry["source"] == source), None
    )
    if status is None or not isinstance(definition, Source):
        raise NotFound(f"source {source} has no stream", "Set stream= in its definition.")
    return {**status, "reasons": count_dead_letter_reasons(platform, definition)}
