"""Shifts an experiment's traffic toward the better arms, or ends it with a winner."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import numpy as np

from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.catalog.experiment_status import current_experiment_state
from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.served_models import deployment_of
from tondo.app.catalog.specs import ExperimentSpec
from tondo.app.control.client import control
from tondo.app.control.service import build_apply_arguments
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation import entry_point
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.jobs.records import clear_record
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.models.registry import move_alias
from tondo.app.models.runs import (
    check_and_wait,
    check_version,
    force_arguments,
    open_gatekeeper,
    require_passed,
)
from tondo.app.serving.experiments.results import AdaptedExperiment, DecidedExperiment
from tondo.app.serving.experiments.service.comparing import MIN_UNITS
from tondo.app.serving.experiments.service.outcome_metrics import OutcomeMetrics
from tondo.app.serving.experiments.service.report import (
    find_assignment_problem,
    measure_arms,
    units_by_arm,
)
from tondo.app.serving.experiments.service.study import load_study
from tondo.features.values.naming import did_you_mean
from tondo.training.comparison.sequential import Floats, mean_and_error

_COMMAND = "tondo experiment"
MIN_ARM_FRACTION = 0.05
"""The minimum fraction of units per arm, so that misleading early results can be corrected."""
_NUM_SAMPLES = 10_000


def decide(
    platform: Platform, name: str, arm: str, reason: str, *, force: bool = False
) -> DecidedExperiment:
    """Points the deployment at an arm's version and ends the experiment.

    Like any other version, it must pass the check and follows the deployment's rollout stages. An
    arm without an explicit version leaves the deployment's target unchanged. Raises Conflict if the
    experiment has not started, the version is held, or the deployment is modified
    concurrently.
    """
    if not reason.strip():
        raise BadInput("a decision needs a reason for the audit log", "Add --reason TEXT.")
    with platform.catalog() as catalog:
        experiment = catalog.get("Experiment", name)
        spec, position = ExperimentSpec.model_validate(experiment.resource.spec), catalog.position()
        deployment, deployment_spec = deployment_of(spec.model, catalog)
    arm_names, state = (
        [arm_spec.name for arm_spec in spec.arms],
        current_experiment_state(experiment),
    )
    if arm not in arm_names:
        raise BadInput(f"{name} has no arm {arm!r}", did_you_mean(arm, arm_names, "arms"))
    if not state.began:
        raise Conflict(
            f"Experiment/{name} has not started", f"See why: tondo why Experiment/{name}"
        )
    index = arm_names.index(arm)
    if spec.arms[index].version is None:
        with platform.gallery() as gallery:
            version = gallery.get(deployment_spec.family, deployment_spec.reference).version
    else:
        version = state.versions[index].version
        message = f"Experiment/{name}: {reason}"
        if isinstance(deployment_spec.reference, str):
            move_alias(
                platform,
                f"{deployment_spec.family}:{version}",
                deployment_spec.reference,
                message,
                _COMMAND,
                force=force,
            )
        elif deployment_spec.reference != version:
            _clear_for_pin(platform, deployment, version, message if force else "")
            spec_data = {**deployment.resource.spec, "version": version}
            arguments = build_apply_arguments([replace(deployment.resource, spec=spec_data)], [])
            metadata = {"actor": whoami(), "planned_at": position, "reason": message}
            with control(platform, _COMMAND) as control_service:
                control_service.ask("apply", {**arguments, **metadata})
    message = f"selected arm {arm} (version {version}): {reason}"
    data = {"order": "decide", "experiment": name, "arm": arm, "version": version, "reason": reason}
    with control(platform, _COMMAND) as control_service:
        control_service.ask(
            "end_experiment", {"name": name, "why": message, "data": data, "actor": whoami()}
        )
    return {
        "experiment": name,
        "arm": arm,
        "version": version,
        "reason": reason,
        "deployment": deployment.resource.name,
    }


def _clear_for_pin(
    platform: Platform, deployment: StoredResource, number: int, forced_because: str
) -> None:
    """Raises Conflict now, rather than ending the experiment for a version that is then refused."""
    family, address = deployment.resource.spec["family"], deployment.resource.address
    with open_gatekeeper(platform) as keeper:
        version = keeper.gallery.get(family, number)
        serving = keeper.predecessor(version, progress_from_status(deployment.status).serving)
    if forced_because:
        with control(platform, _COMMAND) as control_service:
            control_service.ask("force_version", force_arguments(version, address, forced_because))
    clearance = check_version(
        platform, version, serving, address, partial(check_and_wait, platform)
    )
    require_passed(version, clearance, "To deploy it anyway, add --force.")


def adapt(platform: MetadataAndLake, name: str) -> AdaptedExperiment:
    """Allocates traffic by each arm's probability of being best on the primary metric.

    Does nothing until every arm has enough units. Raises Conflict if the assignment is invalid.
    """
    result = _reallocate_traffic(platform, name)
    clear_record(platform.home, "experiment", platform.resolve_name("Experiment", name))
    return result


def _reallocate_traffic(platform: MetadataAndLake, name: str) -> AdaptedExperiment:
    study = load_study(platform, name, None)
    arms, fractions = (
        [arm.name for arm in study.spec.arms],
        study.course.split_history(study.spec)[-1][1],
    )
    unchanged_result: AdaptedExperiment = {
        "experiment": name,
        "shares": dict(zip(arms, fractions, strict=True)),
        "best": {},
    }
    try:
        exposures = study.read_exposures(platform.lake())
    except NotFound:
        if entry_point.is_background:  # do not alert just because there is no traffic yet
            return unchanged_result
        raise
    problem = find_assignment_problem(study, exposures, units_by_arm(study, exposures))
    if problem:
        raise Conflict(problem, f"Run: tondo experiment report {name}")
    metric = study.spec.metrics[0]
    values = measure_arms(
        platform, study, exposures, metric, OutcomeMetrics(platform, study, exposures)
    )
    if min(len(arm_values.unit) for arm_values in values) < MIN_UNITS:
        return unchanged_result
    means, errors = np.array(
        [mean_and_error(arm_values.value, arm_values.weight) for arm_values in values]
    ).T
    win_probs = win_probabilities(means if metric.better == "higher" else -means, errors)
    new_fractions = (allocate_fractions(win_probs) * sum(fractions)).tolist()
    probabilities = dict(zip(arms, win_probs.tolist(), strict=True))
    reason = ", ".join(
        f"{arm} has a {p:.0%} probability of being best" for arm, p in probabilities.items()
    )
    with control(platform, "tondo experiment") as control_service:
        arguments = {"name": name, "shares": new_fractions, "why": reason, "actor": whoami()}
        control_service.ask("adapt_experiment", arguments)
    return {
        "experiment": name,
        "shares": dict(zip(arms, new_fractions, strict=True)),
        "best": probabilities,
    }


def win_probabilities(means: Floats, errors: Floats) -> Floats:
    """Returns each arm's probability of having the highest mean (Thompson sampling, 1933).

    The means are drawn from normal distributions, a good approximation after a few hundred units.
    """
    draws = np.random.default_rng(0).normal(means, errors, (_NUM_SAMPLES, len(means)))
    return np.bincount(draws.argmax(axis=1), minlength=len(means)) / _NUM_SAMPLES


def allocate_fractions(probabilities: Floats) -> Floats:
    """Converts each arm's probability of being best into traffic fractions that sum to 1."""
    return MIN_ARM_FRACTION + (1 - MIN_ARM_FRACTION * len(probabilities)) * probabilities
