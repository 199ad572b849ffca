"""Formats a replay for the terminal and as Markdown."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby

from tondo.app.reports.numbers import MISSING, format_interval, format_number, format_share
from tondo.app.reports.summary import Summary
from tondo.app.reports.text import Block, Table, to_markdown, to_terminal
from tondo.app.serving.replay.results import LOG_GAPS_NOTE, ReplayCheck, ReplayReport
from tondo.app.serving.replay.service.reports import sentences
from tondo.training.comparison.results import ReplayComparison, ReplaySegment

_MAX_ROWS = 12


def format_report(report: ReplayReport) -> str:
    """Formats a replay for the terminal, where the verdict stays in view if it comes last."""
    verdict = report["verdict"]
    checks = [_format_check(check, "ok   ", "warn ", "FAIL ") for check in verdict["checks"]]
    return to_terminal(
        [
            f"{_title(report)}, {sentences.describe_period(report)}",
            *_tables(report["comparison"], show_values=True),
            _reasons(report, show_values=True),
            [f"Note: {note}" for note in (*sentences.collect_notes(report), LOG_GAPS_NOTE)],
            _summary(report["comparison"]),
            [*checks, "Passed." if verdict["passed"] else "Failed."],
        ]
    )


def format_markdown(report: ReplayReport, *, show_values: bool = False) -> str:
    """Formats a replay for a pull request.

    Erasure cannot reach a pull request, so personal data appears only with ``show_values``.
    """
    verdict = report["verdict"]
    return to_markdown(
        f"{_title(report)}: {'passed' if verdict['passed'] else 'failed'}",
        [
            *_summary(report["comparison"]),
            [_format_check(check, "✅", "⚠️", "❌") for check in verdict["checks"]]
            + _reasons(report, show_values=show_values)
            + sentences.collect_notes(report),
            *_tables(report["comparison"], show_values=show_values),
            f"Requests from {sentences.describe_period(report)}. {LOG_GAPS_NOTE}"
            + ("" if show_values else " Keys and row values are hidden; --show-values adds them."),
        ],
    )


def summarize_verdict(report: ReplayReport) -> Summary:
    """Returns the verdict and its checks, without the keys or values of any row."""
    verdict = report["verdict"]
    checks = sorted(verdict["checks"], key=lambda check: check["passed"])
    rows = [_format_check(check, "ok", "warn", "FAIL").split(" ", 1) for check in checks]
    return Summary(
        f"{_title(report)}: {'passed' if verdict['passed'] else 'failed'}",
        [
            f"Requests from {sentences.describe_period(report)}.",
            *_summary(report["comparison"]),
            " ".join(sentences.collect_notes(report)),
        ],
        Table(["Result", "Check"], rows),
    )


def _format_check(check: ReplayCheck, passed: str, warning: str, failed: str) -> str:
    mark = warning if check.get("warning") else passed if check["passed"] else failed
    return f"{mark} {check['text']}"


def _title(report: ReplayReport) -> str:
    candidate = f" with {report['candidate']['name']}" if report["candidate"] else ""
    return f"Replay of {report['deployment']}{candidate}"


def _summary(comparison: ReplayComparison | None) -> list[str]:
    if comparison is None or not comparison["rows"]:
        return []
    lines = [sentences.describe_changes(comparison)]
    if (decisions := comparison["decisions"]) and (comparison["changed"] or decisions["changed"]):
        lines[0] += f" A decision is {decisions['rule']}."
    if sizes := comparison["sizes"]:
        mean, largest = format_number(sizes["mean"]), format_number(sizes["max"])
        direction = "" if sizes["up"] is None else f" ({sizes['up']:,} up, {sizes['down']:,} down)"
        lines.append(
            f"Among the changed predictions, changes average {mean} and reach {largest}{direction}."
        )
    if comparison["changed"] or comparison["outcomes"]["result"] in ("better", "worse"):
        lines.append(sentences.describe_outcomes(comparison["outcomes"]))
    return lines


def _reasons(report: ReplayReport, *, show_values: bool) -> list[str]:
    lines = []
    for reason in report["reproduction"]["reasons"]:
        line = f"{reason['rows']:,} not reproduced: {reason['text'].removesuffix('.')}."
        if features := reason["features"]:
            more = f" and {len(features) - 3} more" if features[3:] else ""
            line += f" Features: {', '.join(features[:3])}{more}."
        if show_values and reason["examples"]:
            line += f" Example: request {reason['examples'][0]}"
        lines.append(line)
    return lines


def _tables(comparison: ReplayComparison | None, *, show_values: bool) -> Iterator[Block]:
    if comparison is None:
        return
    if decisions := comparison["decisions"]:
        rows = [
            [sentences.describe_transition(row), _with_share(row["count"], decisions["compared"])]
            for row in decisions["transitions"]
        ]
        yield _short_table(["Changed decision", f"{decisions['unit'].capitalize()}s"], rows)
    rows = [
        [
            row["feature"],
            sentences.describe_feature(row),
            _with_share(row["rows"], comparison["rows"]),
        ]
        for row in comparison["features"]
    ]
    yield _short_table(["Feature", "Difference", "Rows"], rows, "Changed features")
    if not comparison["changed"]:
        return
    yield from _segment_tables(comparison, show_values)
    rows = [
        [
            sentences.metric_text(row["metric"])[0],
            format_number(row["before"]),
            format_number(row["after"]),
            format_interval(row["low"], row["high"]),
            row["result"],
        ]
        for row in comparison["outcomes"]["metrics"]
    ]
    header = ["Metric", "Served", "Candidate", "Change (95% interval)", "Result"]
    yield Table(header, rows, "Known outcomes")
    rows = [
        [
            sentences.describe_scores(row),
            sentences.describe_cause(row, show_values=show_values) or MISSING,
            *[row["request"]] * show_values,
        ]
        for row in comparison["largest"]
    ]
    yield Table(
        ["Largest change", "Main cause", *["Request"] * show_values], rows, "Largest changes"
    )


def _segment_tables(comparison: ReplayComparison, show_values: bool) -> Iterator[Table]:
    decisions = comparison["decisions"]
    header = ["Rows", "Changed"]
    if decisions:
        header.append("Decisions changed" if decisions["unit"] == "row" else "Top items moved")

    def cells(segment: ReplaySegment) -> list[str]:
        is_hidden = segment["is_identifying"] and not show_values
        return [
            f"{segment['column']} (value hidden)" if is_hidden else segment["name"],
            f"{segment['rows']:,}",
            _with_share(segment["changed"], segment["rows"]),
            *([_with_share(segment["decisions"], segment["rows"])] if decisions else []),
        ]

    yield Table(["Changes concentrate in", *header], list(map(cells, comparison["hotspots"])))
    has_losses, rows = any(segment["loss"] for segment in comparison["segments"]), []
    for column, group in groupby(comparison["segments"], lambda segment: segment["column"]):
        segments = list(group)
        if not show_values and all(segment["is_identifying"] for segment in segments):
            rows.append([f"{column} (values hidden)", *[""] * (len(header) + has_losses)])
            continue
        rows += _truncate(
            [
                cells(s) + [s["loss"]["result"] if s["loss"] else MISSING] * has_losses
                for s in segments
            ]
        )
    yield Table(["Segment", *header, *["Outcomes"] * has_losses], rows, "Segments")


def _short_table(header: Sequence[str], rows: list[list[str]], fold: str = "") -> Table:
    return Table(header, _truncate(rows), fold if len(rows) > _MAX_ROWS // 3 else "")


def _truncate(rows: list[list[str]]) -> list[list[str]]:
    if len(rows) <= _MAX_ROWS + 1:
        return rows
    return [*rows[:_MAX_ROWS], [f"… and {len(rows) - _MAX_ROWS:,} more", *[""] * len(rows[0][1:])]]


def _with_share(count: int, total: int) -> str:
    return f"{count:,} ({format_share(count, total)})" if count else "0"
