"""Checks source expectations using the last 24 hours of table snapshots."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.app.check_failures import to_inconclusive_check
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.monitoring.alerts.policy.findings import Alert, Finding
from tondo.features.definitions.expectations import Expect
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY, duration
from tondo.features.offline.ingest import dead_letter_name
from tondo.features.offline.lake import Lake, Snapshot


def expectation_alerts(platform: MetadataAndLake) -> Iterator[Finding]:
    """Yields an alert for each source that violates its expectations."""
    with platform.catalog() as catalog:
        resources = [stored.resource for stored in catalog.list("Source")]
    sources = [(entry, entry.definition) for entry in resources]
    monitored_sources = [
        (r, s) for r, s in sources if isinstance(s, Source) and s.expect is not None
    ]
    if not monitored_sources:
        return
    lake, now = platform.lake(), platform.clock.now()
    for resource, source in monitored_sources:
        try:
            problems = [*_find_violations(lake, source, now)]
        except Exception as error:
            yield to_inconclusive_check(error, resource.address)
            continue
        if problems:
            owner_note = f" ({source.owner})" if source.owner else ""
            hint = f"See table {dead_letter_name(source)} for the rejected rows and their errors."
            hint += f" To see when rows arrived: tondo lake history {source.table}"
            yield Alert(resource.address, "data", f"{'; '.join(problems)}{owner_note}", hint)


def _find_violations(lake: Lake, source: Source, now: int) -> Iterator[str]:
    expectations = source.expect
    snapshots = _snapshots(lake, source.table)
    if not isinstance(expectations, Expect) or not snapshots:
        return
    new_rows, invalid_rows = (
        _count_new_rows(snapshots, now),
        _count_new_rows(_snapshots(lake, dead_letter_name(source)), now),
    )
    total = new_rows if expectations.keep else new_rows + invalid_rows
    if invalid_rows > expectations.most * total:
        yield f"{invalid_rows:,} of {total:,} rows in the last day violated expectations"
    if expectations.daily is not None and snapshots[0].at <= now - DAY:
        min_rows, max_rows = expectations.daily
        if not min_rows <= new_rows <= max_rows:
            yield (
                f"{new_rows:,} rows arrived in the last day, expected {min_rows:,} to {max_rows:,}"
            )
    last_arrival = _last_arrival_time(snapshots)
    if expectations.fresh is not None and now - last_arrival > expectations.fresh:
        yield f"no rows have arrived for more than {duration(expectations.fresh)}"


def _snapshots(lake: Lake, table: str) -> Sequence[Snapshot]:
    return lake.history(table).snapshots if table in lake.tables() else ()


def _count_new_rows(snapshots: Sequence[Snapshot], now: int) -> int:
    """Returns the number of rows that arrived in the last day."""
    older_counts = [snapshot.rows for snapshot in snapshots if snapshot.at <= now - DAY]
    return (
        max(0, snapshots[-1].rows - (older_counts[-1] if older_counts else 0)) if snapshots else 0
    )


def _last_arrival_time(snapshots: Sequence[Snapshot]) -> int:
    """Returns when rows last arrived (UTC µs)."""
    for previous_snapshot, snapshot in zip(
        reversed(snapshots[:-1]), reversed(snapshots[1:]), strict=True
    ):
        if snapshot.rows > previous_snapshot.rows:
            return snapshot.at
    return snapshots[0].at
