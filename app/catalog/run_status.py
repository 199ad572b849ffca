"""Builds and reads the status of Run resources, which track training runs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import Resource, Status, StatusCondition, StoredResource, make
from tondo.app.catalog.run_phases import (
    ACTIVE_PHASES,
    CANCELLED,
    FAILED,
    SUCCEEDED,
    UNCHANGED,
)
from tondo.app.catalog.store import Catalog
from tondo.features.errors import is_transient
from tondo.training.gallery import ModelVersion

LOST_RUN_MESSAGE = "its process ended without a result: it was killed, or the platform went down"


def build_run_status(phase: str, message: str, now: int, detail: Mapping[str, Any]) -> Status:
    """Builds the status of a run that enters ``phase`` at ``now`` (UTC µs)."""
    is_success = phase in (SUCCEEDED, UNCHANGED)
    done_condition = StatusCondition("Done", phase not in ACTIVE_PHASES, phase, message, at=now)
    success_condition = StatusCondition("Succeeded", is_success, phase, message, at=now)
    return Status(1, phase, (done_condition, success_condition), {**detail, "at": now})


def failure_detail(error: BaseException) -> dict[str, Any]:
    """Returns the status detail for a failed run, flagging transient errors as retryable."""
    return {"transient": True} if is_transient(error) else {}


def save_run(
    catalog: Catalog, name: str, spec: Mapping[str, Any], status: Status, project: str = ""
) -> StoredResource:
    """Saves a run and its status in the catalog."""
    existing_run = catalog.find("Run", name)
    resource = make("Run", name, spec, project=project)
    actor = str(status.detail.get("by") or "run")
    with catalog.transaction():  # readers would take a run without a status for a finished one
        catalog.write([Put(resource, existing_run.version if existing_run else 0)], actor)
        return catalog.set_status("Run", name, _with_log_hint(status, resource))


def final_status(run: StoredResource, phase: str, message: str, now: int, **detail: Any) -> Status:
    """Builds the final status for a run that could not record its own result."""
    status = build_run_status(phase, message, now, {**run.status.detail, **detail})
    return _with_log_hint(status, run.resource)


def _with_log_hint(status: Status, run: Resource) -> Status:
    """Sets a run's operator message to the ``ray job logs`` command for its job."""
    log_hint = f"job log: ray job logs {run.spec['job']}" if run.spec["job"] else ""
    conditions = status.conditions
    updated_conditions = (
        replace(condition, operator_message=log_hint) if condition.type == "Done" else condition
        for condition in conditions
    )
    return replace(status, conditions=tuple(updated_conditions))


def run_message(run: StoredResource) -> str:
    """Returns a run's latest status message."""
    condition = run.status.condition("Done")
    return condition.message if condition else ""


def is_draft_run(run: StoredResource) -> bool:
    """Whether a run trained a model object, instead of an applied model."""
    return bool(run.status.detail.get("draft"))


def has_active_run(catalog: Catalog, version: ModelVersion) -> bool:
    """Returns whether a version's training run is still active, meaning its gates are pending."""
    run = catalog.find("Run", version.lineage.run_id)
    return run is not None and run.status.phase in ACTIVE_PHASES


def gate_failure_reason(catalog: Catalog, version: ModelVersion) -> str:
    """Returns the reason a model version failed its gates, or "" if it was not blocked."""
    if version.lineage.origin:
        return str(version.lineage.origin.get("held", ""))
    run = catalog.find("Run", version.lineage.run_id)
    if run is None:
        events = catalog.events("Run", version.lineage.run_id) if version.lineage.run_id else ()
        is_deleted = any(event.action == "delete" for event in events)
        return "gate results are unavailable: the training run was deleted" if is_deleted else ""
    if run.status.phase in (FAILED, CANCELLED):
        return "the training run ended before the gate results were recorded"
    return str(run.status.detail.get("held", ""))


def family_from_run_id(run_id: str) -> str:
    """Extracts the model family from a generated run ID."""
    return run_id.rsplit("-", 3)[0]
