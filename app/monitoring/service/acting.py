"""Runs monitor checks, stores the results, and starts the runs that their rules trigger."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import orjson

from tondo.app.catalog.documents import status_data
from tondo.app.catalog.resources import Condition, Status
from tondo.app.catalog.specs import MonitorSpec
from tondo.app.check_failures import failure_of
from tondo.app.control.client import Control, control
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.app.monitoring.policy.retraining import Decision, Hold, Retrain
from tondo.app.monitoring.results.drift import (
    DriftRuleDecision,
    MonitorAction,
    MonitorCheck,
    RecordedDriftCheck,
)
from tondo.app.monitoring.service.drift import DriftResult, check_drift, evaluate_rules, run_reason
from tondo.app.runs.service.request import RunRequest, new_run_id
from tondo.app.runs.service.training import start_or_run_locally
from tondo.features.errors import is_transient
from tondo.features.system.progress import ProgressCallback

Train = Callable[[RunRequest], None]
DRIFTED, STEADY, STALE, UNKNOWN = "Drifted", "Steady", "Stale", "Unknown"
_MAX_RESULTS = 60
"""The number of check results retained per monitor."""
_COMMAND = "tondo monitor"


def check_monitor(
    platform: Platform, name: str, end: int, advance: ProgressCallback, *, acts: bool = False
) -> MonitorCheck:
    """Compares the monitor's window before ``end`` (UTC µs) with a version's training data.

    With ``acts``, records the result, and starts a run if a rule triggers one.
    """
    with platform.catalog() as catalog:
        monitor = catalog.get("Monitor", name)
    spec, before = MonitorSpec.model_validate(monitor.resource.spec), monitor.status.detail
    try:
        result = check_drift(platform, name, (end - spec.window, end), advance)
        decisions = evaluate_rules(platform, result)
    except Exception as error:
        if acts:  # otherwise the failure would appear only in the job's log
            failures = int(before.get("failures") or 0) + 1
            with control(platform, _COMMAND) as commands:
                record_failure(
                    commands, name, failure_of(error).why, platform.clock.now(), failures
                )
        raise
    rules: dict[str, DriftRuleDecision] = {
        rule: {"decision": type(decision).__name__, "why": decision.why}
        for rule, decision in decisions.items()
    }
    action: MonitorAction = (
        {"run": _apply_decisions(platform, result, decisions, before)} if acts else {}
    )
    return {**result.data(), "text": result.text, "rules": rules, **action}


def _apply_decisions(
    platform: Platform,
    result: DriftResult,
    decisions: Mapping[str, Decision],
    before: Mapping[str, Any],
) -> str:
    """Records the drift, and starts a run if a rule triggers one; returns its id.

    ``before`` is the detail of the monitor's status until now.
    """
    unconfirmed = _unconfirmed_drift(results(platform.home, result.monitor), result)
    save_result(platform.home, result, unconfirmed)
    alert = alert_of(result, decisions)
    if not alert and unconfirmed:
        alert = before.get("alert") or ""  # too few rows do not show that the drift is gone

    def record(run: str, alert: str) -> None:
        with control(platform, _COMMAND) as commands:
            record_drift_result(commands, result, run, platform.clock.now(), alert, decisions)

    record("", alert)  # record the drift even if its run cannot start
    try:
        run = act(result, decisions, partial(start_or_run_locally, platform))
    except Exception as error:
        why = failure_of(error).why
        record("", f"{result.text}; retraining failed: {why}")
        if is_transient(error):  # so that the check is repeated soon, not after its interval
            failures = int(before.get("failures") or 0) + 1
            with control(platform, _COMMAND) as commands:
                record_failure(commands, result.monitor, why, platform.clock.now(), failures)
        raise
    if run:
        record(run, alert)
    return run


def _unconfirmed_drift(earlier: Sequence[RecordedDriftCheck], result: DriftResult) -> list[str]:
    """The columns and segments that drifted before, and now have too few rows to compare."""
    if not earlier or earlier[-1]["version"] != result.version:
        return []
    last, skipped = earlier[-1], set(result.report.skipped)
    was_stale = any(source["stale"] for source in last.get("freshness", ()))
    # Drift during a gap in the data had no alert of its own.
    names = [] if was_stale else [*last["drifted"], *last.get("unconfirmed", ())]
    return sorted(
        name
        for name in set(names)
        if not result.evidence.compared or skipped & {name, name.partition(" of ")[2]}
    )


def act(result: DriftResult, decisions: Mapping[str, Decision], train: Train) -> str:
    """Starts a run if a rule requests one, and returns its name or "".

    One run satisfies all rules, since further runs would train on the same data.
    """
    for rule, decision in decisions.items():
        if isinstance(decision, Retrain):
            run = new_run_id(result.family)
            why, by = run_reason(rule, decision), f"Rule/{rule}"
            request = RunRequest(result.family, {}, promote=True, run_id=run, why=why, by=by)
            train(replace(request, if_new=True))
            return run
    return ""


def alert_of(result: DriftResult, decisions: Mapping[str, Decision]) -> str:
    """Returns the alert message, or "". A monitor without rules alerts on any drift."""
    evidence = result.evidence
    has_alert = any(isinstance(each, Hold) and each.alert for each in decisions.values())
    if not (has_alert if decisions else evidence.stale or evidence.drifted):
        return ""
    if evidence.stale:
        return f"no fresh events from {', '.join(evidence.stale)}"
    return result.text


def record_drift_result(
    commands: Control,
    result: DriftResult,
    run: str,
    now: int,
    alert: str = "",
    decisions: Mapping[str, Decision] | None = None,
) -> None:
    """Records the result of a check in the monitor's status, with the ``alert`` that it raises.

    The statuses of its rules get their ``decisions``.
    """
    phase = _phase(result)
    drifted = Condition(DRIFTED, phase == DRIFTED, phase, result.text)
    if phase == STALE:
        sources = ", ".join(result.evidence.stale)
        late = f"no recent events from {sources}, so the drift may be caused by missing data"
        check = f"check what loads {sources}: an ingest, or the workers in tondo status"
        drifted = replace(drifted, message=f"{late}. {result.text}", operator_message=check)
    detail = {"at": now, "rows": result.rows, "version": result.version, "run": run or None}
    detail |= {"alert": alert or None, "problem": None, "failures": None}
    rules = {
        name: (isinstance(decision, Retrain) or decision.alert, decision.why)
        for name, decision in (decisions or {}).items()
    }
    status = status_data(Status(0, phase, (drifted,), detail))
    commands.ask("record_check", {"name": result.monitor, "status": status, "rules": rules})


def record_failure(commands: Control, monitor: str, why: str, now: int, failures: int = 1) -> None:
    """Records a failed check and the consecutive failure count. Any alert stays open."""
    detail = {"at": now, "problem": why, "failures": failures}
    status = Status(0, UNKNOWN, (Condition(DRIFTED, False, UNKNOWN, why),), detail)
    commands.ask("record_check", {"name": monitor, "status": status_data(status), "rules": None})


def _phase(result: DriftResult) -> str:
    if result.evidence.stale:
        return STALE
    if not result.evidence.compared:
        return UNKNOWN
    return DRIFTED if result.evidence.drifted else STEADY


def save_result(home: Home, result: DriftResult, unconfirmed: Sequence[str] = ()) -> None:
    """Appends a result to the monitor's history, with any drift that it could not confirm."""
    data: RecordedDriftCheck = {**result.data(), "unconfirmed": list(unconfirmed)}
    if not unconfirmed:
        del data["unconfirmed"]
    path = _path(home, result.monitor)
    path.parent.mkdir(parents=True, exist_ok=True)
    write_json_atomically(path, [*results(home, result.monitor), data][-_MAX_RESULTS:])


def results(home: Home, monitor: str) -> list[RecordedDriftCheck]:
    """Returns a monitor's recent check results, oldest first."""
    path = _path(home, monitor)
    if not path.exists():
        return []
    data: list[RecordedDriftCheck] = orjson.loads(path.read_bytes())
    return data


def _path(home: Home, monitor: str) -> Path:
    """Returns the history's path. It is erased with the statistics, as it may name entities."""
    return home.statistics / f"{monitor}.drift"
