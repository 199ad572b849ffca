"""Reports on and controls a deployment's rollout."""

from __future__ import annotations

from contextlib import suppress

from tondo.app.catalog.deployment_status import RolloutProgress, progress_from_status
from tondo.app.catalog.specs import DeploymentSpec, RolloutSpec
from tondo.app.control.client import control
from tondo.app.control.rollbacks import read_undo_options
from tondo.app.errors import BadInput, Conflict
from tondo.app.installation.current_user import whoami
from tondo.app.installation.jobs.records import clear_record
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.serving.deployments.policy.label_delays import describe_short_stages
from tondo.app.serving.deployments.policy.rollout import build_stages
from tondo.app.serving.deployments.policy.undo import Rollback, decide_undo, undo_result
from tondo.app.serving.deployments.results import (
    RolloutOutcomes,
    RolloutStage,
    RolloutStatus,
    UndoneRollout,
)
from tondo.app.serving.deployments.service.rollout_outcomes import (
    compare_outcomes,
    latest_comparison,
)
from tondo.app.times import format_time
from tondo.features.durations import duration

UNDO = "undo"


def get_rollout_status(platform: MetadataStores, name: str) -> RolloutStatus:
    """Returns a rollout's status, with its stages and the results of the latest stage."""
    name = platform.resolve_name("Deployment", name)
    with platform.catalog() as catalog, platform.gallery() as gallery:
        deployment = catalog.get("Deployment", name)
        family = catalog.find("ModelFamily", deployment.resource.spec["family"])
        undo_options = read_undo_options(catalog, gallery, deployment)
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
    with suppress(Conflict):  # there is no version to return to
        if isinstance(rollback := decide_undo(undo_options), Rollback):
            status["undo"] = undo_result(rollback)
    return status


def order(platform: MetadataAndLake, name: str, action: str, reason: str) -> RolloutStatus:
    """Pauses, resumes, promotes or aborts the rollout of a deployment.

    Raises Conflict if the action is not possible in the current phase.
    """
    if action != "resume":
        _require_reason(action, reason)
    name = platform.resolve_name("Deployment", name)
    arguments = {"name": name, "order": action, "reason": reason, "actor": whoami()}
    with control(platform, "tondo rollout") as control_service:
        control_service.ask("rollout", arguments)
    return get_rollout_status(platform, name)


def undo_rollout(
    platform: MetadataAndLake,
    kind: str,
    name: str,
    reason: str,
    from_version: int | None = None,
    to_version: int | None = None,
) -> UndoneRollout:
    """Rolls back a deployment or an adapter. Raises Conflict if it has no version to return to."""
    _require_reason(UNDO, reason)
    arguments = {
        "kind": kind,
        "name": platform.resolve_name(kind, name),
        "reason": reason,
        "actor": whoami(),
        "from_version": from_version,
        "to_version": to_version,
    }
    with control(platform, "tondo rollout") as control_service:
        result: UndoneRollout = control_service.ask("undo_rollout", arguments)
    return result


def force_target(platform: MetadataAndLake, name: str, reason: str) -> RolloutStatus:
    """Lets a deployment roll out the version that it names without the check."""
    _require_reason("promote", reason)
    name = platform.resolve_name("Deployment", name)
    with platform.catalog() as catalog, platform.gallery() as gallery:
        deployment = catalog.get("Deployment", name)
        spec = DeploymentSpec.model_validate(deployment.resource.spec)
        version = gallery.get(spec.family, spec.reference)
    arguments = {"family": version.family, "version": version.version, "reason": reason}
    with control(platform, "tondo rollout") as control_service:
        target = {"target": deployment.resource.address, "actor": whoami()}
        control_service.ask("force_version", arguments | target)
    verdict = progress_from_status(deployment.status).verdict
    if verdict is not None and verdict.refused and not verdict.pending:
        return order(platform, name, "resume", reason)
    return get_rollout_status(platform, name)


def _require_reason(action: str, reason: str) -> None:
    if not reason.strip():
        raise BadInput(
            f"tondo rollout {action} needs a reason for the audit log", "Add --reason TEXT."
        )


def check_outcomes(platform: MetadataAndLake, name: str) -> RolloutOutcomes:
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
