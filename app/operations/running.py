"""What runs: rollouts, experiments, training runs, service levels and alerts."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Literal
from urllib.parse import quote

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.control.chains import chains_in
from tondo.app.control.kinds import kind_of
from tondo.app.control.outages import PARTS
from tondo.app.control.policies import deployment_of
from tondo.app.control.resources import Resource
from tondo.app.control.specs import DeploymentSpec, ExperimentSpec
from tondo.app.errors import Conflict, NotFound, TondoError, usage
from tondo.app.experiments.deciding import adapt, decide
from tondo.app.experiments.report import report
from tondo.app.lifecycle.alerting import list_alerts, send_test, silence_alerts
from tondo.app.lifecycle.doctor import examine
from tondo.app.lifecycle.logs import logs
from tondo.app.lifecycle.next_step import example_of, next_command, predict_command
from tondo.app.lifecycle.rollouts import check_outcomes, order, rollout_of
from tondo.app.lifecycle.service_levels import service_levels
from tondo.app.lifecycle.status import status as processes
from tondo.app.models import runs, training
from tondo.app.models.backfill import plan_backfill
from tondo.app.models.explaining import explain
from tondo.app.models.model_files import latest_sent, project_of, sent_to
from tondo.app.models.request import RunRequest, new_run_id
from tondo.app.models.request import Search as SearchPlan
from tondo.app.monitoring import acting
from tondo.app.monitoring.live_quality import Period, live_quality
from tondo.app.operations.data import Until, end_of
from tondo.app.operations.declaring import Advance, Scope, operation, sent_file
from tondo.app.operations.permissions import Data, of_caller, refuse_without, seen, visible
from tondo.app.operations.sent_code import project_in
from tondo.app.operations.subjects import families_in, home_of, homes_in
from tondo.app.platform.compose import Platform
from tondo.app.platform.http import ask_service
from tondo.app.times import read_duration, read_length, read_moment, read_span, written
from tondo.training.tuning.space import read_space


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


class Search(BaseModel):
    """How to look for the best settings; see ``tondo tune``."""

    model_config = ConfigDict(extra="forbid")

    trials: Annotated[int, Field(ge=1)] = 50
    method: Literal["tpe", "random", "pbt"] = "tpe"
    asha: bool = False
    max_time: Annotated[str | None, Field(alias="maxTime")] = None
    max_cost: Annotated[float | None, Field(alias="maxCost", ge=0)] = None
    resume: Annotated[bool, Field(description="Resume the last one with its original options.")] = (
        False
    )


class Training(BaseModel):
    """A model to train, with parameters such as ``{"max_depth": 4}``."""

    model_config = ConfigDict(extra="forbid")

    family: str
    settings: dict[str, str | int | float | bool] = {}
    promote: bool = False
    why: str = ""
    code: str = sent_file(
        "", description="The id of a .tar.gz file with the model's project, if it is sent."
    )
    first: Annotated[str, Field(alias="from", description="The first step to run anew.")] = ""
    last: Annotated[str, Field(alias="to", description="The last step to run.")] = ""
    sample: Annotated[str, Field(description="Such as `1%`; then no version is registered.")] = ""
    if_new: Annotated[bool, Field(alias="ifNew")] = False
    run: Annotated[
        str, Field(pattern=r"^([\w][\w.-]{0,200})?$", description="An id for the run.")
    ] = ""
    search: Search | None = None

    def for_family(self, family: str, project: Path | None, by: str = "") -> RunRequest:
        """The request for a family's stored name. Raises Usage."""
        settings = {name: str(value) for name, value in self.settings.items()}
        with usage():
            space, fixed = ({}, settings) if self.search is None else read_space(settings)
            return RunRequest(
                family=family,
                settings=fixed,
                project=project,
                promote=self.promote,
                why=self.why,
                by=by,
                first=self.first,
                last=self.last,
                sample=self.sample,
                if_new=self.if_new,
                search=self._search({name: settings[name] for name in space}),
            )

    def _search(self, space: Mapping[str, str]) -> SearchPlan | None:
        if (search := self.search) is None:
            return None
        longest = None if search.max_time is None else read_duration(search.max_time)
        about = search.trials, search.method, search.asha, longest, search.max_cost
        return SearchPlan(space, *about)


class Backfill(BaseModel):
    """The times of a schedule to train for: a UTC day, or FROM/UNTIL."""

    model_config = ConfigDict(extra="forbid")

    span: str
    dry_run: Annotated[bool, Field(alias="dryRun", description="Only show the times.")] = True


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

    resource: Annotated[str, Field(pattern="^[^/]+/[^/]+$")]
    length: Annotated[str, Field(alias="for")]
    reason: str = ""


@operation("GET", "/status", Role.VIEWER)
def status(platform: Platform) -> list[Data]:
    """What should run, what runs, and why they differ."""
    return [row.data() for row in processes(platform)]


@operation("GET", "/findings", Role.OPERATOR)
def doctor(platform: Platform) -> list[Data]:
    """Checks the installation and suggests fixes."""
    return [finding.data() for finding in examine(platform)]


@operation("GET", "/slo", Role.VIEWER, Scope.CHOSEN)
def slo(platform: Platform, who: Identity, project: str = "") -> list[Data]:
    """What deployments promise, what was measured, and the error budget left."""
    if project:
        refuse_without(who, Role.VIEWER, project)
    return visible(service_levels(platform, project), who, lambda row: str(row["project"]))


