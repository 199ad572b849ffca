"""Lists, describes and cancels training runs."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any

import orjson

from tondo.app.catalog.documents import serialize_status
from tondo.app.catalog.model_versions import overall_test_metrics
from tondo.app.catalog.resources import Resource, Status, StoredResource
from tondo.app.catalog.run_phases import (
    ACTIVE_PHASES,
    CANCELLED,
    FAILED,
    SUCCEEDED,
    UNCHANGED,
    job_id_for_run,
)
from tondo.app.catalog.run_status import LOST_RUN_MESSAGE, final_status, run_message
from tondo.app.catalog.store import Catalog
from tondo.app.control.client import Control, control
from tondo.app.errors import DamagedData, NotFound
from tondo.app.installation.current_user import whoami
from tondo.app.installation.home import Home
from tondo.app.installation.jobs import ray_jobs
from tondo.app.installation.jobs.files import latest_progress, read_error, read_result
from tondo.app.installation.run_lookup import find_stored_run
from tondo.app.installation.settings import Settings
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.results import (
    ListedRun,
    RunDetails,
    RunOutputs,
    RunState,
    TrainingResult,
)
from tondo.app.models.runs.service.compute_usage import USAGE_FILE, load_usage
from tondo.app.models.runs.service.costs import run_costs
from tondo.app.models.runs.service.run_folder import (
    claim_outcome,
    is_run_active,
    last_activity_time,
    read_canceling_user,
)
from tondo.app.times import format_time
from tondo.features.durations import SECOND
from tondo.features.findings import Finding
from tondo.features.findings.results import convert_stored, read_findings
from tondo.training.curves import read_curves
from tondo.training.gallery import Gallery, ModelVersion

_CANCEL_TIMEOUT_S, _POLL_INTERVAL_S = 60.0, 0.25
_PAGE_SIZE = 100


def list_runs(
    platform: MetadataStores,
    is_shown: Callable[[Resource], bool] = lambda run: True,
    limit: int | None = None,
) -> list[ListedRun]:
    """Lists the runs that pass a filter, newest first."""
    with platform.catalog() as catalog, platform.gallery() as gallery:
        matching_runs = (run for run in _iter_newest_runs(catalog) if is_shown(run.resource))
        runs = (refresh_run_state(platform, run) for run in islice(matching_runs, limit))
        # Release 0.1 recorded metrics in the registry only.
        return [
            _run_row(
                stored_run,
                None
                if "metrics" in stored_run.status.detail
                else _find_run_version(gallery, stored_run),
            )
            for stored_run in runs
        ]


def _iter_newest_runs(catalog: Catalog) -> Iterator[StoredResource]:
    """Yields runs newest first, reading in pages because callers usually need only a few."""
    offset = 0
    while runs := catalog.newest("Run", _PAGE_SIZE, offset):
        yield from runs
        offset += len(runs)


def describe(platform: MetadataStores, run: StoredResource) -> RunDetails:
    """Returns the details of a run and its model version."""
    with platform.gallery() as gallery:
        version = _find_run_version(gallery, run)
    row, outputs = _run_row(run, version), RunOutputs()
    folder = platform.home.training / run.resource.name
    if run.status.phase in ACTIVE_PHASES:
        outputs["progress"] = latest_progress(folder)
    elif run.status.phase == FAILED and (error := read_error(folder)):
        outputs["error"] = {"type": type(error).__name__, "what": error.what, "hint": error.hint}
        row["message"] = error.what  # the status message has row values redacted
    elif run.status.phase in (SUCCEEDED, UNCHANGED):
        with suppress(FileNotFoundError):  # it is from another machine
            outputs["result"] = load_training_result(folder)
        from tondo.training.tuning.trial import read_trials  # which loads NumPy

        with suppress(FileNotFoundError):  # only searches have trials
            outputs["search"] = read_trials(folder)
    if run.status.phase not in ACTIVE_PHASES and (curves := read_curves(folder)):
        outputs["curves"] = curves
    if version is not None:
        lineage = version.lineage
        outputs |= {
            "data": {"training_set": lineage.training_set, "snapshots": dict(lineage.snapshots)},
            "features": dict(lineage.features),
            "environment": dict(lineage.environment),
            "parents": lineage.parents,
        }
    report_path = folder / "report.json"
    return {
        **row,
        **outputs,
        "folder": str(folder),
        "report": str(report_path) if report_path.exists() else "",
    }


def evaluation_findings(platform: MetadataStores, version: ModelVersion) -> list[Finding]:
    """Returns the warnings from a version's evaluation, such as suspected data leakage."""
    if version.evaluation:
        with suppress(NotFound, DamagedData, OSError, ValueError):
            evaluation = orjson.loads(platform.artifacts().path(version.evaluation).read_bytes())
            return read_findings(evaluation)
    return []


