"""The pages about what happens: metrics, streams, drift, language models, lineage, erasures."""

from __future__ import annotations

from fastapi import Request
from fastapi.responses import HTMLResponse
from typing_extensions import TypedDict

from tondo.app.access.roles import Identity, Role
from tondo.app.api.console.charts import over_time, panels
from tondo.app.api.console.drift_table import course_of, drift_table
from tondo.app.api.console.lineage_picture import picture_of
from tondo.app.api.console.rendering import page
from tondo.app.api.listing import page_of
from tondo.app.api.project_metrics import visible_lines
from tondo.app.api.recent_metrics import Line, RecentMetrics
from tondo.app.api.routing import Caller, Installed, Routes
from tondo.app.catalog.documents import document_of
from tondo.app.diagnostics.service.dashboards import known_metrics
from tondo.app.discovery import routes as discovery_routes
from tondo.app.erasure import routes as erasure_routes
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.llm import operations as llm_operations
from tondo.app.monitoring import routes as monitoring_routes
from tondo.app.operations.declaring import Scope
from tondo.app.streams import routes as stream_routes
from tondo.app.streams.results import StreamedSource
from tondo.training.evaluation_page.charts import Chart

routes = Routes("Console")
_PAGE = 50
_LLM = "GenAI Gateway"
_LAG, _BACKLOG = "tondo_stream_lag_seconds", "tondo_stream_backlog_events"


class _StreamSummary(TypedDict):
    phase: str
    waiting: int
    lag: float | None


@routes.add("GET", "/metrics", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def metrics(request: Request, platform: Installed, who: Caller) -> HTMLResponse:
    """The platform's metrics of the last hours."""
    groups = {name: charts_of(request, platform, name, who) for name in known_metrics()}
    return page("metrics", who, groups={name: charts for name, charts in groups.items() if charts})


@routes.add("GET", "/streams", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def streams(platform: Installed, who: Caller) -> HTMLResponse:
    """How every stream is doing."""
    rows = [{**each, **_together(each)} for each in stream_routes.list_streams(platform, who)]
    return page("streams", who, rows=rows)


@routes.add("GET", "/streams/{source}", Role.VIEWER, response_class=HTMLResponse)
def stream(request: Request, platform: Installed, who: Caller, source: str) -> HTMLResponse:
    """One stream: its partitions, and what was set aside."""
    found = stream_routes.stream(platform, source)
    recent: RecentMetrics = request.app.state.metrics
    drawn = [
        over_time(
            title, unit, _of_stream(recent.lines(name, platform.clock.now()), found["stream"])
        )
        for name, title, unit in (
            (_LAG, "Time until an event was online", "seconds"),
            (_BACKLOG, "Waiting events", "events"),
        )
    ]
    charts = [chart for chart in drawn if chart is not None]
    return page("stream", who, **found, **_together(found), charts=charts)


@routes.add("GET", "/drift", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def drift(platform: Installed, who: Caller, after: str = "") -> HTMLResponse:
    """Monitors with their latest result."""
    stored, following = page_of(platform, who, "Monitor", limit=_PAGE, after=after)
    rows = [
        {**each, "course": course_of(monitoring_routes.drift(platform, each["metadata"]["name"]))}
        for each in map(document_of, stored)
    ]
    return page("drift", who, rows=rows, next=following)


@routes.add("GET", "/drift/{monitor}", Role.VIEWER, response_class=HTMLResponse)
def monitor(platform: Installed, who: Caller, monitor: str, segment: str = "") -> HTMLResponse:
    """What one monitor found: each feature and the score, by segment and over time."""
    with platform.catalog() as catalog:
        about = document_of(catalog.get("Monitor", monitor))
    found = monitoring_routes.drift(platform, monitor)
    return page("monitor", who, **about, **drift_table(found, segment))


@routes.add("GET", "/llm", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def llm(request: Request, platform: Installed, who: Caller) -> HTMLResponse:
    """Language models: budgets, answers, latencies and findings."""
    config, charts = LlmHome.of(platform).config, charts_of(request, platform, _LLM, who)
    if not config.exists():
        return page("llm", who, models=[])
    from tondo.app.llm.service.assembly import describe, load_config  # needs the extra llm

    models, spend = (
        describe(load_config(config)),
        llm_operations.spend(platform, who, unlimited=True),
    )
    used = llm_operations.costs(platform, who)
    return page("llm", who, models=models, spend=spend, used=used, charts=charts)


@routes.add("GET", "/erasures", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def erasures(platform: Installed, who: Caller) -> HTMLResponse:
    """All erasures, the latest first."""
    return page("erasures", who, rows=erasure_routes.erasures(platform, who))


@routes.add("GET", "/erasures/{erasure}", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def proof(platform: Installed, who: Caller, erasure: str) -> HTMLResponse:
    """The proof of an erasure."""
    for each in erasure_routes.erasures(platform, who):
        if each["erasure"] == erasure:
            return page("proof", who, proof=each)
    raise NotFound(f"erasure {erasure!r} not found", "Choose one from the list.")


@routes.add("GET", "/lineage", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def lineage(platform: Installed, who: Caller, of: str) -> HTMLResponse:
    """What a thing is made of, and who would notice a change."""
    found = discovery_routes.lineage(platform, who, of)
    return page("lineage", who, **found, picture=picture_of(found))


def charts_of(request: Request, platform: Platform, group: str, who: Identity) -> list[Chart]:
    """The charts of a group of metrics."""
    recent: RecentMetrics = request.app.state.metrics
    by = 1 if group == _LLM else 0  # one slow provider must not hide among the others
    metrics = known_metrics()[group]
    lines = visible_lines(recent, platform, who, metrics, by)
    return list(panels({name: metrics[name] for name in metrics if name in lines}, lines))


def _together(stream: StreamedSource) -> _StreamSummary:
    """The state of a stream: that of its partition which is furthest behind."""
    states = [each["state"] for each in stream["partitions"]]
    known = [state for state in states if state is not None]
    if len(known) < len(states):
        phase = "Silent"
    elif any(state["failing"] for state in known):
        phase = "Failing"
    else:
        phase = "Working"
    return {
        "phase": phase,
        "waiting": sum(state["backlog_events"] for state in known),
        "lag": max((state["lag_seconds"] for state in known), default=None),
    }


def _of_stream(lines: list[Line], stream: str) -> list[Line]:
    """The lines of one stream, named by partition."""
    own = (line for line in lines if line.labels[0] == stream)
    return [Line((f"partition {line.labels[1]}",), line.points) for line in own]
