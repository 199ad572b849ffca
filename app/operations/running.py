"""What runs: rollouts, experiments, monitors, service levels and alerts."""

from __future__ import annotations

from typing import Annotated, Any, Literal
from urllib.parse import quote

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.hints import hint_for
from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.alerts.service.alerting import list_alerts, silence_alerts
from tondo.app.alerts.service.delivery import send_test
from tondo.app.alerts.service.owners import former_projects
from tondo.app.alerts.service.unchecked import outage_rows, unchecked_rows
from tondo.app.catalog.chains import chains_in
from tondo.app.catalog.kinds import kind_of
from tondo.app.catalog.platform_parts import PARTS
from tondo.app.catalog.served_models import deployment_of
from tondo.app.catalog.specs import DeploymentSpec, ExperimentSpec
from tondo.app.data.service.online import old_data_in
from tondo.app.deployments.service.examples import example_of, predict_command
from tondo.app.deployments.service.explaining import explain
from tondo.app.deployments.service.rollouts import check_outcomes, order, rollout_of
from tondo.app.diagnostics.service.service_levels import service_levels
from tondo.app.errors import usage
from tondo.app.experiments.service.deciding import adapt, decide
from tondo.app.experiments.service.report import report
from tondo.app.installation.compose import Platform
from tondo.app.installation.http import ask_service
from tondo.app.monitoring.service import acting
from tondo.app.monitoring.service.live_quality import Period, live_quality
from tondo.app.operations.data import Until, end_of
from tondo.app.operations.declaring import Advance, Scope, operation
from tondo.app.operations.permissions import (
    Data,
    hidden_as,
    of_caller,
    refuse_without,
    seen,
    visible,
    visible_families,
)
from tondo.app.operations.subjects import families_in, home_of, homes_in
from tondo.app.times import read_duration, read_length, read_moment


class Order(BaseModel):
    """An order to the rollout of a deployment, with its reason."""

    model_config = ConfigDict(extra="forbid")

    order: Literal["pause", "resume", "promote", "abort", "undo"]
    reason: str = ""


class Decision(BaseModel):
    """The arm of an experiment that is to answer everybody."""

    model_config = ConfigDict(extra="forbid")

    arm: str
    reason: str


class Quality(BaseModel):
    """Which predictions to score, and how long afterwards their outcomes count."""

    model_config = ConfigDict(extra="forbid")

    since: Annotated[str | None, Field(alias="from")] = None
    until: str | None = None
    every: str | None = None
    within: str = "7d"


class Question(BaseModel):
    """A request to a served model, in the form of the prediction service."""

    model_config = ConfigDict(extra="allow")


class Silence(BaseModel):
    """A resource whose alerts are not delivered for a time, such as ``2h``."""

    model_config = ConfigDict(extra="forbid")

    resource: Annotated[str, Field(pattern="^[^/]+(/[^/]+){1,2}$")]
    length: Annotated[str, Field(alias="for")]
    reason: str = ""


@operation("GET", "/slo", Role.VIEWER, Scope.CHOSEN)
def slo(platform: Platform, who: Identity, project: str = "") -> list[Data]:
    """What deployments promise, what was measured, and the error budget left."""
    if project:
        refuse_without(who, Role.VIEWER, project)
    return visible(service_levels(platform, project), who, lambda row: str(row["project"]))


@operation("GET", "/rollouts/{deployment}", Role.VIEWER)
def rollout(platform: Platform, who: Identity, deployment: str) -> Data:
    """The stages of a rollout, and what the latest one has found."""
    state = rollout_of(platform, deployment)
    project = homes_in(platform)(f"Deployment/{deployment}")
    return {**state, "hint": hint_for(who, state["hint"], project)}


@operation("POST", "/rollouts/{deployment}", Role.OWNER)
def order_rollout(platform: Platform, who: Identity, deployment: str, request: Order) -> Data:
    """Pauses, resumes, promotes, aborts or undoes a rollout."""
    with platform.catalog() as catalog:
        spec = catalog.get("Deployment", deployment).resource.spec
    if request.order == "undo":
        _refuse_others_model(platform, who, DeploymentSpec.model_validate(spec))
    return order(platform, deployment, request.order, request.reason)


@operation("POST", "/rollouts/{deployment}/outcomes", Role.OWNER)
def check_rollout(platform: Platform, deployment: str, advance: Advance) -> Data:
    """Compares how the answers in a stage turned out, and takes back a version that is worse."""
    advance("compare outcomes", 0, 1)
    return check_outcomes(platform, deployment)


@operation("GET", "/experiments/{experiment}/report", Role.VIEWER)
def experiment_report(
    platform: Platform, experiment: str, until: str = "", segment: str = ""
) -> Data:
    """Compares the arms of an experiment, after checking that the assignment is sound."""
    end = read_moment(until) if until else None
    return report(platform, experiment, _quietly, end, segment)


@operation("POST", "/experiments/{experiment}/decision", Role.OWNER)
def decide_experiment(
    platform: Platform, who: Identity, experiment: str, request: Decision
) -> Data:
    """Ends an experiment, and deploys the version of one of its arms."""
    with platform.catalog() as catalog:
        spec = ExperimentSpec.model_validate(catalog.get("Experiment", experiment).resource.spec)
        deployment, served = deployment_of(spec.model, catalog.list("Deployment"))
    refuse_without(who, Role.OWNER, deployment.resource.project)
    _refuse_others_model(platform, who, served)
    return decide(platform, experiment, request.arm, request.reason)