def load_training_result(folder: Path) -> TrainingResult:
    """Reads a run's result file. Raises FileNotFoundError if the run did not succeed."""
    result: TrainingResult = convert_stored(read_result(folder))
    if "backtest" in result:
        result["backtest"] = convert_stored(result["backtest"])
    return result


def find_run(platform: MetadataStores, reference: str) -> StoredResource:
    """Looks up a run by ID, ID suffix or model version. Raises NotFound."""
    return refresh_run_state(platform, find_stored_run(platform, reference))


def refresh_run_state(platform: Installation, run: StoredResource) -> StoredResource:
    """Returns the run, marked as failed if its process died while the platform was down.

    While the platform is up, the control plane detects lost runs and updates their status.
    """
    if run.resource.kind != "Run" or run.status.phase not in ACTIVE_PHASES:
        return run
    if platform.cluster() is not None or is_run_active(platform.home.training / run.resource.name):
        return run
    return close_lost_run(platform.home, platform.settings, run)


def close_lost_run(home: Home, settings: Settings, run: StoredResource) -> StoredResource:
    """Marks a run whose process died as failed, or as canceled if that was requested."""
    folder = home.training / run.resource.name
    user = read_canceling_user(folder)
    phase, message = (CANCELLED, f"cancelled by {user}") if user else (FAILED, LOST_RUN_MESSAGE)
    ended_at = max(run.created_at, last_activity_time(folder))
    compute_time = load_usage(folder / USAGE_FILE)
    costs: Mapping[str, object]
    costs = {} if compute_time is None else run_costs(compute_time, settings.training)
    return replace(run, status=final_status(run, phase, message, ended_at, **costs))


def cancel(platform: MetadataAndLake, name: str) -> ListedRun | RunState:
    """Cancels a run in any process and waits for it to stop.

    Returns its final state. A run that was already registering its version still succeeds.
    """
    folder, cluster = platform.home.training / name, platform.cluster()
    actor = claim_outcome(folder, whoami())
    deadline = time.monotonic() + _CANCEL_TIMEOUT_S
    while is_run_active(folder) and time.monotonic() < deadline:
        time.sleep(_POLL_INTERVAL_S)
    if actor and cluster is not None:
        ray_jobs.stop(cluster, job_id_for_run(name))
    try:
        with platform.catalog() as catalog:
            run = refresh_run_state(platform, catalog.get("Run", name))
    except NotFound:  # the run was canceled before it was recorded
        return {"run": name, "phase": CANCELLED, "message": f"cancelled by {actor}"}
    if run.status.phase in ACTIVE_PHASES and not is_run_active(folder):
        run = close_lost_run(platform.home, platform.settings, run)
        with control(platform, "tondo runs cancel") as control_service:
            record_run(control_service, name, run.resource.spec, run.status)
    return _run_row(run)


def record_run(
    control_service: Control, name: str, spec: Mapping[str, Any], status: Status, project: str = ""
) -> None:
    """Saves a run and its status to the catalog."""
    args = {
        "name": name,
        "spec": dict(spec),
        "status": serialize_status(status),
        "project": project,
    }
    control_service.ask("record_run", args)


def _find_run_version(gallery: Gallery, run: StoredResource) -> ModelVersion | None:
    """Returns the version that a run registered, if any."""
    number = run.status.detail.get("version")
    try:
        return None if number is None else gallery.get(run.resource.spec["model"], number)
    except NotFound:
        return None


def _run_row(run: StoredResource, version: ModelVersion | None = None) -> ListedRun:
    spec, detail = run.resource.spec, {**_detail_from_version(version), **run.status.detail}
    is_finished, started_at = (
        run.status.phase not in ACTIVE_PHASES,
        detail.get("began", run.created_at),
    )
    row: ListedRun = {
        "run": run.resource.name,
        "model": spec["model"],
        "phase": run.status.phase,
        "message": run_message(run),
        "by": detail.get("by", ""),
        "why": spec.get("why", ""),
        "began": format_time(started_at),
        "seconds": (detail["at"] - started_at) // SECOND if is_finished else None,
        "cpuSeconds": detail.get("cpuSeconds"),
        "gpuSeconds": detail.get("gpuSeconds"),
        "cost": detail.get("cost"),
        "version": detail.get("version"),
        "metric": detail.get("metric"),
        "value": detail.get("value"),
        "metrics": detail.get("metrics", {}),
        "parameters": detail.get("parameters", spec.get("settings", {})),
        "code": detail.get("code", {}),
    }
    if "better" in detail:
        row["better"] = detail["better"]
    return row


def _detail_from_version(version: ModelVersion | None) -> dict[str, Any]:
    """Returns default run status fields, taken from the run's model version."""
    if version is None:
        return {}
    lineage = version.lineage
    return {
        "metric": version.primary_metric,
        "value": version.primary,
        "metrics": overall_test_metrics(version),
        "parameters": dict(lineage.parameters),
        "code": {"digest": lineage.code_digest, "commit": lineage.commit, "dirty": lineage.dirty},
    }
