"""Runs monitor checks, stores the results, and starts the runs that their rules trigger."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from tondo.app.catalog.documents import serialize_status
from tondo.app.catalog.resources import Status, StatusCondition
from tondo.app.catalog.specs import MonitorSpec
from tondo.app.check_failures import to_inconclusive_check
from tondo.app.control.client import Control, control
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.models.runs import RunRequest, new_run_id, start_or_run_locally
from tondo.app.monitoring.quality.policy.retraining import KeepModel, Retrain, RetrainingDecision
from tondo.app.monitoring.quality.results.drift import (
    DriftRuleDecision,
    MonitorAction,
    MonitorCheck,
    RecordedDriftCheck,
)
from tondo.app.monitoring.quality.service.drift import (
    DriftResult,
    check_drift,
    evaluate_rules,
    run_reason,
)
from tondo.app.monitoring.quality.service.history import append_to_history, load_monitor_history
from tondo.features.errors import is_transient
from tondo.features.system.progress import ProgressCallback

TrainCallback = Callable[[RunRequest], None]
DRIFTED, STEADY, STALE, UNKNOWN = "Drifted", "Steady", "Stale", "Unknown"
_COMMAND = "tondo monitor"


def check_monitor(
    platform: Platform, name: str, end: int, advance: ProgressCallback, *, acts: bool = False
) -> MonitorCheck:
    """Runs a drift check on the monitor's window ending at ``end`` (UTC µs).

    If ``acts`` is true, also records the result and starts any training run that a rule triggers.
    """
    with platform.catalog() as catalog:
        monitor = catalog.get("Monitor", name)
    spec, old_detail = MonitorSpec.model_validate(monitor.resource.spec), monitor.status.detail
    try:
        result = check_drift(platform, name, (end - spec.window, end), advance)
        decisions = evaluate_rules(platform, result)
    except Exception as error:
        if acts:  # otherwise the failure would appear only in the job's log
            record_failure(platform, name, to_inconclusive_check(error).why, old_detail)
        raise
    rules: dict[str, DriftRuleDecision] = {
        rule: {"decision": type(decision).__name__, "why": decision.why}
        for rule, decision in decisions.items()
    }
    action: MonitorAction = (
        {"run": _apply_decisions(platform, result, decisions, old_detail)} if acts else {}
    )
    return {**result.data(), "text": result.text, "rules": rules, **action}


def _apply_decisions(
    platform: Platform,
    result: DriftResult,
    decisions: Mapping[str, RetrainingDecision],
    old_detail: Mapping[str, Any],
) -> str:
    """Records a drift result and starts retraining if a rule requests it.

    Returns the run id, or "" if no run started. ``old_detail`` is the previous status detail.
    """
    unconfirmed_columns = _unconfirmed_drift(
        load_monitor_history(platform.home, result.monitor), result
    )
    save_drift_result(platform.home, result, unconfirmed_columns)
    alert = drift_alert_text(result, decisions)
    if not alert and unconfirmed_columns:
        alert = old_detail.get("alert") or ""  # an inconclusive check leaves the alert open

    def record_result(run_id: str, alert: str) -> None:
        with control(platform, _COMMAND) as control_service:
            record_drift_result(
                control_service, result, run_id, platform.clock.now(), alert, decisions
            )

    record_result("", alert)  # record the drift even if its run cannot start
    try:
        run_id = start_retraining(result, decisions, partial(start_or_run_locally, platform))
    except Exception as error:
        reason = to_inconclusive_check(error).why
        record_result("", f"{result.text}; retraining failed: {reason}")
        if is_transient(error):  # so that the check is repeated soon, not after its interval
            record_failure(platform, result.monitor, reason, old_detail)
        raise
    if run_id:
        record_result(run_id, alert)
    return run_id


def _unconfirmed_drift(history: Sequence[RecordedDriftCheck], result: DriftResult) -> list[str]:
    """Returns previously drifted columns and segments that now have too few rows to compare."""
    if not history or history[-1]["version"] != result.version:
        return []
    last_check, skipped_columns = history[-1], set(result.report.skipped)
    was_stale = any(source["stale"] for source in last_check.get("freshness", ()))
    # While a source was stale, the alert was for staleness rather than drift.
    names = [] if was_stale else [*last_check["drifted"], *last_check.get("unconfirmed", ())]
    return sorted(
        name
        for name in set(names)
        if not result.evidence.compared or skipped_columns & {name, name.partition(" of ")[2]}
    )


def start_retraining(
    result: DriftResult, decisions: Mapping[str, RetrainingDecision], train: TrainCallback
) -> str:
    """Starts a training run if any rule requests it. Returns the run id, or "" otherwise.

    One run satisfies all rules, since further runs would train on the same data.
    """
    for rule, decision in decisions.items():
        if isinstance(decision, Retrain):
            run_id = new_run_id(result.family)
            reason, trigger = run_reason(rule, decision), f"Rule/{rule}"
            request = RunRequest(
                result.family, {}, promote=True, run_id=run_id, why=reason, by=trigger
            )
            train(replace(request, if_new=True))
            return run_id
    return ""


def drift_alert_text(result: DriftResult, decisions: Mapping[str, RetrainingDecision]) -> str:
    """Returns the drift alert message, or "" if no alert is needed.

    A monitor without rules alerts on any drift.
    """
    evidence = result.evidence
    has_alert = any(
        isinstance(decision, KeepModel) and decision.alert for decision in decisions.values()
    )
    if not (has_alert if decisions else evidence.stale or evidence.drifted):
        return ""
    if evidence.stale:
        return f"no fresh events from {', '.join(evidence.stale)}"
    return result.text


def record_drift_result(
    control_service: Control,
    result: DriftResult,
    run_id: str,
    now: int,
    alert: str = "",
    decisions: Mapping[str, RetrainingDecision] | None = None,
) -> None:
    """Writes a drift result and its alert to the monitor's status.

    Also writes each entry of ``decisions`` to the corresponding rule's status.
    """
    phase = _monitor_phase(result)
    condition = StatusCondition(DRIFTED, phase == DRIFTED, phase, result.text)
    if phase == STALE:
        sources = ", ".join(result.evidence.stale)
        warning = f"no recent events from {sources}, so the drift may be caused by missing data"
        advice = f"check the ingest job or stream workers for {sources}: tondo status"
        condition = replace(condition, message=f"{warning}. {result.text}", operator_message=advice)
    detail = {"at": now, "rows": result.rows, "version": result.version, "run": run_id or None}
    detail |= {"alert": alert or None, "problem": None, "failures": None}
    rules = {
        name: (isinstance(decision, Retrain) or decision.alert, decision.why)
        for name, decision in (decisions or {}).items()
    }
    status = serialize_status(Status(0, phase, (condition,), detail))
    control_service.ask("record_check", {"name": result.monitor, "status": status, "rules": rules})


def record_failure(
    platform: Platform, monitor: str, reason: str, old_detail: Mapping[str, Any]
) -> None:
    """Records a failed check and the consecutive failure count. Any alert stays open."""
    failures = int(old_detail.get("failures") or 0) + 1
    detail = {"at": platform.clock.now(), "problem": reason, "failures": failures}
    status = Status(0, UNKNOWN, (StatusCondition(DRIFTED, False, UNKNOWN, reason),), detail)
    with control(platform, _COMMAND) as control_service:
        control_service.ask(
            "record_check", {"name": monitor, "status": serialize_status(status), "rules": None}
        )


def _monitor_phase(result: DriftResult) -> str:
    if result.evidence.stale:
        return STALE
    if not result.evidence.compared:
        return UNKNOWN
    return DRIFTED if result.evidence.drifted else STEADY


def save_drift_result(
    home: Home, result: DriftResult, unconfirmed_columns: Sequence[str] = ()
) -> None:
    """Appends a result to the monitor's history, including columns with unconfirmed drift."""
    data: RecordedDriftCheck = {**result.data(), "unconfirmed": list(unconfirmed_columns)}
    if not unconfirmed_columns:
        del data["unconfirmed"]
    append_to_history(home, data)
