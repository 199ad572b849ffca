"""Reports whether derived tables are current and checked, and what they were computed from."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice

from tondo.app.catalog.cron import MISSED_RUN_THRESHOLD, occurrences_after
from tondo.app.catalog.derivations import derived_sources
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.data.features.results.lake import DerivedTableState
from tondo.app.errors import TondoError
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.times import format_time
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.sources import Source
from tondo.features.derived.planning import (
    InputVersion,
    definition_reason,
    due_reason,
    settings_reason,
)
from tondo.features.findings import Finding
from tondo.features.offline.freshness import (
    caught_up_at,
    complete_until,
    has_changed,
    table_snapshots,
)
from tondo.features.offline.lake import Lake
from tondo.features.offline.stored_events import with_input_schema
from tondo.features.offline.tables.derived_state import read_state, require_derived
from tondo.features.values.naming import declared_table, is_lake_table


def stored_source(platform: MetadataStores, name: str) -> Source:
    """Returns a source as it was applied, without the schemas that were inferred since."""
    with platform.catalog() as catalog:
        source = catalog.get("Source", name).resource.definition
    assert isinstance(source, Source)
    return source


def derived_sources_of_table(platform: MetadataStores, table: str) -> list[Source]:
    """Returns the applied source that derives a table, if there is one."""
    return [source for source in _applied_derived_sources(platform) if source.table == table]


def check_derived_table(platform: MetadataAndLake, table: str) -> None:
    """Raises NotFound or Conflict if a table is derived, but not by its applied definition.

    Call this before reading a table by its name, which says nothing about its definition.
    """
    for source in derived_sources_of_table(platform, table):
        require_derived(platform.lake(), source)


def behind_reason(lake: Lake, source: Source, now: int, *, check_external: bool = True) -> str:
    """Returns why a derived table, or one that it reads, must be derived again, or "".

    Unlike ``refresh_reason``, it ignores commits that change no rows, which a run only records.
    """
    for each in reversed(derived_sources([source])):
        if reason := _direct_reason(lake, each, now, check_external):
            return reason if each is source else f"input {each.name} is out of date"
    return ""


def describe_state(platform: OfflineStores, source: Source) -> DerivedTableState:
    """Returns the state of a derived source's table."""
    lake = platform.lake()
    state = read_state(lake, source.table)
    caught_up, end, now = None, None, platform.clock.now()
    with suppress(TondoError):  # "behind" says that an input cannot be read
        caught_up, end = caught_up_at(lake, source, now), complete_until(lake, source, now)
    return {
        "derivedAt": format_time(state.at) if state else None,
        "caughtUpAt": format_time(caught_up) if state and caught_up else None,
        "completeUntil": format_time(end.time) if end else None,
        "behind": behind_reason(lake, source, platform.clock.now()) or None,
        "checked": state is not None and state.check.status == "passed",
        "leakCheck": state.check.status if state else None,
        "inputSnapshots": upstream_snapshots(lake, {source.table: None}),
    }


def derived_table_warnings(
    platform: MetadataAndLake, sources: Iterable[Source], snapshots: Mapping[str, int]
) -> Iterator[Finding]:
    """Warns about reading derived tables that are behind their inputs, or were not checked."""
    derived = {each.name: each for each in with_joined_sources(sources) if each.derived}
    if not derived:
        return
    lake = platform.lake()
    for name, source in derived.items():
        state = read_state(lake, source.table, snapshots.get(source.table))
        is_latest = state == read_state(lake, source.table)  # else the past was requested
        if is_latest and (reason := _reader_reason(platform, source)):
            yield _scheduled_note(platform, source) or Finding(
                "derived-behind",
                f"derived table {source.table} is behind its inputs: {reason}",
                f"Run: tondo features derive {name}",
                subject=name,
            )
    read_snapshots = {each.table: snapshots.get(each.table) for each in derived.values()}
    read_snapshots = {**upstream_snapshots(lake, read_snapshots), **read_snapshots}
    for source in derived_sources(derived.values()):
        state = read_state(lake, source.table, read_snapshots.get(source.table))
        if state is not None and state.check.status == "skipped":
            yield unchecked_warning(source)
        elif state is not None and state.check.status == "inconclusive":
            yield Finding(
                "derived-leak-risk",
                f"the leak check of {source.table} was inconclusive, so its rows may include "
                "data from their future",
                f"When its inputs have more history, run: tondo features derive {source.name} "
                "--full",
                subject=source.name,
            )


