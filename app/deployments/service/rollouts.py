"""Reports on and controls a deployment's rollout."""

from __future__ import annotations

from tondo.app.catalog.deployment_status import RolloutProgress, progress_from_status
from tondo.app.catalog.specs import DeploymentSpec, RolloutSpec
from tondo.app.control.client import control
from tondo.app.deployments.policy.label_delays import describe_short_stages
from tondo.app.deployments.policy.rollout import build_stages
from tondo.app.deployments.results import (
    RolloutOutcomes,
    RolloutStage,
    RolloutStatus,
    UndoneRollout,
)
from tondo.app.deployments.service.rollout_outcomes import compare_outcomes, latest_comparison
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.jobs.records import clear_record
from tondo.app.times import format_time
from tondo.features.durations import duration

UNDO = "undo"


def get_rollout_status(platform: Platform, name: str) -> RolloutStatus:
    """Returns a rollout's status, with its stages and the results of the latest stage."""
    name = platform.resolve_name("Deployment", name)
    with platform.catalog() as catalog:
        deployment = catalog.get("Deployment", name)
        family = catalog.find("ModelFamily", deployment.resource.spec["family"])
    spec = DeploymentSpec.model_validate(deployment.resource.spec).rollout
    progress, ready_condition = (
        progress_from_status(deployment.status),
        deployment.status.condition("Ready"),
    )
    status: RolloutStatus = {
        "deployment": name,
        "phase": deployment.status.phase,
        "message": ready_condition.message if ready_condition else "",
        "hint": ready_condition.hint if ready_condition else "",
        "current": progress.primary_version.version if progress.primary_version else None,
        "candidate": progress.secondary_version.version if progress.secondary_version else None,
        "stages": [] if spec is None else _describe_stages(spec, progress),
        "counts": deployment.status.detail.get("counts", {}),
        "outcomes": latest_comparison(platform.home, name, progress.began),
    }
    model = family.resource if family else None
    if spec and (warning := describe_short_stages(build_stages(spec), model)):
        status["warning"] = warning
    return status


def order(platform: Platform, name: str, action: str, reason: str) -> RolloutStatus | UndoneRollout:
    """Pauses, resumes, promotes, aborts or undoes the rollout of a deployment.

    Raises Conflict if the action is not possible in the current phase.
    """
    if action != "resume":
        _require_reason(action, reason)
    name = platform.resolve_name("Deployment", name)
    arguments = {"name": name, "reason": reason, "actor": whoami()}
    with control(platform, "tondo rollout") as control_service:
        if action == UNDO:
            result: UndoneRollout = control_service.ask("undo_rollout", arguments)
            return result
        control_service.ask("rollout", {**arguments, "order": action})
    return get_rollout_status(platform, name)


def revert_adapter(platform: Platform, name: str, reason: str) -> UndoneRollout:
    """Undoes the last change of an adapter's version. Raises Conflict if there was none."""
    _require_reason(UNDO, reason)
    arguments = {"name": platform.resolve_name("Adapter", name), "reason": reason}
    with control(platform, "tondo rollout") as control_service:
        result: UndoneRollout = control_service.ask("undo_adapter", arguments | {"actor": whoami()})
    return result


def _require_reason(action: str, reason: str) -> None:
    if not reason.strip():
        raise BadInput(
            f"tondo rollout {action} needs a reason for the audit log", "Add --reason TEXT."
        )


def check_outcomes(platform: Platform, name: str) -> RolloutOutcomes:
    """Rolls back the new version if it is significantly worse on ground truth.

    Raises Conflict if no rollout stage is in progress.
    """
    name = platform.resolve_name("Deployment", name)
    result = compare_outcomes(platform, name)
    # Re-read the status: a new stage or rollout may have started during the comparison.
    if result["worse"] and get_rollout_status(platform, name)["outcomes"]:
        order(platform, name, "abort", result["worse"])
    clear_record(platform.home, "rollout", name)
    return result


def _describe_stages(spec: RolloutSpec, progress: RolloutProgress) -> list[RolloutStage]:
    active_stage = progress.stage if progress.began else None  # None while the version is loading
    return [
        {
            "arm": stage.arm,
            "percent": stage.percent,
            "for": duration(stage.length),
            "since": format_time(progress.began) if number == active_stage else None,
            "until": format_time(progress.began + stage.length) if number == active_stage else None,
        }
        for number, stage in enumerate(build_stages(spec))
    ]
