"""The pages of the console. Their data come from the handlers of the control API."""

from __future__ import annotations

from collections import Counter
from functools import cache, partial
from heapq import nsmallest
from typing import Annotated

from fastapi import Query, Request
from fastapi.responses import FileResponse, HTMLResponse

from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.api.console.charts import merged, over_time
from tondo.app.api.console.deployment_charts import course_of
from tondo.app.api.console.lineage_picture import picture_of
from tondo.app.api.console.rendering import HERE, page
from tondo.app.api.listing import page_of
from tondo.app.api.recent_metrics import RecentMetrics
from tondo.app.api.routing import Caller, Installed, Routes
from tondo.app.audit.results import ProjectAuditEntry
from tondo.app.audit.service.log import latest
from tondo.app.catalog.deployment_status import progress_of
from tondo.app.catalog.documents import document_of
from tondo.app.catalog.history import history_of
from tondo.app.catalog.model_versions import find_version
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec
from tondo.app.control.warnings.replacement import replacement_warning
from tondo.app.deployments import operations as deployment_operations
from tondo.app.deployments.policy.serving_health import with_unhealthy
from tondo.app.diagnostics.operations.overview import needed
from tondo.app.diagnostics.service.service_levels import ModelLevels, measured, unhealthy
from tondo.app.discovery import operations as discovery_operations
from tondo.app.discovery import routes as discovery_routes
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.app.experiments import operations as experiment_operations
from tondo.app.experiments.service.page import report_page
from tondo.app.installation.compose import Platform
from tondo.app.models import operations as model_operations
from tondo.app.models.results import ModelRecord, ModelSearchHit, ModelSources
from tondo.app.models.service.versions import on_record
from tondo.app.monitoring import routes as monitoring_routes
from tondo.app.operations.declaring import Scope
from tondo.app.operations.permissions import seen
from tondo.app.operations.project_lookup import families_in, family_home, homes_in
from tondo.app.resources.operations import own_events
from tondo.app.runs.operations import list_runs
from tondo.app.slo.policy.service_levels import RECENT, percent
from tondo.app.slo.service.ledger import LevelLedger
from tondo.app.streams.results import DeadLetterReason
from tondo.app.streams.service.overview import dead_letters
from tondo.features.definitions.sources import Source
from tondo.features.system.clock import Clock
from tondo.training.evaluation_page.charts import Chart
from tondo.training.splits import ENDS

routes = Routes("Console")
_PAGE = 50
_EVENTS = 100
_WORST = 10
_MODELS = 10
_CHARTS = 3
"""As many fit side by side; there are degraded answers only after a failure."""
_AUTOMATIC = ("Experiment", "Monitor", "Rule", "Schedule")
_ORDERS = ("pause", "resume", "promote", "abort", "undo")


