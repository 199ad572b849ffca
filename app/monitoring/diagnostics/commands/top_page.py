"""Renders the ``tondo top`` screen from two samples of the platform overview."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING

from rich import box
from rich.console import Console, Group, RenderableType
from rich.table import Table
from rich.text import Text

from tondo.app.monitoring.diagnostics.commands.recent_traffic import traffic_between
from tondo.app.serving.deployments import add_unhealthy_deployments
from tondo.app.terminal.text import format_count, format_short_time

if TYPE_CHECKING:
    from tondo.app.data.streams import StreamedSource
    from tondo.app.monitoring.diagnostics.results.overview import (
        DeploymentOverview,
        PlatformOverview,
    )
    from tondo.app.serving.deployments import AttentionItem

_PLAIN_WIDTH = 1_000
"""A console width large enough that piped output is never truncated."""


def render_plain(before: PlatformOverview, now: PlatformOverview) -> str:
    """Renders the overview as plain text, for files and pipes."""
    console = Console(width=_PLAIN_WIDTH, color_system=None, force_terminal=False)
    with console.capture() as capture:
        console.print(render_overview(before, now))
    return "\n".join(line.rstrip() for line in capture.get().splitlines())


def render_overview(before: PlatformOverview, now: PlatformOverview) -> RenderableType:
    """Renders the overview. Rates and latencies cover the interval between the samples."""
    sections = [
        _attention_section(add_unhealthy_deployments(now["needed"], now["deployments"])),
        Text(),
    ]
    if now["deployments"]:
        sections += [_tiers_table(now["deployments"]), Text(), _deployments_table(before, now)]
    else:
        sections.append(Text("Nothing is deployed yet. Run tondo deploy in a project."))
    if now["streams"]:
        sections += [Text(), _streams_table(now["streams"])]
    return Group(Text(format_short_time(now["at"]), style="dim"), *sections)


def _attention_section(rows: Sequence[AttentionItem]) -> RenderableType:
    if not rows:
        return Text("All is well", style="bold green")
    text = Text(f"{format_count(len(rows), 'issue')} found", style="bold red")
    groups: dict[tuple[str, str], list[AttentionItem]] = {}
    for row in rows:
        groups.setdefault((row["text"], row["hint"]), []).append(row)
    for row, *other_rows in groups.values():
        text.append(f"\n{row['kind']}/{row['name']}", style="bold not red")
        if other_rows:
            names = ", ".join(f"{other['kind']}/{other['name']}" for other in other_rows)
            text.append(f", {names}", style="bold not red")
        since_suffix = f" since {format_short_time(row['since'])}" if row["since"] else ""
        text.append(f"{since_suffix}: {row['text']}", style="not bold not red")
        if row["hint"]:
            text.append(f"\n  {row['hint']}", style="not bold not red dim")
    return text


def _tiers_table(rows: Sequence[DeploymentOverview]) -> Table:
    table = _create_table("TIER", "DEPLOYMENTS", "PROMISED", "LEAST BUDGET LEFT")
    for tier in sorted({row["tier"] for row in rows}):
        tier_rows = [row for row in rows if row["tier"] == tier]
        budgets = [row["budgetLeft"] for row in tier_rows if row["budgetLeft"] is not None]
        target = max(row["promised"]["availability"] for row in tier_rows)
        table.add_row(
            str(tier), str(len(tier_rows)), f"{100 * target:.6g}%", _format_min_budget(budgets)
        )
    return table


def _format_min_budget(budgets: Sequence[float]) -> Text:
    if not budgets:
        return Text("-")
    return Text(f"{min(budgets):.0%}", style="" if min(budgets) > 0.25 else "red")


def _deployments_table(previous: PlatformOverview, current: PlatformOverview) -> Table:
    """Builds the deployments table, busiest first."""
    table = _create_table("DEPLOYMENT", "REQ/S", "P50 MS", "P99 MS", "FAILED", "DEGRADED", "BUDGET")
    # Replica counts miss requests that never arrived, so show the health state too.
    has_states = any(row.get("state", "ok") != "ok" for row in current["deployments"])
    if has_states:
        table.add_column("STATE", no_wrap=True)
    elapsed_s = (_sample_time(current) - _sample_time(previous)).total_seconds()
    previous_traffic = {row["deployment"]: row["traffic"] for row in previous["deployments"]}
    recent_traffic = [
        (traffic_between(previous_traffic.get(row["deployment"]), row["traffic"]), row)
        for row in current["deployments"]
    ]
    for traffic, row in sorted(recent_traffic, key=lambda pair: -pair[0].requests):
        budgets = [] if row["budgetLeft"] is None else [row["budgetLeft"]]
        cells = [
            f"{traffic.requests / elapsed_s:,.1f}" if elapsed_s > 0 else "-",
            *(_format_milliseconds(traffic.quantile(quantile)) for quantile in (0.5, 0.99)),
            *(
                _format_percent(traffic.share(count))
                for count in (traffic.failed, traffic.degraded)
            ),
        ]
        state_cells = (
            [Text(row["state"], "" if row["state"] == "ok" else "red")] if has_states else []
        )
        table.add_row(row["deployment"], *cells, _format_min_budget(budgets), *state_cells)
    return table


def _streams_table(rows: Sequence[StreamedSource]) -> Table:
    table = _create_table("STREAM", "BEHIND", "LAG S", "QUARANTINED", "PROBLEM")
    partitions = ((row["source"], partition) for row in rows for partition in row["partitions"])
    for source, partition in partitions:
        health, name = partition["state"], f"{source}/{partition['partition']}"
        if health is None:
            table.add_row(name, "-", "-", "-", Text("not responding", style="red"))
            continue
        problem = Text((health["failing"].splitlines() or ["-"])[0], style="red")
        backlog_events, quarantined_events = (
            f"{health['backlog_events']:,}",
            f"{health['quarantined_events']:,}",
        )
        table.add_row(
            name, backlog_events, f"{health['lag_seconds']:.1f}", quarantined_events, problem
        )
    return table


def _create_table(first_column: str, *other_columns: str) -> Table:
    """Creates a table that truncates only its first column on narrow terminals."""
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False, padding=(0, 1, 0, 0), show_edge=False)
    table.add_column(first_column, overflow="ellipsis")
    for name in other_columns:
        table.add_column(name, justify="right", no_wrap=True, min_width=len(name))
    return table


def _sample_time(overview: PlatformOverview) -> datetime:
    return datetime.fromisoformat(overview["at"])


def _format_milliseconds(micros: int | None) -> str:
    return "-" if micros is None else f"{micros / 1_000:.1f}"


def _format_percent(fraction: float | None) -> str:
    return "-" if fraction is None else f"{fraction:.1%}"
