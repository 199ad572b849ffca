"""Opens sources, lake tables and training sets as Ray datasets."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from tondo.app.access.roles import Identity
from tondo.app.catalog.namespaces import TABLE
from tondo.app.data.features.service.caller_features import check_readable
from tondo.app.data.features.service.derived_state import (
    derived_sources_of_table,
    derived_table_warnings,
)
from tondo.app.data.features.service.visibility import get_visible_training_set, table_filter
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.cluster import connect
from tondo.app.installation.compose import Platform
from tondo.app.installation.other_nodes import home_placement
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.installation.table_owners import resolve_batch_table
from tondo.app.operations.permissions import mask_not_found, scope_to_caller
from tondo.app.operations.reading import (
    name_data,
    returns_data,
)
from tondo.app.times import parse_as_of, parse_time
from tondo.features.definitions.facts import VALID_FROM_COLUMN
from tondo.features.definitions.sources import Source
from tondo.features.findings.reporting import report_findings
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Condition
from tondo.features.offline.retrieval.splits import Split
from tondo.features.offline.table_scans import (
    TableScan,
    scan_source,
    scan_table,
    scan_training_set,
)
from tondo.features.offline.tables.lake_events import DerivedEvents, LakeEvents
from tondo.features.offline.training_set import TrainingSet
from tondo.features.values.naming import did_you_mean
from tondo.training.package.manifest import parse_stored_plan

_SET_ID_PATTERN = re.compile(r"[0-9a-f]{4,}")
"""A shorter prefix is more likely a misspelled name than an id."""
_HEAD_READ_TASKS = 4


@dataclass(frozen=True, slots=True)
class RowSelection:
    """The options of ``Store.dataset``. Times are in UTC µs."""

    columns: Sequence[str] | None = None
    since: int | None = None
    until: int | None = None
    as_of: int | None = None
    split: str | None = None

    def __post_init__(self) -> None:
        if self.since is not None and self.until is not None and self.since >= self.until:
            raise BadInput("since= must be before until=", "The range excludes until=.")

    @classmethod
    def parse(
        cls,
        columns: str | Iterable[str] | None,
        split: str | None,
        since: str | None,
        until: str | None,
        as_of: str | None,
    ) -> RowSelection:
        """Creates a selection from the arguments of ``Store.dataset``, with times as strings."""
        names = columns.split(",") if isinstance(columns, str) else columns
        return cls(
            columns=None if names is None else [str(name).strip() for name in names],
            since=None if since is None else parse_time(since),
            until=None if until is None else parse_time(until),
            as_of=None if as_of is None else parse_as_of(as_of),
            split=split,
        )


@returns_data("open dataset")
def open_dataset(platform: Platform, caller: Identity, name: str, selection: RowSelection) -> Any:
    """Returns a lazy ``ray.data.Dataset``, on the platform's cluster if that is running."""
    table = find_table(platform, caller, name)
    name_table(platform, table)
    scan, options = plan_scan(platform, table, selection), {}
    if cluster := platform.cluster():
        connect(cluster)
        if _is_in_home(platform, table) and (placement := home_placement(platform.home)):
            # A head node often offers no CPUs to tasks.
            options = {"ray_remote_args": placement, "num_cpus": 0, "concurrency": _HEAD_READ_TASKS}
    from tondo.features.on_ray.datasets import to_dataset

    return to_dataset(scan, **options)


@returns_data("open dataset")
def read_table(
    platform: Platform, caller: Identity, name: str, selection: RowSelection
) -> pa.Table:
    """Reads the rows of ``open_dataset`` into memory, without Ray."""
    table = find_table(platform, caller, name)
    name_table(platform, table)
    return pa.concat_tables(plan_scan(platform, table, selection).tables())


def name_table(platform: Platform, table: Source | TrainingSet | str) -> None:
    """Names a source, training set or lake table for the audit of reads."""
    if isinstance(table, Source):
        name_data(platform, f"Source/{table.name}")
    elif isinstance(table, TrainingSet):
        views = (each.view.name for each in parse_stored_plan(table.plan).views)
        name_data(platform, f"TrainingSet/{table.id}", views=views)
    else:
        name_data(platform, f"Table/{table}")
        for source in platform.library().sources():
            if source.table == table:
                name_table(platform, source)