def unchecked_warning(source: Source) -> Finding:
    """Returns the warning for a table whose rows have skipped the leak check."""
    return Finding(
        "derived-leak-risk",
        f"without the leak check, the rows of {source.table} may include data from their future",
        f"To check it, run: tondo features derive {source.name}",
        subject=source.name,
    )


def _scheduled_note(platform: MetadataAndLake, source: Source) -> Finding | None:
    """Returns a note if a table reads a stream, and a schedule that derives it is on time.

    Such a table is behind again as soon as it has been derived, so a warning would never end.
    """
    if all(each.stream is None for each in upstream_sources(source)):
        return None
    since = now = platform.clock.now()
    with suppress(TondoError):  # the warning says that an input cannot be read
        since = caught_up_at(platform.lake(), source, now)
    if since >= now:
        return None  # it is not behind because of new rows
    with platform.catalog() as catalog:
        schedules = [each for each in catalog.resources("Schedule") if each.spec.get("source")]
    applied = {each.name: each for each in _applied_derived_sources(platform)}
    for spec in (ScheduleSpec.model_validate(each.spec) for each in schedules):
        tables = derived_sources([applied[spec.source]] if spec.source in applied else [])
        if any(each.name == source.name for each in tables) and _is_on_time(spec, since, now):
            return Finding(
                "derive-scheduled",
                f"derived table {source.table} lacks the events since {format_time(since)}, "
                "until its schedule's next run",
                subject=source.name,
            )
    return None


def _is_on_time(spec: ScheduleSpec, behind_since: int, now: int) -> bool:
    """Whether the run that adds the missing rows is not due yet, or only just."""
    due_times = [behind_since + spec.cool_down] if spec.new_data else []
    if spec.cron:
        due_times += islice(occurrences_after(spec.cron, spec.timezone, behind_since), 1)
    return now < min(due_times, default=behind_since) + MISSED_RUN_THRESHOLD


def _reader_reason(platform: MetadataAndLake, source: Source) -> str:
    """Like ``behind_reason``, for a model's copy of a source, which may be an earlier one."""
    lake, now = platform.lake(), platform.clock.now()
    for applied in derived_sources_of_table(platform, source.table):
        if platform.has_current_rows(applied):
            return behind_reason(lake, applied, now)
    time = caught_up_at(lake, source, now)
    return f"it lacks their changes since {format_time(time)}" if time < now else ""


def upstream_snapshots(lake: Lake, snapshots: Mapping[str, int | None]) -> dict[str, int]:
    """Returns the snapshots that these were derived from, as far as the lake still records them."""
    result: dict[str, int] = {}
    for table, snapshot in snapshots.items():
        if (
            is_lake_table(table)
            and (state := read_state(lake, table, snapshot))
            and (
                snapshot is None
                or any(each.id == snapshot for each in table_snapshots(lake, table))
            )
        ):
            inputs = {each.table: each.snapshot for each in state.inputs.values()}
            result |= upstream_snapshots(lake, inputs) | inputs
    return result


def input_snapshots_in_use(platform: MetadataAndLake) -> set[int]:
    """Returns the input snapshots from which the next runs find out which days changed."""
    tables = {source.table for source in _applied_derived_sources(platform)}
    states = (
        read_state(platform.lake(), n) for n in platform.tables() if declared_table(n) in tables
    )
    return {each.snapshot for state in states if state for each in state.inputs.values()}


def _applied_derived_sources(platform: MetadataStores) -> list[Source]:
    with platform.catalog() as catalog:
        resources = catalog.resources("Source")
    definitions = (each.definition for each in resources if each.spec["definition"].get("derived"))
    return [source for source in definitions if isinstance(source, Source)]


def _direct_reason(lake: Lake, source: Source, now: int, check_external: bool) -> str | None:
    state = read_state(lake, source.table)
    if (reason := definition_reason(source, state)) or state is None:
        return reason
    inputs = {n: each for n, each in source.inputs.items() if check_external or each.at is None}
    try:
        names = [
            each.name
            for n, each in source.inputs.items()
            if has_changed(lake, each, state.inputs[n], check_external=check_external)
        ]
        if names:
            return f"{', '.join(names)} changed after {format_time(state.at)}"
        if len(inputs) == len(source.inputs):
            versions = {
                name: InputVersion(with_input_schema(lake, each), state.inputs[name])
                for name, each in inputs.items()
            }
            reason = settings_reason(source, state, versions)
    except TondoError:  # the stored rows can still be read; deriving shows the error
        return "an input cannot be read"
    return reason or due_reason(state, now)
