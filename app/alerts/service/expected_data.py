"""Finds sources whose data are not as expected, by the sizes of their tables a day ago and now."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.app.alerts.policy.findings import Alert, Finding
from tondo.app.check_failures import failure_of
from tondo.app.installation.compose import Platform
from tondo.features.definitions.expecting import Expect
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY, duration
from tondo.features.offline.ingest import dead_letter_name
from tondo.features.offline.lake import Lake, Snapshot


def expectation_alerts(platform: Platform) -> Iterator[Finding]:
    """An alert for each source that breaks one of its rules."""
    with platform.catalog() as catalog:
        resources = [stored.resource for stored in catalog.list("Source")]
    sources = [(each, each.definition) for each in resources]
    expecting = [(r, s) for r, s in sources if isinstance(s, Source) and s.expect is not None]
    if not expecting:
        return
    lake, now = platform.lake(), platform.clock.now()
    for resource, source in expecting:
        try:
            problems = [*_problems(lake, source, now)]
        except Exception as error:
            yield failure_of(error, resource.address)
            continue
        if problems:
            owner = f" ({source.owner})" if source.owner else ""
            hint = f"Rejected rows and their reasons are in the table {dead_letter_name(source)}."
            hint += f" To see when rows arrived: tondo lake history {source.table}"
            yield Alert(resource.address, "data", f"{'; '.join(problems)}{owner}", hint)


def _problems(lake: Lake, source: Source, now: int) -> Iterator[str]:
    expect = source.expect
    snapshots = _snapshots(lake, source.table)
    if not isinstance(expect, Expect) or not snapshots:
        return
    came, wrong = _new(snapshots, now), _new(_snapshots(lake, dead_letter_name(source)), now)
    of = came if expect.keep else came + wrong
    if wrong > expect.most * of:
        yield f"{wrong:,} of {of:,} rows of the last day are not as expected"
    if expect.daily is not None and snapshots[0].at <= now - DAY:
        least, most = expect.daily
        if not least <= came <= most:
            yield f"{came:,} rows arrived in the last day, not {least:,} to {most:,}"
    last = _latest(snapshots)
    if expect.fresh is not None and now - last > expect.fresh:
        yield f"no row has arrived for more than {duration(expect.fresh)}"


def _snapshots(lake: Lake, table: str) -> Sequence[Snapshot]:
    return lake.history(table).snapshots if table in lake.tables() else ()


def _new(snapshots: Sequence[Snapshot], now: int) -> int:
    """How many rows arrived in the last day."""
    before = [snapshot.rows for snapshot in snapshots if snapshot.at <= now - DAY]
    return max(0, snapshots[-1].rows - (before[-1] if before else 0)) if snapshots else 0


def _latest(snapshots: Sequence[Snapshot]) -> int:
    """When rows came for the last time."""
    for earlier, later in zip(reversed(snapshots[:-1]), reversed(snapshots[1:]), strict=True):
        if later.rows > earlier.rows:
            return later.at
    return snapshots[0].at
