"""The phases of a training run, as statuses of its resource."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import Condition, Resource, Status, Stored, make
from tondo.app.catalog.store import Catalog
from tondo.features.errors import is_transient
from tondo.training.gallery import ModelVersion

PENDING, RUNNING, SUCCEEDED = "Pending", "Running", "Succeeded"
UNCHANGED, FAILED, CANCELLED = "Unchanged", "Failed", "Cancelled"
OPEN = (PENDING, RUNNING)
"""The phases of a run that is not over yet."""
LOST = "its process ended without a result: it was killed, or the platform went down"


def run_status(phase: str, message: str, now: int, detail: Mapping[str, Any]) -> Status:
    """The status of a run in a phase since ``now`` (UTC µs)."""
    is_good = phase in (SUCCEEDED, UNCHANGED)
    done = Condition("Done", phase not in OPEN, phase, message, at=now)
    good = Condition("Succeeded", is_good, phase, message, at=now)
    return Status(1, phase, (done, good), {**detail, "at": now})


def failure_detail(error: BaseException) -> dict[str, Any]:
    """The status detail of a failed run, which says whether a retry may succeed."""
    return {"transient": True} if is_transient(error) else {}


def record(
    catalog: Catalog, name: str, spec: Mapping[str, Any], status: Status, project: str = ""
) -> Stored:
    """Writes a run with its status."""
    known = catalog.find("Run", name)
    resource = make("Run", name, spec, project=project)
    by = str(status.detail.get("by") or "run")
    catalog.write([Put(resource, known.version if known else 0)], by)
    return catalog.set_status("Run", name, _with_log(status, resource))


def ended(run: Stored, phase: str, message: str, now: int, **detail: Any) -> Status:
    """The status of a run whose end it could not record itself."""
    status = run_status(phase, message, now, {**run.status.detail, **detail})
    return _with_log(status, run.resource)


def _with_log(status: Status, run: Resource) -> Status:
    """The status of a run, which tells the operator where its job's log is."""
    log = f"its log: ray job logs {run.spec['job']}" if run.spec["job"] else ""
    conditions = status.conditions
    marked = (
        replace(each, operator_message=log) if each.type == "Done" else each for each in conditions
    )
    return replace(status, conditions=tuple(marked))


def message_of(run: Stored) -> str:
    """What the run last said about itself."""
    done = run.status.condition("Done")
    return done.message if done else ""


def is_open(catalog: Catalog, version: ModelVersion) -> bool:
    """Whether the run that registered a version goes on. Its gates decide at the end."""
    run = catalog.find("Run", version.lineage.run_id)
    return run is not None and run.status.phase in OPEN


def held_by(catalog: Catalog, version: ModelVersion) -> str:
    """Why the gates of its training held a version, here or elsewhere; empty if they did not."""
    if version.lineage.origin:
        return str(version.lineage.origin.get("held", ""))
    run = catalog.find("Run", version.lineage.run_id)
    if run is None:
        events = catalog.events("Run", version.lineage.run_id) if version.lineage.run_id else ()
        is_deleted = any(event.action == "delete" for event in events)
        return (
            "the record of its training, which had their decision, was deleted"
            if is_deleted
            else ""
        )
    if run.status.phase in (FAILED, CANCELLED):
        return "the training ended before their decision was on record"
    return str(run.status.detail.get("held", ""))
