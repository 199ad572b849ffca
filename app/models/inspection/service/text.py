"""Summarizes a comparison of runs."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.app.models.inspection.results import ComparedRun
from tondo.app.reports.numbers import format_interval, format_number
from tondo.app.reports.summary import Summary
from tondo.app.reports.text import Table
from tondo.app.terminal.text import format_cell, format_count

_MAX_NAMES = 3


def summarize_comparison(runs: Sequence[ComparedRun]) -> Summary:
    """Returns a table with a row for each run."""
    first, count = runs[0], format_count(runs[0]["rows"], "test row")
    versions_by_note = dict[str, list[str]]()
    for run in runs:
        partial = [f"tested on {run['testRows']:,} rows in all"] * (run["testRows"] != run["rows"])
        for note in (*partial, *run["notes"]):
            versions_by_note.setdefault(note, []).append(run["version"])
    rows = [
        [
            run["version"],
            format_number(run["value"]),
            format_number(run["difference"], signed=True),
            format_interval(run["low"], run["high"]),
            run["verdict"],
            _format_changes(run),
        ]
        for run in runs
    ]
    return Summary(
        f"{format_count(len(runs), 'run')} on the same {count}",
        [f"{', '.join(names)}: {note}" for note, names in versions_by_note.items()],
        Table(
            ["Version", first["metric"], "Difference", "95% interval", "Verdict", "Changes"], rows
        ),
        max_text_rows=len(rows),
    )


def _format_changes(run: ComparedRun) -> str:
    groups = {"added": run["added"], "removed": run["removed"]}
    groups["changed"] = [*run["changed"], *run["fields"]]
    parts = [
        f"{verb} {', '.join(names[:_MAX_NAMES])}"
        + (f" and {len(names) - _MAX_NAMES} more" if names[_MAX_NAMES:] else "")
        for verb, names in groups.items()
        if names
    ]
    for name, value in run["parameters"].items():
        text = f"{value:.4g}" if isinstance(value, float) else format_cell(value)
        parts.append(f"{name}={'default' if value is None else text}")
    return "; ".join(parts)
