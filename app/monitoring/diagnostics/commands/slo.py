"""``tondo slo``: service levels and error budgets."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import current_client
from tondo.app.terminal.output import Output, OutputOption, print_note, show_list

if TYPE_CHECKING:
    from tondo.app.monitoring.diagnostics.results.overview import DeploymentSlo
    from tondo.app.monitoring.slo import SloPeriod


def slo(
    project: Annotated[str, typer.Argument(help="Show only this project's deployments.")] = "",
    output: OutputOption = Output.table,
) -> None:
    """Show each deployment's SLO, availability and error budget."""
    rows = current_client().slo(project)
    columns: dict[str, Callable[[DeploymentSlo], object]] = {
        "DEPLOYMENT": lambda row: row["deployment"],
        "TIER": lambda row: row["tier"],
        "PROMISED": lambda row: _format_percent(row["promised"]["availability"]),
        "30 DAYS": lambda row: _format_availability(row["month"]),
        "LAST HOUR": lambda row: _format_availability(row["hour"]),
        "BUDGET LEFT": _format_budget,
        "BURN RATE": lambda row: row["burnRate"],
        "LATE": lambda row: _format_percent(row["month"]["lateShare"]),
        "STALE": lambda row: [each["source"] for each in row["freshness"] if each["stale"]] or None,
    }
    if any(row.get("state", "ok") != "ok" for row in rows):
        columns["STATE"] = lambda row: row["state"]
    if _has_downtime(rows):
        columns["DOWNTIME"] = lambda row: _format_seconds(row["month"]["downSeconds"])
        columns["ESTIMATED FAILURES"] = lambda row: row["month"]["estimated"]
    show_list(rows, columns, output, none="no deployments yet")
    if output is Output.table:
        for line in _footnotes(rows):
            print_note(line)


def _footnotes(rows: Sequence[DeploymentSlo]) -> Iterator[str]:
    """Yields footnotes about estimated or missing figures."""
    if _has_downtime(rows):
        yield (
            "Requests cannot be counted while the proxy is down. The figures include failures "
            "estimated from each model's request rate before the downtime."
        )
    if gap_s := max((row["month"].get("unobservedSeconds", 0) for row in rows), default=0):
        yield f"No requests have been counted for {_format_seconds(gap_s)}. Run: tondo status"


def _has_downtime(rows: Sequence[DeploymentSlo]) -> bool:
    return any(row["month"]["downSeconds"] for row in rows)


def _format_availability(period: SloPeriod) -> str | None:
    return "unknown" if period.get("unobservedSeconds") else _format_percent(period["availability"])


def _format_seconds(seconds: float) -> str | None:
    return f"{seconds:,.{2 if seconds < 10 else 0}f} s" if seconds else None


def _format_budget(row: DeploymentSlo) -> str:
    """Formats the remaining error budget, or the reason it is unavailable."""
    remaining_budget = row["budgetLeft"]
    if remaining_budget is None and row["month"]["downSeconds"]:
        return "unknown"
    if remaining_budget is None:
        return "too few requests" if row["month"]["requests"] else "-"
    return f"{remaining_budget:.0%}" if remaining_budget else "spent"


def _format_percent(fraction: float | None) -> str | None:
    from tondo.app.monitoring.slo import format_percent

    return None if fraction is None else format_percent(fraction)