@operation("GET", "/rollouts/{deployment}", Role.VIEWER)
def rollout(platform: Platform, deployment: str) -> Data:
    """The stages of a rollout, and what the latest one has found."""
    return rollout_of(platform, deployment)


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
    explanation = explain(platform, request, of)
    seen(who, platform, {"reference": explanation["model"]})
    return explanation


@operation("GET", "/runs", Role.VIEWER, Scope.CHOSEN)
def list_runs(
    platform: Platform,
    who: Identity,
    family: str = "",
    limit: Annotated[int, Field(ge=1, le=10_000)] = 100,
) -> list[Data]:
    """Training runs, the newest first."""
    families = families_in(platform)

    def is_wanted(run: Resource) -> bool:
        is_asked = family in ("", run.spec["model"])
        return is_asked and who.may(Role.VIEWER, home_of(run, families))

    return runs.runs(platform, is_wanted, limit)


@operation("GET", "/runs/{run}", Role.VIEWER)
def show_run(platform: Platform, run: str) -> Data:
    """Everything about one run."""
    return runs.describe(platform, runs.find_run(platform, run))


@operation("POST", "/runs", Role.DEVELOPER, Scope.CHOSEN)
def train(platform: Platform, who: Identity, request: Training) -> Data:
    """Starts to train a model, with the code on the platform's machine or that an owner sends."""
    name = of_caller(platform, who).called("ModelFamily", request.family)
    seen(who, platform, {"family": name})
    with platform.catalog() as catalog:
        family = catalog.get("ModelFamily", name).resource
    refuse_without(who, Role.OWNER if request.promote else Role.DEVELOPER, family.project)
    run = request_of(platform, request, name)
    try:
        if run.project is None:
            project = _project_of(
                platform, who, family, request.code, sent_to(platform, run.run_id)
            )
            run = replace(run, project=project)
        training.start(platform, replace(run, by=who.name))
    except TondoError:
        if run.search is None:
            shutil.rmtree(platform.home.training / run.run_id, ignore_errors=True)
        raise
    return {"run": run.run_id}


def request_of(
    platform: Platform, request: Training, family: str, project: Path | None = None
) -> RunRequest:
    """The request with the id of its run; that of an interrupted search if it is to go on."""
    run = request.for_family(family, project)
    if request.search is not None and request.search.resume:
        with usage():
            return training.resumed_search(platform, run)
    if request.run and (platform.home.training / request.run).exists():
        raise Conflict(f"there is a run {request.run} already", "Choose another id.")
    return replace(run, run_id=request.run or new_run_id(family))


def _project_of(
    platform: Platform, who: Identity, family: Resource, sent: str, folder: Path
) -> Path:
    """The project folder with a model's code; what was ``sent`` is written into ``folder``."""
    if sent:
        return project_in(platform, who, sent, folder, family.project)
    if family.origin:
        return project_of(Path(family.origin))
    if (latest := latest_sent(platform, family.name)) is not None:
        return latest
    what = f"the code of {family.name} is not on the platform's machine"
    raise NotFound(what, "Run tondo train in the folder of its project, which sends it.")


@operation("POST", "/schedules/{schedule}/backfill", Role.OWNER)
def backfill(platform: Platform, schedule: str, request: Backfill, advance: Advance) -> Data:
    """Trains for past times of a schedule, one after the other."""
    with usage():
        planned = plan_backfill(platform, schedule, read_span(request.span))
    times = [written(moment) for moment in planned.times]
    runs = [] if request.dry_run else [planned.train(moment, advance) for moment in planned.times]
    return {"family": planned.spec.family, "times": times, "runs": runs}


@operation("DELETE", "/runs/{run}", Role.DEVELOPER, noted="Run")
def cancel(platform: Platform, run: str) -> Data:
    """Cancels a run, so that it registers no version."""
    return runs.cancel(platform, run)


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
        seen(who, platform, {"kind": "Chain", "name": chain.name})
    path = f"/v1/models/{quote(name)}/predict{'?explain=1' if explain else ''}"
    return dict(ask_service(platform, path, request.model_dump()))


def _served(platform: Platform, who: Identity, model: str) -> DeploymentSpec:
    """What is served under a public name. Raises NotFound for what the caller may not see."""
    name = of_caller(platform, who).model_called(model)
    with platform.catalog() as catalog:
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
    return {**about, "request": request}


@operation("GET", "/next", Role.VIEWER)
def next_step(platform: Platform) -> Data:
    """The next command on the way from data to a prediction; empty if there is none."""
    return {"command": next_command(platform) or ""}


@operation("GET", "/logs", Role.OPERATOR)
def read_logs(platform: Platform, request: str = "", since: str = "1d") -> list[Data]:
    """What all processes have logged, the oldest first, or all that is known of a request."""
    with usage():
        start = platform.clock.now() - read_duration(since)
    return logs(platform, request, start)


@operation("POST", "/experiments/{experiment}/adaptation", Role.OWNER)
def adapt_experiment(platform: Platform, experiment: str) -> Data:
    """Gives the arms that do better a larger share."""
    return adapt(platform, experiment)


@operation("POST", "/alerts/test", Role.OPERATOR)
def test_alerts(platform: Platform) -> Data:
    """Sends an alert and its end to all receivers now, to see whether they arrive."""
    send_test(platform)
    return {"sent": True}


@operation("GET", "/alerts", Role.VIEWER, Scope.CHOSEN)
def alerts(platform: Platform, who: Identity) -> list[Data]:
    """The alerts of the last 30 days, the latest first."""
    home = homes_in(platform)
    return visible(list_alerts(platform), who, lambda row: home(row["resource"]))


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
