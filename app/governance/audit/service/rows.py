"""Converts catalog, registry and change log entries to a common audit row format."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from tondo.app.catalog import run_phases
from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.store import PHASE_ACTION, Catalog, CatalogEvent
from tondo.app.governance.audit.results import AuditedAction
from tondo.app.installation.audit_log.entries import (
    ACCESS_KIND,
    CANCELLED,
    DONE,
    DRY_RUN,
    FAILED,
    FAILED_SUFFIX,
    NOT_RECORDED,
    REFUSED,
    RUNNING,
    UNSUCCESSFUL_OUTCOMES,
    AuditChange,
)
from tondo.app.models.automation import rule_cursor
from tondo.training.gallery import AuditEntry

_RUN_OUTCOMES = {
    **dict.fromkeys(run_phases.ACTIVE_PHASES, RUNNING),
    run_phases.FAILED: FAILED,
    run_phases.CANCELLED: CANCELLED,
}
_RULE_FAILED = "failed"
_KEY_KIND = "Key"


def event_to_row(event: CatalogEvent, outcome: str = "") -> tuple[int, AuditedAction]:
    """Converts a catalog event to a (timestamp in UTC µs, audit row) pair.

    Pass ``outcome`` if a later event determined the outcome.
    """
    summary = event.data.get("order", f"generation {event.generation}")
    if event.action == PHASE_ACTION:
        summary = f"{event.data['from'] or 'none'} -> {event.data['to']}"
    subject, reason = f"{event.kind}/{event.name}", event.data.get("reason", "")
    outcome = outcome or _event_outcome(event)
    return event.at, _build_row(event.actor, event.action, subject, summary, reason, outcome)


def registry_entry_to_row(entry: AuditEntry) -> tuple[int, AuditedAction]:
    """Converts a model registry entry to a (timestamp in UTC µs, audit row) pair."""
    data, subject = entry.data, entry.subject
    summary = f"run {data['run']}" if data.get("run") else ""
    if "alias" in data:
        subject = f"{subject}@{data['alias']}"
        summary = f"version {data['from'] or 'none'} -> {data['to'] or 'none'}"
    elif "labels" in data:
        summary = ", ".join(f"{name}={value}" for name, value in data["labels"].items())
    return entry.at, _build_row(
        entry.actor, entry.action, subject, summary, data.get("reason", ""), DONE
    )


def attribute_to_trainers(catalog: Catalog, entries: Iterable[AuditEntry]) -> list[AuditEntry]:
    """Attributes each new model version to the user who started its training run.

    The registry records the model's declared owner, who may not have been involved.
    """

    def with_trainer_as_actor(entry: AuditEntry) -> AuditEntry:
        run = catalog.find("Run", entry.data["run"]) if entry.data.get("run") else None
        is_same_model = run and run.resource.spec["model"] == entry.subject.partition(":")[0]
        actor = run.status.detail.get("by") if run and is_same_model else None
        return replace(entry, actor=actor) if actor else entry

    return [with_trainer_as_actor(entry) for entry in entries]


def change_to_row(change: AuditChange) -> tuple[int, AuditedAction]:
    """Converts a change log entry to a (timestamp in UTC µs, audit row) pair."""
    change = _upgrade_entry(change)
    subject = f"{change.kind}/{change.name}" if change.kind else change.name
    needs_suffix = change.outcome in UNSUCCESSFUL_OUTCOMES and change.action != "refuse"
    action = change.action + FAILED_SUFFIX * needs_suffix
    count_text = f"{change.count:,} times" if change.count > 1 else ""
    summary = ", ".join(filter(None, (change.what, count_text)))
    row = _build_row(change.actor, action, subject, summary, change.reason, change.outcome)
    return change.at, {**row, "count": change.count}


def latest_outcomes(
    events: Iterable[CatalogEvent], rules: Iterable[StoredResource]
) -> Mapping[int, str]:
    """Returns the latest outcome of each training run and rule decision.

    Each key is the position of the event that started the run or decision.
    """
    outcomes, latest_positions = dict[int, str](), dict[tuple[str, str], int]()
    for event in events:
        key = event.kind, event.name
        if event.kind == "Run" and event.action == "create":
            latest_positions[key] = event.position
        elif event.kind == "Run" and event.action == PHASE_ACTION and key in latest_positions:
            outcomes[latest_positions[key]] = _event_outcome(event)
        elif event.kind == "Rule" and event.action == "order":
            if event.data.get("order") == _RULE_FAILED and key in latest_positions:
                outcomes[latest_positions[key]] = FAILED
            latest_positions[key] = event.position
    for rule in rules:
        state, key = rule_cursor(rule), ("Rule", rule.resource.name)
        if state is not None and state.firing is not None and key in latest_positions:
            outcomes[latest_positions[key]] = RUNNING  # the rule is retrying its latest decision
    return outcomes


def merge_attempts(changes: Iterable[AuditChange]) -> Iterator[AuditChange]:
    """Yields one change log entry per attempted change.

    The legacy log format (version 1) wrote two lines for a failed attempt, which are merged.
    """
    entries, latest_indexes = list[AuditChange](), dict[tuple[str, str, str, str], int]()
    for change in changes:
        if change.format == 1:
            action = change.action.removesuffix(FAILED_SUFFIX)
            key = change.actor, action, change.kind, change.name
            if action == change.action:
                latest_indexes[key] = len(entries)
            elif key in latest_indexes:
                index = latest_indexes.pop(key)
                entries[index] = replace(entries[index], outcome=FAILED, reason=change.what)
                continue
        entries.append(change)
    return iter(entries)


def _upgrade_entry(change: AuditChange) -> AuditChange:
    """Infers the missing outcome of a legacy (format 1) entry, where possible."""
    if change.outcome != NOT_RECORDED:
        return change
    if change.kind == ACCESS_KIND:
        summary, _, repeat_count = change.what.removesuffix(" times").rpartition(", ")
        if change.what.endswith(" times") and repeat_count.replace(",", "").isdecimal():
            return replace(
                change, outcome=REFUSED, what=summary, count=int(repeat_count.replace(",", ""))
            )
        return replace(change, outcome=REFUSED)
    if change.action.endswith(FAILED_SUFFIX):
        return change.as_failure()
    return replace(change, outcome=DRY_RUN) if "dryRun=True" in change.what else change


def _event_outcome(event: CatalogEvent) -> str:
    if event.kind == "Run" and event.action == PHASE_ACTION:
        return _RUN_OUTCOMES.get(event.data["to"], DONE)
    if event.kind == "Run" and event.action == "create":
        return RUNNING
    if event.kind == "Rule" and event.data.get("order") == _RULE_FAILED:
        return FAILED
    # Earlier releases logged key changes here before attempting them.
    return NOT_RECORDED if event.kind == _KEY_KIND else DONE


def _build_row(
    actor: str, action: str, subject: str, summary: str, reason: str, outcome: str
) -> AuditedAction:
    return {
        "actor": actor,
        "action": action,
        "subject": subject,
        "what": summary,
        "reason": reason,
        "outcome": outcome,
        "count": 1,
    }
