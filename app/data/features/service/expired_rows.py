"""Warns about features and labels that depend on rows deleted by a source's ``keep=``."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.times import format_time
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.join import spine_column
from tondo.features.definitions.nested import feature_aggregations
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.features.language.previous import node_within, previous_nodes, previous_reach
from tondo.features.offline.checks.empty_features import format_names_with_verb
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.tables.maintenance import EXPIRED
from tondo.features.values.number_text import format_row_count
from tondo.features.values.windows import resolve_hop

if TYPE_CHECKING:
    from tondo.features.offline.tables.maintenance import MaintainedLake


_NEVER = 1 << 62


def expired_join_warnings(
    platform: OfflineStores,
    plan: ServicePlan,
    spine: Path,
    time_column: str,
    snapshots: Mapping[str, int],
    label_source: Source | None = None,
) -> Iterator[Finding]:
    """Yields warnings for joined rows whose features or labels depend on expired source rows."""

    def source_warnings(
        source: Source, cutoff: int, earliest_times: Mapping[str, int]
    ) -> Iterator[Finding]:
        counts = dict.fromkeys(earliest_times, 0)
        for part in spine_parts(spine, plan, time_column):
            times = to_micros_array(spine_column(part, time_column, "time").drop_null())
            for name, start in earliest_times.items():
                counts[name] += int((times < start).sum())
        if names := [name for name, count in counts.items() if count]:
            yield Finding(
                "expired-rows",
                f"{_incomplete_message(source, cutoff, names)} in "
                f"{format_row_count(max(counts.values()))}",
                _remedy_hint(source, earliest_times.values()),
                subject=source.name,
            )

    lake = platform.lake()
    for view in {each.view.name: each.view for each in plan.views}.values():
        if (
            cutoff := _retention_cutoff(lake, view.source, snapshots.get(view.source.table))
        ) is not None:
            yield from source_warnings(
                view.source, cutoff, _earliest_complete_times(view, cutoff, plan.lag)
            )
    if (
        label_source
        and (cutoff := _retention_cutoff(lake, label_source, snapshots.get(label_source.table)))
        is not None
    ):
        yield from source_warnings(label_source, cutoff, {"the label": cutoff})


def expired_view_warnings(platform: OfflineStores, view: FeatureView, at: int) -> Iterator[Finding]:
    """Yields a warning if a view's values at time ``at`` (UTC µs) depend on expired rows."""
    if (cutoff := _retention_cutoff(platform.lake(), view.source, None)) is not None:
        earliest_times = _earliest_complete_times(view, cutoff)
        if names := [name for name, start in earliest_times.items() if at < start]:
            hint = _remedy_hint(view.source, earliest_times.values())
            yield Finding(
                "expired-rows",
                _incomplete_message(view.source, cutoff, names),
                hint,
                subject=view.source.name,
            )


def _retention_cutoff(lake: MaintainedLake, source: Source, snapshot: int | None) -> int | None:
    """Returns a snapshot's retention cutoff, or None if no rows have expired."""
    if source.at is not None or snapshot == 0 or source.table not in lake.tables():
        return None
    if (recorded_cutoff := lake.summary(source.table, snapshot).get(EXPIRED)) is not None:
        return int(recorded_cutoff) if recorded_cutoff else None
    if source.keep is None:
        return None
    cutoff = None
    # Older releases did not record the cutoff. Infer it from replace commits that loaded no file.
    for commit in lake.history(source.table).snapshots:
        if commit.kind == "replace" and not commit.digest:
            cutoff = (commit.at - source.keep) // DAY * DAY
        if commit.id == snapshot:
            break
    return cutoff


def _earliest_complete_times(view: FeatureView, cutoff: int, lag: int = 0) -> dict[str, int]:
    """Maps each feature to the earliest query time that is unaffected by expired rows."""
    earliest_times: dict[str, int] = {}
    for name, aggregation in feature_aggregations(view):
        start = _NEVER  # possible once keep= has been removed from the source
        if (window := aggregation.window) is not None:
            hop = resolve_hop(window, view.hop)
            first_complete = cutoff + previous_reach(aggregation)
            start = -(-first_complete // hop) * hop + window + (aggregation.ending or 0) + lag
        if any(node_within(node) is None for node in previous_nodes(aggregation)):
            start = _NEVER
        ref = f"{view.name}:{name}"
        earliest_times[ref] = max(start, earliest_times.get(ref, start))
    return earliest_times


def _incomplete_message(source: Source, cutoff: int, names: list[str]) -> str:
    return (
        f"retention (keep=) deleted the rows in {source.table} before {format_time(cutoff)}, "
        f"so {format_names_with_verb(names)} incomplete"
    )


def _remedy_hint(source: Source, earliest_times: Iterable[int]) -> str:
    if (start := max(earliest_times)) < _NEVER:
        return f"Values are complete from {format_time(start)} onward."
    if source.derived is not None:
        return f"Restore its inputs, then run: tondo features derive {source.name} --full"
    return f"To restore the history, run: tondo features ingest {source.name} FILE --replace all"
