"""Draws the home page for a terminal, from two looks at it."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING

from rich import box
from rich.console import Console, Group, RenderableType
from rich.table import Table
from rich.text import Text

from tondo.app.deployments.policy.serving_health import with_unhealthy
from tondo.app.diagnostics.commands.recent_traffic import between
from tondo.app.terminal.output import brief, counted

if TYPE_CHECKING:
    from tondo.app.diagnostics.results.overview import (
        AttentionItem,
        DeploymentOverview,
        PlatformOverview,
    )
    from tondo.app.streams.results import StreamedSource

_WIDE = 1_000
"""Without a terminal nothing is cut off."""


def plain(before: PlatformOverview, now: PlatformOverview) -> str:
    """The page as text without colours, for files and pipes."""
    console = Console(width=_WIDE, color_system=None, force_terminal=False)
    with console.capture() as captured:
        console.print(drawn(before, now))
    return "\n".join(line.rstrip() for line in captured.get().splitlines())


def drawn(before: PlatformOverview, now: PlatformOverview) -> RenderableType:
    """The page. Rates and latencies are of the time between the two looks."""
    parts = [_needed(with_unhealthy(now["needed"], now["deployments"])), Text()]
    if now["deployments"]:
        parts += [_tiers(now["deployments"]), Text(), _deployments(before, now)]
    else:
        parts.append(Text("Nothing is deployed yet. Run tondo deploy in a project."))
    if now["streams"]:
        parts += [Text(), _streams(now["streams"])]
    return Group(Text(brief(now["at"]), style="dim"), *parts)


def _needed(rows: Sequence[AttentionItem]) -> RenderableType:
    if not rows:
        return Text("All is well", style="bold green")
    text = Text(f"{counted(len(rows), 'thing')} to look at", style="bold red")
    alike: dict[tuple[str, str], list[AttentionItem]] = {}
    for row in rows:
        alike.setdefault((row["text"], row["hint"]), []).append(row)
    for row, *others in alike.values():
        text.append(f"\n{row['kind']}/{row['name']}", style="bold not red")
        if others:
            names = ", ".join(f"{each['kind']}/{each['name']}" for each in others)
            text.append(f", {names}", style="bold not red")
        since = f" since {brief(row['since'])}" if row["since"] else ""
        text.append(f"{since}: {row['text']}", style="not bold not red")
        if row["hint"]:
            text.append(f"\n  {row['hint']}", style="not bold not red dim")
    return text


def _tiers(rows: Sequence[DeploymentOverview]) -> Table:
    table = _table("TIER", "DEPLOYMENTS", "PROMISED", "LEAST BUDGET LEFT")
    for tier in sorted({row["tier"] for row in rows}):
        mine = [row for row in rows if row["tier"] == tier]
        left = [row["budgetLeft"] for row in mine if row["budgetLeft"] is not None]
        promised = max(row["promised"]["availability"] for row in mine)
        table.add_row(str(tier), str(len(mine)), f"{100 * promised:.6g}%", _budget(left))
    return table


def _budget(left: Sequence[float]) -> Text:
    if not left:
        return Text("-")
    return Text(f"{min(left):.0%}", style="" if min(left) > 0.25 else "red")


def _deployments(before: PlatformOverview, now: PlatformOverview) -> Table:
    """The busiest first."""
    table = _table("DEPLOYMENT", "REQ/S", "P50 MS", "P99 MS", "FAILED", "DEGRADED", "BUDGET")
    # Replicas know nothing of the requests that did not reach them.
    has_states = any(row.get("state", "ok") != "ok" for row in now["deployments"])
    if has_states:
        table.add_column("STATE", no_wrap=True)
    seconds = (_moment(now) - _moment(before)).total_seconds()
    earlier = {row["deployment"]: row["traffic"] for row in before["deployments"]}
    found = [
        (between(earlier.get(row["deployment"]), row["traffic"]), row) for row in now["deployments"]
    ]
    for new, row in sorted(found, key=lambda each: -each[0].requests):
        left = [] if row["budgetLeft"] is None else [row["budgetLeft"]]
        cells = [
            f"{new.requests / seconds:,.1f}" if seconds > 0 else "-",
            *(_milliseconds(new.quantile(share)) for share in (0.5, 0.99)),
            *(_share(new.share(some)) for some in (new.failed, new.degraded)),
        ]
        state = [Text(row["state"], "" if row["state"] == "ok" else "red")] if has_states else []
        table.add_row(row["deployment"], *cells, _budget(left), *state)
    return table


def _streams(rows: Sequence[StreamedSource]) -> Table:
    table = _table("STREAM", "BEHIND", "LAG S", "QUARANTINED", "PROBLEM")
    each = ((row["source"], part) for row in rows for part in row["partitions"])
    for source, part in each:
        health, name = part["state"], f"{source}/{part['partition']}"
        if health is None:
            table.add_row(name, "-", "-", "-", Text("does not answer", style="red"))
            continue
        problem = Text((health["failing"].splitlines() or ["-"])[0], style="red")
        behind, aside = f"{health['backlog_events']:,}", f"{health['quarantined_events']:,}"
        table.add_row(name, behind, f"{health['lag_seconds']:.1f}", aside, problem)
    return table


def _table(first: str, *others: str) -> Table:
    """A table that cuts off only names where the terminal is narrow."""
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False, padding=(0, 1, 0, 0), show_edge=False)
    table.add_column(first, overflow="ellipsis")
    for name in others:
        table.add_column(name, justify="right", no_wrap=True, min_width=len(name))
    return table


def _moment(home: PlatformOverview) -> datetime:
    return datetime.fromisoformat(home["at"])


def _milliseconds(micros: int | None) -> str:
    return "-" if micros is None else f"{micros / 1_000:.1f}"


def _share(part: float | None) -> str:
    return "-" if part is None else f"{part:.1%}"
