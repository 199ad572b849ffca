"""Summarizes a training run for Python's prompt and for notebooks."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from tondo.app.reports.summary import Summary
from tondo.app.reports.text import Table
from tondo.app.terminal.text import format_cell, format_count, format_short_time

if TYPE_CHECKING:
    from tondo.app.models.runs.results import FinishedRun, RunDetails, TrainingResult


def format_outcome(done: TrainingResult | FinishedRun) -> list[str]:
    """Returns lines with a run's version and metric, its gates' decision and its naive rule."""
    verdict = "eligible for promotion" if done["promotable"] else "held back from promotion"
    value = f"{done['metric']} {format_cell(done['value'])}"
    lines = [f"{done['family']}:{done['version']}  {value}", f"{verdict}: {done['why']}"]
    if done["version"] is None:
        lines = [f"{done['family']}  {value}" if done["value"] is not None else done["family"]]
        lines += [f"{done['why']}; no version was registered"]
    if naive := done.get("naive"):
        lines += [f"best naive rule: {format_cell(naive['value'])} ({naive['rule']})"]
    return lines


def summarize_run(run: RunDetails) -> Summary:
    """Summarizes a run in any phase."""
    result = run.get("result")
    timing = f"run {run['run']}, started {format_short_time(run['began'])}"
    timing += "" if run["seconds"] is None else f", took {run['seconds']:,} s"
    scores: dict[str, Mapping[str, float | None] | None] = {"this run": run["metrics"]}
    title, lines = f"{run['model']}: {run['phase'].lower()}", [run["message"]]
    if result and "promotable" in result:
        title, *lines = [*format_outcome(result), *_details(run, result)]
        title += ", promoted to champion" if result["promoted"] else ""
        scores["by popularity"] = result.get("popularity")
        scores |= {name: {result["metric"]: value} for name, value in result["baselines"].items()}
    metrics = [name for name in run["metrics"] if not name.endswith("_by_popularity")]
    rows = [
        [name, *(format_cell(values.get(metric)) for metric in metrics)]
        for name, values in scores.items()
        if values
    ]
    return Summary(title, [*lines, timing], Table(["On test rows", *metrics], rows))


def _details(run: RunDetails, result: TrainingResult) -> Iterator[str]:
    if search := run.get("search"):
        best = next(each for each in search["trials"] if each["trial"] == search["best"])
        values = ", ".join(f"{k}={format_cell(v)}" for k, v in best["parameters"].items())
        yield f"best of {format_count(len(search['trials']), 'trial')}: {values or 'the defaults'}"
    if result["leftOut"]:
        yield f"left out: {', '.join(result['leftOut'])}"
    yield " ".join(result.get("notes", ()))
