"""The console's main pages, which get their data from the control API's handlers."""

from __future__ import annotations

from collections import Counter
from functools import cache, partial
from heapq import nsmallest
from typing import Annotated

from fastapi import Query, Request
from fastapi.responses import FileResponse, HTMLResponse

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.api.console.charts import build_time_chart, merge_lines
from tondo.app.api.console.deployment_charts import build_deployment_charts
from tondo.app.api.console.lineage_layout import layout_lineage
from tondo.app.api.console.rendering import TEMPLATE_DIR, render_page
from tondo.app.api.listing import list_resource_page
from tondo.app.api.recent_metrics import RecentMetrics
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.catalog.derivations import describe_derivation
from tondo.app.catalog.documents import to_resource_document
from tondo.app.catalog.history import resource_history
from tondo.app.catalog.model_versions import find_version
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec
from tondo.app.data.discovery import operations as discovery_operations
from tondo.app.data.discovery import routes as discovery_routes
from tondo.app.data.features import describe_state
from tondo.app.data.streams import count_dead_letter_reasons
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.app.governance.audit import ProjectAuditEntry, latest_changes
from tondo.app.installation.compose import Platform
from tondo.app.models.registry import ModelRecord, ModelSearchHit, ModelSources, model_record
from tondo.app.models.registry import operations as model_operations
from tondo.app.models.runs import list_runs, open_gatekeeper
from tondo.app.monitoring.diagnostics import (
    ModelServiceLevels,
    attention_items,
    measure_models,
    unhealthy_deployments,
)
from tondo.app.monitoring.quality import routes as monitoring_routes
from tondo.app.monitoring.slo import RECENT_WINDOW, SloLedger, format_percent
from tondo.app.operations.declaring import Scope
from tondo.app.operations.permissions import require_visible
from tondo.app.operations.project_lookup import (
    family_project,
    projects_by_family,
    subject_project_lookup,
)
from tondo.app.projects.resources import visible_events
from tondo.app.serving.deployments import add_unhealthy_deployments
from tondo.app.serving.deployments import operations as deployment_operations
from tondo.app.serving.experiments import operations as experiment_operations
from tondo.app.serving.experiments import render_report_page
from tondo.features.definitions.sources import Source
from tondo.features.system.clock import Clock
from tondo.training.evaluation_page.charts import Chart
from tondo.training.splits import SPLIT_END_SETTINGS

routes = RouteGroup("Console")
_PAGE_SIZE = 50
_MAX_EVENTS = 100
_MAX_SLO_ROWS = 10
_MAX_MODELS = 10
_MAX_CHARTS = 3
"""The number of charts that fit in a row. The degradation chart appears only after a failure."""
_AUTOMATION_KINDS = ("Experiment", "Monitor", "Rule", "Schedule")
_ROLLOUT_ACTIONS = ("pause", "resume", "promote", "abort")


