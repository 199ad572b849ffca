"""Operations that report on experiments, adapt them and end them."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.served_models import deployment_of
from tondo.app.catalog.specs import ExperimentSpec
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import operation
from tondo.app.operations.fields import (
    Option,
    Reason,
    Request,
    Time,
    doc,
)
from tondo.app.operations.permissions import check_alias_owner, require_role
from tondo.app.serving.experiments.results import (
    AdaptedExperiment,
    DecidedExperiment,
    ExperimentReport,
)
from tondo.app.serving.experiments.service.deciding import adapt, decide
from tondo.app.serving.experiments.service.report import build_report
from tondo.app.times import parse_time
from tondo.features.system.progress import ignore_progress


class Decision(Request):
    """A request to end an experiment."""

    arm: Annotated[str, doc("The arm whose version should get all traffic.")]
    reason: Reason
    force: Annotated[bool, doc("Deploy the version without its check.")] = False


@operation(
    "GET", "/experiments/{experiment}/report", Role.VIEWER, python="experiment(name=experiment)"
)
def experiment_report(
    platform: Platform,
    experiment: str,
    until: Annotated[Time, doc("Use only data before this time. Default: now.")] = "",
    segment: Annotated[
        str, doc("Break down the results by this key or field."), Option(metavar="FIELD")
    ] = "",
) -> ExperimentReport:
    """Validates an experiment's traffic assignment and compares its arms."""
    end = parse_time(until) if until else None
    return build_report(platform, experiment, ignore_progress, end, segment)


@operation(
    "POST",
    "/experiments/{experiment}/decision",
    Role.OWNER,
    python="decide(experiment, arm, reason)",
)
def decide_experiment(
    platform: Platform, who: Identity, experiment: str, request: Decision
) -> DecidedExperiment:
    """Ends an experiment and deploys the chosen arm's version."""
    with platform.catalog() as catalog:
        spec = ExperimentSpec.model_validate(catalog.get("Experiment", experiment).resource.spec)
        deployment, deployment_spec = deployment_of(spec.model, catalog)
    require_role(who, Role.OWNER, deployment.resource.project)
    check_alias_owner(platform, who, deployment_spec)
    return decide(platform, experiment, request.arm, request.reason, force=request.force)


@operation("POST", "/experiments/{experiment}/adaptation", Role.OWNER, python="adapt(experiment)")
def adapt_experiment(platform: Platform, experiment: str) -> AdaptedExperiment:
    """Shifts an experiment's traffic toward its better-performing arms."""
    return adapt(platform, experiment)
