"""Console pages for metrics, streams, drift, language models, lineage and erasures."""

from __future__ import annotations

from typing import TypedDict

from fastapi import Request
from fastapi.responses import HTMLResponse

from tondo.app.access.roles import Identity, Role
from tondo.app.api.console.charts import build_metric_charts, build_time_chart
from tondo.app.api.console.drift_table import drift_counts, drift_table
from tondo.app.api.console.lineage_layout import layout_lineage
from tondo.app.api.console.rendering import render_page
from tondo.app.api.listing import list_resource_page
from tondo.app.api.project_metrics import visible_metric_lines
from tondo.app.api.recent_metrics import MetricLine, RecentMetrics
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.catalog.documents import to_resource_document
from tondo.app.data.discovery import routes as discovery_routes
from tondo.app.data.streams import StreamedSource
from tondo.app.data.streams import routes as stream_routes
from tondo.app.errors import NotFound
from tondo.app.governance.erasure import routes as erasure_routes
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.monitoring.diagnostics import load_metric_descriptions
from tondo.app.monitoring.quality import routes as monitoring_routes
from tondo.app.operations.declaring import Scope
from tondo.app.serving.llm import operations as llm_operations
from tondo.training.evaluation_page.charts import Chart

routes = RouteGroup("Console")
_PAGE_SIZE = 50
_LLM_METRIC_GROUP = "GenAI Gateway"
_LAG_METRIC, _BACKLOG_METRIC = "tondo_stream_lag_seconds", "tondo_stream_backlog_events"


class _StreamSummary(TypedDict):
    phase: str
    waiting: int
    lag: float | None


@routes.add("GET", "/metrics", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def metrics(request: Request, platform: PlatformDep, who: Caller) -> HTMLResponse:
    """Renders the platform's recent metrics."""
    groups = {
        name: metric_charts(request, platform, name, who) for name in load_metric_descriptions()
    }
    return render_page(
        "metrics", who, groups={name: charts for name, charts in groups.items() if charts}
    )


@routes.add("GET", "/streams", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def streams(platform: PlatformDep, who: Caller) -> HTMLResponse:
    """Renders the status of every stream."""
    rows = [
        {**source, **_summarize_stream(source)}
        for source in stream_routes.list_streams(platform, who)
    ]
    return render_page("streams", who, rows=rows)


@routes.add("GET", "/streams/{source}", Role.VIEWER, response_class=HTMLResponse)
def stream(request: Request, platform: PlatformDep, who: Caller, source: str) -> HTMLResponse:
    """Renders a stream's partitions and dead letters."""
    status = stream_routes.stream(platform, source)
    recent_metrics: RecentMetrics = request.app.state.metrics
    candidate_charts = [
        build_time_chart(
            title,
            unit,
            _partition_lines(recent_metrics.lines(name, platform.clock.now()), status["stream"]),
        )
        for name, title, unit in (
            (_LAG_METRIC, "Ingestion lag", "seconds"),
            (_BACKLOG_METRIC, "Waiting events", "events"),
        )
    ]
    charts = [chart for chart in candidate_charts if chart is not None]
    return render_page("stream", who, **status, **_summarize_stream(status), charts=charts)


@routes.add("GET", "/drift", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def drift(platform: PlatformDep, who: Caller, after: str = "") -> HTMLResponse:
    """Renders the monitors with their latest results."""
    monitors, cursor = list_resource_page(platform, who, "Monitor", limit=_PAGE_SIZE, after=after)
    rows = [
        {
            **document,
            "course": drift_counts(monitoring_routes.drift(platform, document["metadata"]["name"])),
        }
        for document in map(to_resource_document, monitors)
    ]
    return render_page("drift", who, rows=rows, next=cursor)


@routes.add("GET", "/drift/{monitor}", Role.VIEWER, response_class=HTMLResponse)
def monitor(platform: PlatformDep, who: Caller, monitor: str, segment: str = "") -> HTMLResponse:
    """Renders a monitor's feature and score drift, by segment and over time."""
    with platform.catalog() as catalog:
        document = to_resource_document(catalog.get("Monitor", monitor))
    checks = monitoring_routes.drift(platform, monitor)
    return render_page("monitor", who, **document, **drift_table(checks, segment))


@routes.add("GET", "/llm", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def llm(request: Request, platform: PlatformDep, who: Caller) -> HTMLResponse:
    """Renders the gateway's budgets, responses, latencies and policy findings."""
    config, charts = (
        LlmHome.of(platform).config,
        metric_charts(request, platform, _LLM_METRIC_GROUP, who),
    )
    if not config.exists():
        return render_page("llm", who, models=[])
    models, spend = (
        llm_operations.list_models(platform, who),
        llm_operations.spend(platform, who, unlimited=True),
    )
    costs = llm_operations.costs(platform, who)
    return render_page("llm", who, models=models, spend=spend, used=costs, charts=charts)


@routes.add("GET", "/erasures", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def erasures(platform: PlatformDep, who: Caller) -> HTMLResponse:
    """Renders all erasures, newest first."""
    return render_page("erasures", who, rows=erasure_routes.erasures(platform, who))


@routes.add("GET", "/erasures/{erasure}", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def proof(platform: PlatformDep, who: Caller, erasure: str) -> HTMLResponse:
    """Renders the proof of erasure for one erasure request."""
    for record in erasure_routes.erasures(platform, who):
        if record["erasure"] == erasure:
            return render_page("proof", who, proof=record)
    raise NotFound(f"erasure {erasure!r} not found", "Choose an erasure from the list.")


@routes.add("GET", "/lineage", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def lineage(platform: PlatformDep, who: Caller, of: str) -> HTMLResponse:
    """Renders a node's upstream and downstream lineage."""
    graph = discovery_routes.lineage(platform, who, of)
    return render_page("lineage", who, **graph, picture=layout_lineage(graph))


def metric_charts(
    request: Request, platform: Platform, group: str, identity: Identity
) -> list[Chart]:
    """Builds the charts for a metric group."""
    recent_metrics: RecentMetrics = request.app.state.metrics
    group_label_count = 1 if group == _LLM_METRIC_GROUP else 0  # chart each provider separately
    metrics = load_metric_descriptions()[group]
    lines = visible_metric_lines(recent_metrics, platform, identity, metrics, group_label_count)
    return list(
        build_metric_charts({name: metrics[name] for name in metrics if name in lines}, lines)
    )


def _summarize_stream(stream: StreamedSource) -> _StreamSummary:
    """Summarizes a stream's partitions: worst phase, total backlog and highest lag."""
    states = [partition["state"] for partition in stream["partitions"]]
    live_states = [state for state in states if state is not None]
    if len(live_states) < len(states):
        phase = "Silent"
    elif any(state["failing"] for state in live_states):
        phase = "Failing"
    else:
        phase = "Working"
    return {
        "phase": phase,
        "waiting": sum(state["backlog_events"] for state in live_states),
        "lag": max((state["lag_seconds"] for state in live_states), default=None),
    }


def _partition_lines(lines: list[MetricLine], stream: str) -> list[MetricLine]:
    """Returns a stream's metric series, labeled by partition."""
    stream_lines = (line for line in lines if line.labels[0] == stream)
    return [MetricLine((f"partition {line.labels[1]}",), line.points) for line in stream_lines]