@operation("GET", "/explanation", Role.VIEWER, Scope.CHOSEN)
def explain_prediction(platform: Platform, who: Identity, request: str, of: str = "") -> Data:
    """What each feature contributed to the prediction with this ``request_id``."""
    return explain(platform, request, of, visible_families(platform, who))


@operation("POST", "/monitors/{monitor}/check", Role.VIEWER, changes=False)
def check_monitor(platform: Platform, monitor: str, request: Until, advance: Advance) -> Data:
    """Compares recent data with the champion's training data."""
    return acting.check_monitor(platform, monitor, end_of(platform, request.until), advance)


@operation("POST", "/families/{family}/quality", Role.VIEWER, changes=False)
def quality(platform: Platform, family: str, request: Quality, advance: Advance) -> Data:
    """Scores each version's logged predictions on real outcomes."""
    with usage():
        start, end = (read_moment(t) if t else None for t in (request.since, request.until))
        period = Period(start, end, read_duration(request.every) if request.every else 0)
        within = read_duration(request.within)
    return live_quality(platform, family, period, within, advance)


@operation("POST", "/served/{model}/predictions", Role.VIEWER, Scope.CHOSEN, changes=False)
def predict(
    platform: Platform, who: Identity, model: str, request: Question, explain: bool = False
) -> Data:
    """Sends one request to the prediction service."""
    name = of_caller(platform, who).model_called(model)
    with platform.catalog() as catalog:
        chain = chains_in(each.resource for each in catalog.list("Chain")).get(name)
    if chain is None:
        _served(platform, who, model)
    else:
        with hidden_as(who, "Model", model):
            seen(who, platform, {"kind": "Chain", "name": chain.name})
    path = f"/v1/models/{quote(name)}/predict{'?explain=1' if explain else ''}"
    return dict(ask_service(platform, path, request.model_dump()))


def _served(platform: Platform, who: Identity, model: str) -> DeploymentSpec:
    """What is served under a public name. Raises NotFound for what the caller may not see."""
    name = of_caller(platform, who).model_called(model)
    with hidden_as(who, "Model", model), platform.catalog() as catalog:
        deployment, spec = deployment_of(name, catalog.list("Deployment"))
        seen(who, platform, {"deployment": deployment.resource.name})
    return spec


@operation("GET", "/served/{model}/example", Role.VIEWER, Scope.CHOSEN)
def example(platform: Platform, who: Identity, model: str) -> Data:
    """A request to a served model, with keys and fields from its training set."""
    spec = _served(platform, who, model)
    with platform.gallery() as gallery:
        version = gallery.get(spec.family, spec.reference)
        request = example_of(platform, version, spec.part)
    command = predict_command(spec.served_as, request)
    about = {"model": spec.served_as, "version": version.name, "predict": command}
    remarks = old_data_in(platform, version.service) if version.service else []
    return {**about, "request": request, **({"remarks": remarks} if remarks else {})}


@operation("POST", "/experiments/{experiment}/adaptation", Role.OWNER)
def adapt_experiment(platform: Platform, experiment: str) -> Data:
    """Gives the arms that do better a larger share."""
    return adapt(platform, experiment)


@operation("POST", "/alerts/test", Role.OPERATOR, noted="Platform")
def test_alerts(platform: Platform) -> Data:
    """Sends an alert and its end to all receivers now, to see whether they arrive."""
    send_test(platform)
    return {"sent": True}


@operation("GET", "/alerts", Role.VIEWER, Scope.CHOSEN)
def alerts(platform: Platform, who: Identity) -> list[Data]:
    """The alerts of the last 30 days, the latest first."""
    home, recorded = homes_in(platform), list_alerts(platform)

    def may_see(address: str) -> bool:
        return who.may(Role.VIEWER, home(address))

    with platform.catalog() as catalog:
        former = {row["id"]: former_projects(catalog, row) for row in recorded}

    def projects(row: Data) -> list[str]:
        return former.get(row["id"]) or [home(row["resource"])]

    rows = [
        *unchecked_rows(platform, may_see),
        *outage_rows(recorded, may_see),
        *(row for row in recorded if all(who.may(Role.VIEWER, p) for p in projects(row))),
    ]
    return [{**row, "hint": hint_for(who, row["hint"], projects(row)[0])} for row in rows]


@operation("POST", "/silences", Role.OWNER, Scope.CHOSEN)
def silence(platform: Platform, who: Identity, request: Silence) -> Data:
    """Delivers no alerts of a resource, or of a part of the platform, for a time."""
    address = request.resource
    if address in PARTS:
        refuse_without(who, Role.OPERATOR, EVERYWHERE)
    else:
        kind, _, text = address.partition("/")
        name = of_caller(platform, who).called(kind_of(kind), text)
        seen(who, platform, {"kind": kind, "name": name})
        with platform.catalog() as catalog:
            resource = catalog.get(kind_of(kind), name).resource
        refuse_without(who, Role.OWNER, home_of(resource, {}))
        address = resource.address
    until = silence_alerts(platform, address, read_length(request.length), request.reason)
    return {"resource": address, "until": until}


def _refuse_others_model(platform: Platform, who: Identity, spec: DeploymentSpec) -> None:
    """Raises Forbidden if an alias would move whose family is in a project of others."""
    if isinstance(spec.reference, str):
        refuse_without(who, Role.OWNER, families_in(platform).get(spec.family, ""))


def _quietly(*progress: Any) -> None:
    """Drops the progress: an answer has no place for it."""
