"""Refuses rows for a project whose tables have as many as its quota allows."""

from __future__ import annotations

from collections.abc import Iterable

from tondo.app.control.quotas import quotas_of
from tondo.app.errors import Conflict
from tondo.app.platform.compose import Platform
from tondo.features.definitions import Source
from tondo.features.durations import DAY
from tondo.features.offline.lake import Snapshot

_HINT = "Ask an operator to raise the quota."


def refuse_full(platform: Platform, source: str) -> None:
    """Raises Conflict if the project of a source may have no more rows now."""
    with platform.catalog() as catalog:
        stored = catalog.find("Source", source)
        project = "" if stored is None else stored.resource.project
        quotas = quotas_of(catalog.resources("Quota"), project)
        limited = {a: q for a, q in quotas.items() if (q.stored_gb, q.rows_per_day) != (None, None)}
        if not limited or not platform.has_lake:
            return
        sources = [r.definition for r in catalog.resources("Source") if r.project == project]
    lake = platform.lake()
    tables = {s.table for s in sources if isinstance(s, Source)} & set(lake.tables())
    histories = [lake.history(table).snapshots for table in sorted(tables)]
    stored_gb = sum(each[-1].bytes for each in histories if each) / 1e9
    new_rows = sum(_rows_since(each, platform.clock.now() - DAY) for each in histories)
    for address, quota in sorted(limited.items()):
        if quota.stored_gb is not None and stored_gb >= quota.stored_gb:
            has = f"has {stored_gb:,.1f} of {quota.stored_gb:,g} GB in the lake"
            raise Conflict(f"project {project} {has} ({address})", _HINT)
        if quota.rows_per_day is not None and new_rows >= quota.rows_per_day:
            has = f"has received {new_rows:,} of {quota.rows_per_day:,} rows in the last 24 hours"
            raise Conflict(f"project {project} {has} ({address})", f"{_HINT} Or wait.")


def _rows_since(snapshots: Iterable[Snapshot], start: int) -> int:
    """How many rows a table has gained since a time, as far as its snapshots know."""
    before, gained = 0, 0
    for snapshot in snapshots:
        if snapshot.at >= start:
            gained += max(0, snapshot.rows - before)
        before = snapshot.rows
    return gained