def find_table(platform: Platform, caller: Identity, name: object) -> Source | TrainingSet | str:
    """Finds a source, a lake table's stored name, or a training set that the caller may read."""
    if not isinstance(name, str):
        example = getattr(name, "name", None) or getattr(name, "id", "lake.orders")
        raise BadInput(f"expected a name, not a {type(name).__name__}", f"Pass {example!r}.")
    scoped, library = scope_to_caller(platform, caller), platform.library()
    with suppress(NotFound), platform.catalog() as catalog:
        source = library.source(scoped.resolve_name("Source", name))
        check_readable(catalog, caller, {f"Source/{source.name}"})
        return source
    tables = platform.tables()
    with suppress(NotFound):
        table = resolve_batch_table(platform, scoped.project, name) or name
        table = scoped.resolve_name(TABLE, table)
        if table in tables and table_filter(platform, caller)(table):
            return table
    if _SET_ID_PATTERN.fullmatch(name):
        with suppress(NotFound):
            return get_visible_training_set(platform, caller, name)
    with mask_not_found(caller, "Source, table or training set", name):
        names = [*(source.name for source in library.sources()), *tables]
        hint = did_you_mean(name, names, "sources and tables")
        raise NotFound(f"source, table or training set {name!r} not found", hint)


def plan_scan(
    platform: MetadataAndLake, table: Source | TrainingSet | str, selection: RowSelection
) -> TableScan:
    """Chooses the snapshot and lists its files, without reading any rows."""
    wait_for_erasures(platform.home)
    if isinstance(table, TrainingSet):
        return scan_training_set(table, selection.columns, _select_splits(table, selection))
    if selection.split is not None:
        raise BadInput("split= applies only to training sets", "Use since= and until=.")
    lake, name = platform.lake(), table if isinstance(table, str) else table.table
    events = LakeEvents(lake, name) if isinstance(table, str) else open_event_table(table, lake)
    if derived := derived_sources_of_table(platform, name):
        events = DerivedEvents(lake, derived[0])
    snapshot = events.latest() if selection.as_of is None else events.as_of(selection.as_of)
    report_findings(derived_table_warnings(platform, derived, {name: snapshot}))
    if isinstance(table, Source):
        where = _time_range(name, table.event_time, selection)
        return scan_source(table, lake, snapshot, selection.columns, where)
    where = _time_range(name, _time_column(platform, name), selection)
    return scan_table(name, lake, snapshot, selection.columns, where)


def _time_column(platform: MetadataAndLake, table: str) -> str | None:
    """Returns the event time of a table's sources, or else the time that it is sorted by."""
    spec = platform.lake().describe(table).spec
    names = {each.event_time for each in platform.library().sources() if each.table == table}
    names = names or {n for n in spec.sort_by if pa.types.is_timestamp(spec.schema.field(n).type)}
    return names.pop() if len(names) == 1 else None


def _time_range(table: str, column: str | None, selection: RowSelection) -> list[Condition]:
    if selection.since is None and selection.until is None:
        return []
    if column is None or column == VALID_FROM_COLUMN:
        raise BadInput(
            f"since= and until= need a single event time column, which {table} does not have",
            "Filter the dataset instead, or use as_of= to read an earlier snapshot.",
        )
    bounds = {">=": selection.since, "<": selection.until}
    return [Condition(column, op, time) for op, time in bounds.items() if time is not None]


def _select_splits(training_set: TrainingSet, selection: RowSelection) -> list[Split]:
    if selection.as_of is not None:
        hint = "Remove as_of=, or pass it to create_training_set()."
        raise BadInput("a training set has no snapshots to choose with as_of=", hint)
    period = selection.since, selection.until
    splits: list[Split] = [] if period == (None, None) else [period]
    if (name := selection.split) is not None:
        if name not in training_set.splits:
            hint = did_you_mean(name, training_set.splits, "splits")
            raise NotFound(f"split {name!r} not found", hint)
        splits.append(training_set.splits[name])
    return splits


def _is_in_home(platform: OfflineStores, table: Source | TrainingSet | str) -> bool:
    if isinstance(table, Source) and not table.has_lake_table:
        return False
    return isinstance(table, TrainingSet) or not platform.lake_location.storage