@routes.add("GET", "", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def home(request: Request, platform: PlatformDep, who: Caller) -> HTMLResponse:
    """Renders the home page: open issues, SLOs and recent changes."""
    can_view = cache(partial(who.may, Role.VIEWER))  # called for thousands of deployments
    slo_rows = [row for row in measure_models(platform) if can_view(row.deployment.project)]
    unhealthy_rows = (row.data() for row in slo_rows if row.health.state != "ok")
    return render_page(
        "home",
        who,
        needed=add_unhealthy_deployments(attention_items(platform, who), unhealthy_rows),
        share=format_percent,
        levels=[row.data() for row in nsmallest(_MAX_SLO_ROWS, slo_rows, key=_urgency_key)],
        total=len(slo_rows),
        requests=sum(row.hour.counts.requests for row in slo_rows),
        charts=_traffic_charts(request, platform.clock)
        if who.may(Role.VIEWER, ALL_PROJECTS)
        else [],
        changes=_visible_changes(platform, who, 10),
    )


@routes.add("GET", "/changes", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def changes(platform: PlatformDep, who: Caller) -> HTMLResponse:
    """Renders recent changes, newest first."""
    return render_page("changes", who, changes=_visible_changes(platform, who, _MAX_EVENTS))


@routes.add("GET", "/deployments", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def deployments(
    platform: PlatformDep, who: Caller, find: str = "", after: str = ""
) -> HTMLResponse:
    """Renders the deployments with their states."""
    stored_deployments, cursor = list_resource_page(
        platform, who, "Deployment", limit=_PAGE_SIZE, after=after, named=find.strip()
    )
    health_by_deployment = unhealthy_deployments(
        platform, [entry.resource for entry in stored_deployments]
    )
    rows = [
        {
            "name": entry.resource.name,
            "health": health_by_deployment.get(entry.resource.name),
            "project": entry.resource.project,
            "phase": entry.status.phase,
            "version": (primary := progress_from_status(entry.status).primary_version)
            and primary.version,
            "message": getattr(entry.status.condition("Ready"), "message", ""),
        }
        for entry in stored_deployments
    ]
    return render_page("deployments", who, rows=rows, find=find, next=cursor)


@routes.add("GET", "/deployments/{deployment}", Role.VIEWER, response_class=HTMLResponse)
def deployment(platform: PlatformDep, who: Caller, deployment: str) -> HTMLResponse:
    """Renders a deployment's rollout, actions and history."""
    with platform.catalog() as catalog:
        stored_deployment = catalog.get("Deployment", deployment)
        events = visible_events(who, resource_history(catalog, "Deployment", deployment))
    spec, name = (
        DeploymentSpec.model_validate(stored_deployment.resource.spec),
        stored_deployment.resource.name,
    )
    rollout = deployment_operations.rollout(platform, who, deployment)
    versions = {
        version for version in (rollout["current"], rollout["candidate"]) if version is not None
    }
    return render_page(
        "deployment",
        who,
        charts=build_deployment_charts(platform, name, spec, versions, events),
        **rollout,
        health=unhealthy_deployments(platform, [stored_deployment.resource]).get(name),
        family=spec.family,
        project=stored_deployment.resource.project,
        orders=_ROLLOUT_ACTIONS,
        events=events[: -_MAX_EVENTS - 1 : -1],
    )


@routes.add("GET", "/models", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def models(platform: PlatformDep, who: Caller, find: str = "", after: str = "") -> HTMLResponse:
    """Renders the model versions that match conditions such as ``auc>0.7``."""
    rows, problem = list[ModelSearchHit](), ""
    try:
        rows = model_operations.search(platform, who, find.split(), "", after, _PAGE_SIZE + 1)
    except (BadInput, NotFound) as error:
        problem = str(error.what)
    rows, extra_rows = rows[:_PAGE_SIZE], rows[_PAGE_SIZE:]
    cursor = f"{rows[-1]['family']}:{rows[-1]['version']}" if extra_rows else ""
    return render_page("models", who, rows=rows, find=find, problem=problem, next=cursor)


@routes.add("GET", "/models/{reference}", Role.VIEWER, response_class=HTMLResponse)
def model(platform: PlatformDep, who: Caller, reference: str) -> HTMLResponse:
    """Renders a model version's lineage, and its metrics next to the champion's."""
    with platform.gallery() as gallery:
        version = model_record(gallery, find_version(gallery, reference))
    family, name = version["family"], f"{version['family']}:{version['version']}"
    champion = "" if CHAMPION in version["aliases"] else _champion_reference(platform, family)
    with open_gatekeeper(platform) as keeper:
        (predecessor,) = keeper.predecessors(family, CHAMPION)
        clearance = keeper.ask(find_version(keeper.gallery, name), predecessor, [])
    warning = f"This version is held: {clearance.why}" if clearance.state == "held" else ""
    lineage = model_operations.lineage(platform, name)
    metrics = model_operations.compare(platform, champion or name, name)
    test_metrics = [
        m for m in metrics if m["metric"].startswith("test.") and "=" not in m["metric"]
    ]
    return render_page(
        "model",
        who,
        name=name,
        version=version,
        project=family_project(platform, family),
        against=champion,
        warning=warning,
        metrics=metrics,
        first=test_metrics,
        origin=_provenance_fields(lineage["madeFrom"], version),
        children=lineage["parentOf"],
    )


@routes.add("GET", "/features", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def features(
    platform: PlatformDep,
    who: Caller,
    text: str = "",
    offset: Annotated[int, Query(ge=0, le=10**9)] = 0,
) -> HTMLResponse:
    """Renders the features that match the search terms."""
    results = discovery_operations.search_features(
        platform, who, text, offset=offset, limit=_PAGE_SIZE
    )
    end = offset + _PAGE_SIZE
    next_offset = end if results["total"] > end else 0
    return render_page(
        "features",
        who,
        rows=results["features"],
        total=results["total"],
        text=text,
        next=next_offset,
    )


@routes.add("GET", "/features/{view}", Role.VIEWER, response_class=HTMLResponse)
def feature(platform: PlatformDep, who: Caller, view: str) -> HTMLResponse:
    """Renders a feature view's definitions, distributions, lineage and dependents."""
    description = discovery_routes.show_view(platform, who, view)
    statistics = description["statistics"]["features"] if "statistics" in description else []
    graph = discovery_routes.lineage(platform, who, f"feature/{view}:*")
    source = description.get("source")
    definition = (
        _visible_source(platform, who, source["name"]) if isinstance(source, dict) else None
    )
    derived = None
    if definition is not None and definition.derived is not None:
        derived = {
            **describe_derivation(definition.derived),
            **describe_state(platform, definition),
        }
    return render_page(
        "feature",
        who,
        **{"statistics": None, "entity": None, **description},
        measured={feature_stats["feature"]: feature_stats for feature_stats in statistics},
        of=graph["of"],
        reasons=[] if definition is None else count_dead_letter_reasons(platform, definition),
        picture=layout_lineage(graph),
        derived=derived,
    )


def _visible_source(platform: Platform, identity: Identity, name: str) -> Source | None:
    """Returns a source's definition, if the caller has access to it."""
    with platform.catalog() as catalog:
        stored = catalog.find("Source", name)
    if stored is None or not identity.may(Role.VIEWER, stored.resource.project):
        return None
    source = stored.resource.definition
    return source if isinstance(source, Source) else None


@routes.add("GET", "/runs", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def runs(
    platform: PlatformDep, who: Caller, offset: Annotated[int, Query(ge=0, le=10**9)] = 0
) -> HTMLResponse:
    """Renders the training runs."""
    end = offset + _PAGE_SIZE
    rows = list_runs(platform, who, limit=end + 1)
    return render_page("runs", who, rows=rows[offset:end], next=end if len(rows) > end else 0)


@routes.add("GET", "/automation", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def automation(platform: PlatformDep, who: Caller, after: str = "") -> HTMLResponse:
    """Renders the monitors, rules, schedules and experiments."""
    stored_resources, cursor = list_resource_page(
        platform, who, *_AUTOMATION_KINDS, limit=_PAGE_SIZE, after=after
    )
    rows = [
        {
            **document,
            "said": [c["message"] for c in document["status"]["conditions"] if c["message"]],
        }
        for document in map(to_resource_document, stored_resources)
    ]
    return render_page("automation", who, rows=rows, next=cursor)


@routes.add("GET", "/experiments/{experiment}", Role.VIEWER, response_class=HTMLResponse)
def experiment(platform: PlatformDep, experiment: str) -> HTMLResponse:
    """Renders an experiment's report, with charts."""
    return HTMLResponse(
        render_report_page(experiment_operations.experiment_report(platform, experiment))
    )


@routes.add("GET", "/predictions", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def prediction(
    platform: PlatformDep,
    who: Caller,
    id: str = "",
    of: str = "",
    recompute: bool = False,
    model: str = "",
) -> HTMLResponse:
    """Renders a prediction with its model version, features and feature contributions.

    Without an id, lists recent requests to ``model``, which defaults to the busiest model.
    """
    if not id:
        families = _busiest_families(platform, who)
        model = model or next(iter(families), "")
        if model:
            require_visible(who, platform, {"family": model})
        rows = monitoring_routes.latest_predictions(platform, model, _PAGE_SIZE) if model else []
        return render_page("prediction", who, id="", models=families, model=model, rows=rows)
    id, record, explanation, problem, explain_error = id.strip(), None, None, "", ""
    try:
        record = monitoring_routes.prediction_record(platform, who, id, recompute) if id else None
    except TondoError as error:
        problem = error.what
    try:
        explanation = (
            deployment_operations.explain_prediction(platform, who, id, of) if record else None
        )
    except TondoError as error:
        explain_error = error.what
    return render_page(
        "prediction",
        who,
        id=id,
        record=record,
        found=explanation,
        problem=problem,
        doubt=explain_error,
        is_recomputed=recompute,
    )


@routes.get("/live.js", response_class=FileResponse)
def script() -> FileResponse:
    """Serves the script that refreshes pages automatically."""
    return FileResponse(TEMPLATE_DIR / "live.js", media_type="text/javascript")


def _busiest_families(platform: Platform, identity: Identity) -> list[str]:
    """Returns the caller's visible model families, by descending traffic in the last hour."""
    counts = SloLedger(platform.home.levels).recent_counts(RECENT_WINDOW, platform.clock.now())
    projects, request_counts = projects_by_family(platform), Counter[str]()
    with platform.catalog() as catalog:
        for resource in catalog.resources("Deployment"):
            family, name = (
                resource.spec["family"],
                resource.spec.get("model") or resource.spec["family"],
            )
            if identity.may(Role.VIEWER, projects.get(family, ALL_PROJECTS)):
                request_counts[family] += counts[name].requests if name in counts else 0
    return [family for family, _ in request_counts.most_common(_MAX_MODELS)]


def _traffic_charts(request: Request, clock: Clock) -> list[Chart]:
    """Builds the charts of recent traffic across the platform."""
    recent_metrics: RecentMetrics = request.app.state.metrics
    now = clock.now()
    request_lines = merge_lines(
        recent_metrics.lines("tondo_requests_total", now), lambda labels: f"{labels[-1][:1]}xx"
    )
    degraded_lines = merge_lines(
        recent_metrics.lines("tondo_degraded_total", now), lambda labels: f"level {labels[0]}"
    )
    charts = [
        build_time_chart("Requests, by status", "per second", request_lines),
        build_time_chart("Latency", "ms", recent_metrics.lines("tondo_request_latency_ms", now)),
        build_time_chart("Degraded responses", "per second", degraded_lines),
        build_time_chart(
            "Features read", "per second", recent_metrics.lines("tondo_feature_states_total", now)
        ),
    ]
    return [chart for chart in charts if chart is not None][:_MAX_CHARTS]


def _visible_changes(platform: Platform, identity: Identity, limit: int) -> list[ProjectAuditEntry]:
    """Returns the recent changes that the caller may view.

    Access depends on the project that owned the resource when it was changed.
    """
    lookup_project, can_view_all = (
        subject_project_lookup(platform),
        identity.may(Role.VIEWER, ALL_PROJECTS),
    )

    def can_view(row: ProjectAuditEntry) -> bool:
        return can_view_all or identity.may(
            Role.VIEWER, row["project"] or lookup_project(row["subject"])
        )

    return latest_changes(platform, limit, can_view)


def _urgency_key(slo_row: ModelServiceLevels) -> tuple[bool, float, int]:
    """Returns a sort key: failing deployments first, then lowest remaining error budget.

    Deployments with too little traffic to compute a budget sort last.
    """
    remaining_budget = slo_row.budget_left
    return (
        slo_row.health.state not in ("down", "failing"),
        2.0 if remaining_budget is None else remaining_budget,
        slo_row.promised.tier,
    )


def _champion_reference(platform: Platform, family: str) -> str:
    """Returns a family's champion as ``FAMILY:VERSION``, or "" if it has none."""
    with platform.gallery() as gallery:
        alias_changes = [change for change in gallery.history(family) if change.alias == CHAMPION]
    return f"{family}:{alias_changes[-1].to}" if alias_changes and alias_changes[-1].to else ""


def _provenance_fields(sources: ModelSources, version: ModelRecord) -> dict[str, str]:
    parameters = ", ".join(
        f"{n} {v}" for n, v in sources["parameters"].items() if n not in SPLIT_END_SETTINGS
    )
    fields = {
        "run": sources["run_id"],
        "commit": sources["commit"],
        "parameters": parameters,
        "training set": sources["training_set"],
        "made from": ", ".join(sources["parents"]),
        "service": version["service"],
        "package": version["digest"],
    }
    return {name: value for name, value in fields.items() if value}