@routes.add("GET", "", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def home(request: Request, platform: Installed, who: Caller) -> HTMLResponse:
    """What needs attention, what is promised, and what changed."""
    is_seen = cache(partial(who.may, Role.VIEWER))  # asked of thousands of deployments
    levels = [each for each in measured(platform) if is_seen(each.deployment.project)]
    troubled = (each.data() for each in levels if each.health.state != "ok")
    return page(
        "home",
        who,
        needed=with_unhealthy(needed(platform, who), troubled),
        share=percent,
        levels=[each.data() for each in nsmallest(_WORST, levels, key=_strain)],
        total=len(levels),
        requests=sum(each.hour.counts.requests for each in levels),
        charts=_answers(request, platform.clock) if who.may(Role.VIEWER, EVERYWHERE) else [],
        changes=_changes(platform, who, 10),
    )


@routes.add("GET", "/changes", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def changes(platform: Installed, who: Caller) -> HTMLResponse:
    """Who changed what, the latest first."""
    return page("changes", who, changes=_changes(platform, who, _EVENTS))


@routes.add("GET", "/deployments", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def deployments(platform: Installed, who: Caller, find: str = "", after: str = "") -> HTMLResponse:
    """Deployments with their state."""
    stored, following = page_of(
        platform, who, "Deployment", limit=_PAGE, after=after, named=find.strip()
    )
    health = unhealthy(platform, [each.resource for each in stored])
    rows = [
        {
            "name": each.resource.name,
            "health": health.get(each.resource.name),
            "project": each.resource.project,
            "phase": each.status.phase,
            "version": (pushed := progress_of(each.status).pushed) and pushed.version,
            "message": getattr(each.status.condition("Ready"), "message", ""),
        }
        for each in stored
    ]
    return page("deployments", who, rows=rows, find=find, next=following)


@routes.add("GET", "/deployments/{deployment}", Role.VIEWER, response_class=HTMLResponse)
def deployment(platform: Installed, who: Caller, deployment: str) -> HTMLResponse:
    """One deployment: its rollout, its orders and its history."""
    with platform.catalog() as catalog:
        stored = catalog.get("Deployment", deployment)
        events = own_events(who, history_of(catalog, "Deployment", deployment))
    spec, name = DeploymentSpec.model_validate(stored.resource.spec), stored.resource.name
    rollout = deployment_operations.rollout(platform, who, deployment)
    versions = {each for each in (rollout["current"], rollout["candidate"]) if each is not None}
    return page(
        "deployment",
        who,
        charts=course_of(platform, name, spec, versions, events),
        **rollout,
        health=unhealthy(platform, [stored.resource]).get(name),
        family=spec.family,
        project=stored.resource.project,
        orders=_ORDERS,
        events=events[: -_EVENTS - 1 : -1],
    )


@routes.add("GET", "/models", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def models(platform: Installed, who: Caller, find: str = "", after: str = "") -> HTMLResponse:
    """Model versions, by conditions such as ``auc>0.7``."""
    rows, problem = list[ModelSearchHit](), ""
    try:
        rows = model_operations.search(platform, who, find.split(), "", after, _PAGE + 1)
    except (BadInput, NotFound) as error:
        problem = str(error.what)
    rows, more = rows[:_PAGE], rows[_PAGE:]
    following = f"{rows[-1]['family']}:{rows[-1]['version']}" if more else ""
    return page("models", who, rows=rows, find=find, problem=problem, next=following)


@routes.add("GET", "/models/{reference}", Role.VIEWER, response_class=HTMLResponse)
def model(platform: Installed, who: Caller, reference: str) -> HTMLResponse:
    """One version: its metrics beside the champion's, and where it comes from."""
    with platform.gallery() as gallery:
        version = on_record(gallery, find_version(gallery, reference))
    family, name = version["family"], f"{version['family']}:{version['version']}"
    against = "" if CHAMPION in version["aliases"] else _champion(platform, family)
    with platform.gallery() as gallery:
        warning = replacement_warning(*(find_version(gallery, n) for n in (name, against or name)))
    line = model_operations.lineage(platform, name)
    metrics = model_operations.compare(platform, against or name, name)
    whole = [m for m in metrics if m["metric"].startswith("test.") and "=" not in m["metric"]]
    return page(
        "model",
        who,
        name=name,
        version=version,
        project=family_home(platform, family),
        against=against,
        warning=warning,
        metrics=metrics,
        first=whole,
        origin=_origin(line["madeFrom"], version),
        children=line["parentOf"],
    )


@routes.add("GET", "/features", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def features(
    platform: Installed,
    who: Caller,
    text: str = "",
    offset: Annotated[int, Query(ge=0, le=10**9)] = 0,
) -> HTMLResponse:
    """Features, by words."""
    found = discovery_operations.search_features(platform, who, text, offset=offset, limit=_PAGE)
    end = offset + _PAGE
    following = end if found["total"] > end else 0
    return page(
        "features", who, rows=found["features"], total=found["total"], text=text, next=following
    )


@routes.add("GET", "/features/{view}", Role.VIEWER, response_class=HTMLResponse)
def feature(platform: Installed, who: Caller, view: str) -> HTMLResponse:
    """One feature view: meanings, distributions, lineage, and who would notice a change."""
    description = discovery_routes.show_view(platform, who, view)
    statistics = description["statistics"]["features"] if "statistics" in description else []
    graph = discovery_routes.lineage(platform, who, f"feature/{view}:*")
    source = description.get("source")
    return page(
        "feature",
        who,
        **{"statistics": None, "entity": None, **description},
        measured={each["feature"]: each for each in statistics},
        of=graph["of"],
        reasons=_set_aside(platform, who, source["name"]) if isinstance(source, dict) else [],
        picture=picture_of(graph),
    )


def _set_aside(platform: Platform, who: Identity, source: str) -> list[DeadLetterReason]:
    """Why rows of a source are no events, for those who may see its values."""
    with platform.catalog() as catalog:
        resources = [stored.resource for stored in catalog.list("Source")]
    visible = [each.definition for each in resources if who.may(Role.VIEWER, each.project)]
    for definition in visible:
        if isinstance(definition, Source) and definition.name == source:
            return dead_letters(platform, definition)
    return []


@routes.add("GET", "/runs", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def runs(
    platform: Installed, who: Caller, offset: Annotated[int, Query(ge=0, le=10**9)] = 0
) -> HTMLResponse:
    """Training runs."""
    end = offset + _PAGE
    rows = list_runs(platform, who, limit=end + 1)
    return page("runs", who, rows=rows[offset:end], next=end if len(rows) > end else 0)


@routes.add("GET", "/automation", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def automation(platform: Installed, who: Caller, after: str = "") -> HTMLResponse:
    """What the platform does automatically: monitors, rules, schedules and experiments."""
    stored, following = page_of(platform, who, *_AUTOMATIC, limit=_PAGE, after=after)
    rows = [
        {**each, "said": [c["message"] for c in each["status"]["conditions"] if c["message"]]}
        for each in map(document_of, stored)
    ]
    return page("automation", who, rows=rows, next=following)


@routes.add("GET", "/experiments/{experiment}", Role.VIEWER, response_class=HTMLResponse)
def experiment(platform: Installed, experiment: str) -> HTMLResponse:
    """The report of an experiment, with charts."""
    return HTMLResponse(report_page(experiment_operations.experiment_report(platform, experiment)))


@routes.add("GET", "/predictions", Role.VIEWER, Scope.CHOSEN, response_class=HTMLResponse)
def prediction(
    platform: Installed,
    who: Caller,
    id: str = "",
    of: str = "",
    recompute: bool = False,
    model: str = "",
) -> HTMLResponse:
    """Who answered a request, from which features, and what each of them contributed.

    Without an id, the page lists the latest requests to a model, at first to the busiest one.
    """
    if not id:
        models = _asked(platform, who)
        model = model or next(iter(models), "")
        if model:
            seen(who, platform, {"family": model})
        rows = monitoring_routes.latest_predictions(platform, model, _PAGE) if model else []
        return page("prediction", who, id="", models=models, model=model, rows=rows)
    id, record, found, problem, doubt = id.strip(), None, None, "", ""
    try:
        record = monitoring_routes.prediction_record(platform, who, id, recompute) if id else None
    except TondoError as error:
        problem = error.what
    try:
        found = deployment_operations.explain_prediction(platform, who, id, of) if record else None
    except TondoError as error:
        doubt = error.what
    return page(
        "prediction",
        who,
        id=id,
        record=record,
        found=found,
        problem=problem,
        doubt=doubt,
        is_recomputed=recompute,
    )


@routes.get("/live.js", response_class=FileResponse)
def script() -> FileResponse:
    """Keeps the pages up to date."""
    return FileResponse(HERE / "live.js", media_type="text/javascript")


def _asked(platform: Platform, who: Identity) -> list[str]:
    """The families that the caller may see, those with the most requests in the last hour first."""
    asked = LevelLedger(platform.home.levels).lately(RECENT, platform.clock.now())
    homes, requests = families_in(platform), Counter[str]()
    with platform.catalog() as catalog:
        for each in catalog.resources("Deployment"):
            family, name = each.spec["family"], each.spec.get("model") or each.spec["family"]
            if who.may(Role.VIEWER, homes.get(family, EVERYWHERE)):
                requests[family] += asked[name].requests if name in asked else 0
    return [family for family, _ in requests.most_common(_MODELS)]


def _answers(request: Request, clock: Clock) -> list[Chart]:
    """How the whole platform has answered lately."""
    recent: RecentMetrics = request.app.state.metrics
    now = clock.now()
    requests = merged(
        recent.lines("tondo_requests_total", now), lambda labels: f"{labels[-1][:1]}xx"
    )
    degraded = merged(
        recent.lines("tondo_degraded_total", now), lambda labels: f"level {labels[0]}"
    )
    drawn = [
        over_time("Requests, by status", "per second", requests),
        over_time("Latency", "ms", recent.lines("tondo_request_latency_ms", now)),
        over_time("Degraded answers", "per second", degraded),
        over_time("Features read", "per second", recent.lines("tondo_feature_states_total", now)),
    ]
    return [chart for chart in drawn if chart is not None][:_CHARTS]


def _changes(platform: Platform, who: Identity, limit: int) -> list[ProjectAuditEntry]:
    """The latest changes in projects that the caller may see, judged by the time of the change."""
    home, sees_all = homes_in(platform), who.may(Role.VIEWER, EVERYWHERE)

    def is_seen(row: ProjectAuditEntry) -> bool:
        return sees_all or who.may(Role.VIEWER, row["project"] or home(row["subject"]))

    return latest(platform, limit, is_seen)


def _strain(level: ModelLevels) -> tuple[bool, float, int]:
    """Sorts failing deployments first, then by error budget, and those hardly asked last."""
    left = level.budget_left
    return (
        level.health.state not in ("down", "failing"),
        2.0 if left is None else left,
        level.promised.tier,
    )


def _champion(platform: Platform, family: str) -> str:
    """The champion of a family as ``FAMILY:VERSION``; empty if it has none."""
    with platform.gallery() as gallery:
        moves = [move for move in gallery.history(family) if move.alias == CHAMPION]
    return f"{family}:{moves[-1].to}" if moves and moves[-1].to else ""


def _origin(line: ModelSources, version: ModelRecord) -> dict[str, str]:
    parameters = ", ".join(f"{n} {v}" for n, v in line["parameters"].items() if n not in ENDS)
    found = {
        "run": line["run_id"],
        "commit": line["commit"],
        "parameters": parameters,
        "training set": line["training_set"],
        "made from": ", ".join(line["parents"]),
        "service": version["service"],
        "package": version["digest"],
    }
    return {name: value for name, value in found.items() if value}
