"""What happens on the platform: metrics, streams, drift, language models, erasures."""

from __future__ import annotations

from functools import partial
from typing import Annotated

from fastapi import Query, Request

from tondo.app.access.roles import Role
from tondo.app.api.project_metrics import visible_lines
from tondo.app.api.recent_metrics import RecentMetrics
from tondo.app.api.routing import Caller, Installed, Routes
from tondo.app.erasure.service.proof import proofs, redacted
from tondo.app.errors import NotFound
from tondo.app.monitoring.service.acting import results
from tondo.app.monitoring.service.latest_answers import latest_answers
from tondo.app.monitoring.service.served_check import record_of
from tondo.app.operations.declaring import Scope
from tondo.app.operations.permissions import Data, visible, visible_families
from tondo.app.operations.subjects import homes_in
from tondo.app.streams.service.overview import dead_letters, streams
from tondo.app.times import written
from tondo.features.sources import Source

routes = Routes("Observations")


@routes.add("GET", "/metrics", Role.VIEWER, Scope.CHOSEN)
def metrics(request: Request, platform: Installed, who: Caller) -> Data:
    """The platform's metrics of the last three hours, in steps of a minute.

    Members get those of their streams, and their gateway costs.
    """
    recent: RecentMetrics = request.app.state.metrics
    return {
        name: [
            {"labels": line.labels, "points": [(written(at), value) for at, value in line.points]}
            for line in lines
        ]
        for name, lines in visible_lines(recent, platform, who, recent.names).items()
    }


@routes.add("GET", "/streams", Role.VIEWER, Scope.CHOSEN)
def list_streams(platform: Installed, who: Caller) -> list[Data]:
    """How far each stream is, what waits, and how much was set aside."""
    return visible(streams(platform), who, lambda row: str(row["project"]))


@routes.add("GET", "/streams/{source}", Role.VIEWER)
def stream(platform: Installed, source: str) -> Data:
    """One stream, by the name of its source, and why events were set aside."""
    with platform.catalog() as catalog:
        definition = catalog.get("Source", source).resource.definition
    found = next((each for each in streams(platform) if each["source"] == source), None)
    if found is None or not isinstance(definition, Source):
        raise NotFound(f"source {source} has no stream", "Set stream= in its definition.")
    return {**found, "reasons": dead_letters(platform, definition)}


@routes.add("GET", "/monitors/{monitor}/results", Role.VIEWER)
def drift(platform: Installed, monitor: str) -> list[Data]:
    """What the latest checks of a monitor found, the oldest first."""
    return results(platform, monitor)


@routes.add("GET", "/record", Role.VIEWER, Scope.CHOSEN)
def prediction_record(
    platform: Installed,
    who: Caller,
    request: str,
    recompute: Annotated[bool, Query(description="Also compute the features offline.")] = False,
) -> Data:
    """Who answered the request with this ``request_id``, and from which features."""
    is_visible = visible_families(platform, who)
    return record_of(platform, request, has_recomputed=recompute, is_visible=is_visible)


@routes.add("GET", "/families/{family}/predictions", Role.VIEWER)
def latest_predictions(
    platform: Installed, family: str, limit: Annotated[int, Query(ge=1, le=1_000)] = 20
) -> list[Data]:
    """What the models of a family answered last, newest first, as far as it is in the log."""
    return latest_answers(platform.lake(), family, limit)


@routes.add("GET", "/erasures", Role.VIEWER, Scope.CHOSEN)
def erasures(platform: Installed, who: Caller) -> list[Data]:
    """The proofs of all erasures, the latest first."""
    home = homes_in(platform)
    may_see = partial(who.may, Role.VIEWER)
    visible_proofs = [
        proof
        for proof in proofs(platform.home.erasures)
        if any(map(may_see, [home(f"Entity/{proof['entity']}"), *proof.get("projects", ())]))
    ]
    with platform.catalog() as catalog:
        projects = {each.project for each in catalog.resources("Project", "Source", "ModelFamily")}
    sees_all = all(map(may_see, projects - {""}))
    return [proof if sees_all else redacted(proof, may_see) for proof in reversed(visible_proofs)]
