"""The wording that all formats of a replay's report share."""

from __future__ import annotations

from typing import Any

import orjson

from tondo.app.reports.numbers import (
    format_interval,
    format_number,
    format_pair,
    format_share,
    format_times,
)
from tondo.app.reports.text import shorten
from tondo.app.serving.replay.results import LOG_GAPS_NOTE, ReplayReport
from tondo.app.terminal.text import format_count
from tondo.training.comparison.results import (
    ReplayChangedRow,
    ReplayComparison,
    ReplayFeature,
    ReplayFeatureEffect,
    ReplayOutcomes,
    ReplayTransition,
)
from tondo.training.evaluation_page.drawing import describe_metric

_DECISION_METRICS = {
    "precision": ("Precision", "the fraction of “yes” decisions that are correct"),
    "recall": ("Recall", "the fraction of positive rows that get a “yes”"),
}
_RESULTS = {
    "better": "The candidate is better",
    "worse": "The candidate is worse",
    "same": "There is no difference",
    "unclear": "There is no clear difference",
}
_MAX_VALUE_LENGTH = 48


def metric_text(metric: str) -> tuple[str, str]:
    """Returns a metric's title and description."""
    return _DECISION_METRICS.get(metric) or describe_metric(metric)


def describe_period(report: ReplayReport) -> str:
    """Returns the time range of the replayed requests."""
    return " to ".join(format_times([report["since"], report["until"]])) + " UTC"


def collect_notes(report: ReplayReport) -> list[str]:
    """Returns the notes that are specific to this replay."""
    candidate, comparison = report["candidate"], report["comparison"]
    omitted = [f"Not replayed: {text}" for text in candidate["not_replayed"]] if candidate else []
    notes = [note for note in report["notes"] if note != LOG_GAPS_NOTE]
    return [*omitted, *notes, *(comparison["notes"] if comparison else [])]


def describe_changes(comparison: ReplayComparison) -> str:
    """Says how many predictions and decisions change."""
    rows, changed, decisions = comparison["rows"], comparison["changed"], comparison["decisions"]
    text = f"None of {format_count(rows, 'prediction')} would change"
    if changed:
        share = format_share(changed, rows)
        text = f"{changed:,} of {format_count(rows, 'prediction')} ({share}) would change"
    if comparison["tolerance"]:
        text += f" by more than {comparison['tolerance']:g}"
    if decisions and (count := decisions["changed"]):
        noun = format_count(count, "ranking" if decisions["unit"] == "request" else "decision")
        noun += f" ({format_share(count, decisions['compared'])})"
        if changed and comparison["tolerance"]:  # which does not apply to decisions
            text += f", and {noun} would change"
        else:
            text += f", and so would {noun}" if changed else f", but {noun} would change"
    elif decisions and decisions["compared"] and changed:
        text += ", but no decision would"
    if comparison["appeared"]:
        text += f". Only the candidate predicts {format_count(comparison['appeared'], 'row')}"
    if comparison["unanswered"]:
        text += f". Neither side predicts {format_count(comparison['unanswered'], 'row')}"
    return f"{text}."


def describe_outcomes(outcomes: ReplayOutcomes) -> str:
    """Says whether the candidate is better, and on which rows."""
    text = "There are no usable outcomes to tell whether the candidate is better."
    if outcomes["metrics"]:
        metric = outcomes["metrics"][0]
        before, after = format_pair(metric["before"], metric["after"])
        values = f"stays at {format_number(metric['before'])}"
        if metric["difference"]:
            values = f"goes from {before} to {after}"
        rows = format_count(outcomes["rows"], "known outcome")
        text = (
            f"{_RESULTS[metric['result']]} on {rows}: {metric_text(metric['metric'])[0]} {values}"
        )
        if metric["low"] != metric["high"]:
            text += (
                f" (95% interval of the change: {format_interval(metric['low'], metric['high'])})"
            )
        text += "."
    if count := outcomes["trained_on"]:
        text += f" This excludes {format_count(count, 'outcome')} from its training period."
    return text


def describe_transition(transition: ReplayTransition) -> str:
    """Names the direction of changed decisions."""
    return " → ".join(filter(None, (transition["before"], transition["after"])))


def describe_feature(feature: ReplayFeature) -> str:
    """Says how a feature differs."""
    counts = {"now missing": feature["became_null"], "no longer missing": feature["became_known"]}
    details = [f"{count:,} {text}" for text, count in counts.items() if count]
    return ", ".join([feature["status"], *details])


def format_value(value: Any) -> str:
    """Formats a key or a feature value."""
    if isinstance(value, float):
        return f"{value:,.0f}" if 1e5 <= abs(value) < 1e15 else f"{value:,.6g}"
    text = value if isinstance(value, str) and value else orjson.dumps(value).decode()
    return shorten(text, _MAX_VALUE_LENGTH)


def describe_values(effect: ReplayFeatureEffect) -> str:
    """Formats a feature's value, or both values if it changed."""
    values = effect["before"], effect["after"]
    before, after = map(format_value, values)
    if before == after and values[0] != values[1] and all(isinstance(v, float) for v in values):
        before, after = format_pair(*values)
    return {
        "same": after,
        "changed": f"{before} → {after}",
        "added": f"{after} (added)",
        "removed": f"{before} (removed)",
        "computed": "(computed)",
    }[effect["status"]]


def contribution_shift(row: ReplayChangedRow, effect: ReplayFeatureEffect) -> float | None:
    """Returns the change in a feature's contribution, or None if the sides are not comparable."""
    before, after = effect["contribution_before"], effect["contribution_after"]
    if None in (row["base_before"], row["base_after"]) or row["unit_before"] != row["unit_after"]:
        return None
    return None if before is None and after is None else (after or 0.0) - (before or 0.0)


def describe_cause(row: ReplayChangedRow, *, show_values: bool = True) -> str:
    """Names the feature that explains most of a change, or returns "" if none does."""
    for effect in row["features"][:1]:
        if effect["status"] == "same" and not contribution_shift(row, effect):
            break
        if not show_values or effect["status"] == "computed":
            return effect["feature"]
        return f"{effect['feature']} = {describe_values(effect)}"
    return ""


def describe_scores(row: ReplayChangedRow) -> str:
    """Formats a row's prediction before and after."""
    scores = " → ".join(format_pair(row["before"], row["after"]))
    return f"{row['output']}: {scores}" if row["output"] else scores
