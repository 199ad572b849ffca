"""Records MLflow runs in the catalog, so they can be searched and compared like other runs."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from typing import Any

from tondo.app.catalog.run_phases import CANCELLED, FAILED, SUCCEEDED
from tondo.app.catalog.run_status import build_run_status
from tondo.app.control.client import control
from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.models.runs import record_run
from tondo.features.durations import MILLISECOND

_PHASE_BY_STATUS = {"FINISHED": SUCCEEDED, "FAILED": FAILED, "KILLED": CANCELLED}
_log = logging.getLogger("tondo.mlflow")


def record_finished_run(
    platform: Platform, project: str, run: Mapping[str, Any], experiment: str
) -> None:
    """Records a finished MLflow run under its id and experiment name."""
    run_info, data = run["info"], run.get("data", {})
    detail = {
        "by": whoami(),
        "began": int(run_info["start_time"]) * MILLISECOND,
        "metrics": {m["key"]: _finite_or_none(m["value"]) for m in data.get("metrics", ())},
        "parameters": _entries_to_dict(data.get("params", ())),
    }
    ended_at = int(run_info.get("end_time") or run_info["start_time"]) * MILLISECOND
    status = build_run_status(
        _PHASE_BY_STATUS[run_info["status"]], run_info.get("run_name", ""), ended_at, detail
    )
    try:
        with control(platform, "mlflow") as control_plane:
            record_run(control_plane, run_info["run_id"], {"model": experiment}, status, project)
    except TondoError as error:  # MLflow has stored the run, so don't fail the request
        _log.error("failed to record MLflow run %s: %s", run_info["run_id"], error)


def _finite_or_none(value: float | str) -> float | None:
    """Returns a metric value, or None for NaN and infinity, which MLflow sends as strings."""
    return None if isinstance(value, str) else value


def _entries_to_dict(entries: Iterable[Mapping[str, str]]) -> dict[str, str]:
    return {entry["key"]: entry["value"] for entry in entries}
