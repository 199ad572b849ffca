"""Runs of MLflow's clients among those of the platform, to be searched and compared alike."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from typing import Any

from tondo.app.catalog.run_status import CANCELLED, FAILED, SUCCEEDED, run_status
from tondo.app.control.client import control
from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.runs.service.runs import record_run
from tondo.features.durations import MILLISECOND

_PHASES = {"FINISHED": SUCCEEDED, "FAILED": FAILED, "KILLED": CANCELLED}
_log = logging.getLogger("tondo.mlflow")


def record_ended(platform: Platform, project: str, run: Mapping[str, Any], experiment: str) -> None:
    """Writes a run that has ended, under its id and the name of its experiment."""
    info, data = run["info"], run.get("data", {})
    detail = {
        "by": whoami(),
        "began": int(info["start_time"]) * MILLISECOND,
        "metrics": {m["key"]: _number(m["value"]) for m in data.get("metrics", ())},
        "parameters": _pairs(data.get("params", ())),
    }
    ended = int(info.get("end_time") or info["start_time"]) * MILLISECOND
    status = run_status(_PHASES[info["status"]], info.get("run_name", ""), ended, detail)
    try:
        with control(platform, "mlflow") as commands:
            record_run(commands, info["run_id"], {"model": experiment}, status, project)
    except TondoError as error:  # MLflow has it, and the client must not fail
        _log.error("the run %s of MLflow is not on record: %s", info["run_id"], error)


def _number(value: float | str) -> float | None:
    """MLflow's JSON has NaN and the infinities as strings."""
    return None if isinstance(value, str) else value


def _pairs(listed: Iterable[Mapping[str, str]]) -> dict[str, str]:
    return {each["key"]: each["value"] for each in listed}
